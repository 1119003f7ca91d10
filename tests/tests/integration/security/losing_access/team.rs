//! A private bucket with one credential of each kind, the changes that take their access away, and the checks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use anyhow::Result;
use gfs_client::fs::{Changes, Token, User, UserKind};
use gfs_tests::s3::{Authentication, Key};
use serde_json::{Value, json};

use super::clients::{CONTENT, Client, Secret};
use super::server::{ROOT_ID, ROOT_SECRET, Server};
use super::{Case, Credential, Interface, Loss, Stage};
use crate::json_lines;

const OWNER: u32 = 1001;
const GROUP: u32 = 2000;
/// The exit code for a path that doesn't exist.
const NOT_FOUND: Option<i32> = Some(3);
const BLOCK: &str = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>\
                     </PublicAccessBlockConfiguration>";

#[derive(Default)]
pub(super) struct Report {
    pub(super) reads: usize,
    pub(super) refusals: usize,
    pub(super) faults: Vec<String>,
}

impl Report {
    pub(super) fn add(&mut self, other: Self) {
        self.reads += other.reads;
        self.refusals += other.refusals;
        self.faults.extend(other.faults);
    }
}

pub(super) struct OpenClient {
    credential: Credential,
    interface: Interface,
    opened: Stage,
    /// The losses whose files it reads. A share link has only one file.
    losses: Vec<Loss>,
    client: Result<Client>,
}

pub(super) struct Team<'a> {
    server: &'a Server,
    losses: &'a [Loss],
    interfaces: &'a [Interface],
    /// The bucket's path.
    bucket: String,
    secrets: BTreeMap<Credential, Secret>,
}

impl<'a> Team<'a> {
    pub(super) async fn create(server: &'a Server, losses: &'a [Loss], interfaces: &'a [Interface]) -> Self {
        let root_key = Secret::Key(Key { id: ROOT_ID.to_owned(), secret: ROOT_SECRET.to_owned() });
        let (bucket, secrets) =
            (format!("/{:?}", losses[0]).to_lowercase(), [(Credential::RootKey, root_key)].into());
        let mut team = Self { server, losses, interfaces, bucket, secrets };
        let owned = |mode| Changes::new().owner(OWNER).group(GROUP).mode(mode);
        for loss in losses {
            server.fs.write(team.file(*loss), CONTENT).parents().await.unwrap();
            server.fs.change(team.file(*loss), owned(0o644)).await.unwrap();
            server.fs.change(team.directory(*loss), owned(0o755)).await.unwrap();
        }
        server.fs.change(&team.bucket, owned(0o750)).await.unwrap();
        if losses != [Loss::RootKeyRemoved] {
            team.secrets.insert(Credential::Nobody, Secret::None);
            team.add_users_and_keys(Stage::Before).await;
        }
        team
    }

    fn directory(&self, loss: Loss) -> String {
        format!("{}/{loss:?}", self.bucket)
    }
    fn file(&self, loss: Loss) -> String {
        format!("{}/file", self.directory(loss))
    }

    /// The name of a user, or the id of a key.
    fn name(&self, credential: Credential) -> String {
        if credential == Credential::RootKey {
            return ROOT_ID.to_owned();
        }
        format!("{}-{credential:?}", &self.bucket[1..]).to_lowercase()
    }

    fn users(&self) -> Vec<(Credential, User)> {
        let kinds = [
            (Credential::Owner, UserKind::User, OWNER),
            (Credential::Member, UserKind::User, 1002),
            (Credential::Stranger, UserKind::User, 1003),
            (Credential::Confined, UserKind::User, 1004),
            (Credential::Host, UserKind::Host, 0),
            (Credential::Administrator, UserKind::Admin, 0),
        ];
        let describe = |(credential, kind, uid)| {
            let mut user = User::new(self.name(credential), kind, uid, uid);
            user.groups
                .extend(matches!(credential, Credential::Member | Credential::Confined).then_some(GROUP));
            user.directory = (credential == Credential::Confined).then(|| self.bucket.clone());
            user.root = credential == Credential::Host;
            (credential, user)
        };
        kinds.map(describe).into()
    }

    fn independent_keys() -> impl Iterator<Item = Credential> {
        Credential::ALL.into_iter().filter(|credential| credential.is_independent_key())
    }

    fn write_local(&self, name: &str, content: &str) -> PathBuf {
        let file = self.server.directory().join(name);
        std::fs::write(&file, content).unwrap();
        file
    }

    /// Each token has a file of its own, because clients take a new token from the file of their old one.
    fn keep_token(&mut self, credential: Credential, stage: Stage, token: &Token) {
        let text = token.to_text();
        let file = self.write_local(&format!("{}.{stage:?}", self.name(credential)), &text);
        self.secrets.insert(credential, Secret::Token { text, file });
    }

    /// Makes the next secret of a key, and returns the flag that names it.
    fn next_secret(&mut self, key: Credential, stage: Stage) -> String {
        let (id, secret) = (self.name(key), format!("secret-{stage:?}"));
        let file = self.write_local(&format!("{id}.{stage:?}"), &secret);
        self.secrets.insert(key, Secret::Key(Key { id, secret }));
        format!("--secret-file={}", file.display())
    }

    /// The flags that give a key its rights to this bucket.
    fn rights(&self, key: Credential, bucket: &str) -> Vec<String> {
        let user = format!("--user={}", self.name(Credential::Member));
        if key == Credential::KeyWithPolicy {
            let allow = json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": objects_of(bucket)});
            let policy = json!({"Version": "2012-10-17", "Statement": [allow]}).to_string();
            return vec![format!("--policy={}", self.write_local(&self.name(key), &policy).display())];
        }
        let path = if key == Credential::LentKey { "/elsewhere" } else { bucket };
        let with_user = (key == Credential::KeyEndingWithUser).then(|| "--expires=with-user".to_owned());
        [format!("--read={path}")]
            .into_iter()
            .chain(key.is_key_of_user().then_some(user))
            .chain(with_user)
            .collect()
    }

    fn run_on_key(&self, command: &[&str], key: Credential, flags: &[String]) {
        let id = self.name(key);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        self.server.operate(&[&["key"], command, &[&id], &flags].concat());
    }

    async fn add_users_and_keys(&mut self, stage: Stage) {
        for (credential, user) in self.users() {
            let token = self.server.fs.admin().add_user(&user).await.unwrap();
            self.keep_token(credential, stage, &token);
        }
        for key in Credential::ALL.into_iter().filter(|key| key.is_key() && *key != Credential::RootKey) {
            let flags = [vec![self.next_secret(key, stage)], self.rights(key, &self.bucket)].concat();
            self.run_on_key(&["create", "--id"], key, &flags);
        }
        self.store_policy(None).await;
    }

    async fn store_policy(&self, further: Option<Value>) {
        let lent = self.statement("Allow", &self.name(Credential::LentKey));
        let public = self.losses[0].has_public_bucket().then(|| self.statement("Allow", "*"));
        let statements: Vec<Value> = [Some(lent), public, further].into_iter().flatten().collect();
        let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        self.server.manage("PUT", &format!("{}?policy=", self.bucket), &policy).await;
    }

    fn statement(&self, effect: &str, principal: &str) -> Value {
        let objects = objects_of(&self.bucket);
        json!({"Effect": effect, "Principal": {"AWS": principal}, "Action": "s3:GetObject", "Resource": objects})
    }

    /// Causes the losses, or takes them back.
    pub(super) async fn enter(&mut self, stage: Stage) {
        for loss in self.losses {
            Box::pin(self.change(*loss, stage)).await;
        }
    }

    async fn change(&mut self, loss: Loss, stage: Stage) {
        let (server, fs, is_lost) = (self.server, &self.server.fs, stage == Stage::Lost);
        let (directory, file) = (self.directory(loss), self.file(loss));
        let rename = async |path: &str| {
            let other = format!("{path}-renamed");
            let (from, to) = if is_lost { (path, &*other) } else { (&*other, path) };
            fs.rename(from, to).replace().await.unwrap();
        };
        let set_mode = async |path: &str, open: u32| {
            fs.change(path, Changes::new().mode(if is_lost { open & 0o700 } else { open })).await.unwrap();
        };
        match loss {
            Loss::Removed if is_lost => {
                self.users().iter().for_each(|(_, user)| server.operate(&["user", "remove", &user.name]));
                Self::independent_keys().for_each(|key| self.run_on_key(&["remove"], key, &[]));
            }
            Loss::Removed => self.add_users_and_keys(stage).await,
            Loss::Disabled => {
                let command = if is_lost { "disable" } else { "enable" };
                self.users().iter().for_each(|(_, user)| server.operate(&["user", command, &user.name]));
            }
            Loss::Expired => {
                for (_, user) in self.users() {
                    fs.admin().renew_user(&user.name, is_lost.then_some(UNIX_EPOCH)).await.unwrap();
                }
                let date = if is_lost { "--expires=1ms" } else { "--expires=never" };
                Self::independent_keys().for_each(|key| self.run_on_key(&["renew", date], key, &[]));
            }
            Loss::Replaced if is_lost => self.replace_secrets(stage).await,
            Loss::Restricted => self.set_rights(stage).await,
            Loss::DeniedByPolicy => self.store_policy(is_lost.then(|| self.statement("Deny", "*"))).await,
            Loss::PublicAccessBlocked => {
                let (method, body) = if is_lost { ("PUT", BLOCK) } else { ("DELETE", "") };
                server.manage(method, &format!("{}?publicAccessBlock=", self.bucket), body).await;
            }
            Loss::RootKeyRemoved => self.run_on_key(&["remove"], Credential::RootKey, &[]),
            Loss::FileDeleted => server.operate(&[if is_lost { "rm" } else { "undelete" }, &file]),
            Loss::FileReplaced if is_lost => {
                // By this name, the same file returns to its path.
                fs.hard_link(&file, format!("{file}-renamed")).await.unwrap();
                fs.write(&file, CONTENT).await.unwrap();
            }
            Loss::FileRenamed | Loss::FileReplaced => rename(&file).await,
            Loss::DirectoryRenamed => rename(&directory).await,
            Loss::FileOverwritten if is_lost => {
                fs.open(&file).await.unwrap().write_at(0, CONTENT).await.unwrap()
            }
            Loss::Replaced | Loss::FileOverwritten => {}
            Loss::FileModeClosed => set_mode(&file, 0o644).await,
            Loss::DirectoryModeClosed => set_mode(&directory, 0o755).await,
        }
    }

    async fn replace_secrets(&mut self, stage: Stage) {
        for (credential, user) in self.users() {
            let token = self.server.fs.admin().replace_user(&user).await.unwrap();
            self.keep_token(credential, stage, &token);
        }
        for key in Self::independent_keys() {
            let secret = self.next_secret(key, stage);
            self.run_on_key(&["change"], key, &[secret]);
        }
    }

    async fn set_rights(&self, stage: Stage) {
        let is_lost = stage == Stage::Lost;
        for (_, mut user) in self.users().into_iter().filter(|(_, user)| user.kind == UserKind::User) {
            if is_lost {
                user.uid += 100;
                user.groups.clear();
            }
            self.server.fs.admin().update_user(&user).await.unwrap();
        }
        for key in Self::independent_keys() {
            self.run_on_key(
                &["change"],
                key,
                &self.rights(key, if is_lost { "/elsewhere" } else { &self.bucket }),
            );
        }
        if is_lost {
            self.server.manage("DELETE", &format!("{}?policy=", self.bucket), "").await;
        } else {
            self.store_policy(None).await;
        }
    }

    /// Opens a client for each credential and each interface that it fits, with its newest secret.
    pub(super) async fn open_clients(&self, opened: Stage) -> Vec<OpenClient> {
        let (server, mut all) = (self.server, Vec::<OpenClient>::new());
        for (&credential, secret) in &self.secrets {
            let mut last_session = None;
            for &interface in self.interfaces.iter().filter(|interface| credential.fits(**interface)) {
                let files_at_once = if interface == Interface::ShareLink { 1 } else { self.losses.len() };
                for losses in self.losses.chunks(files_at_once) {
                    let client = match interface {
                        Interface::Shell => Ok(Client::Shell(secret.clone())),
                        Interface::Sdk => Client::connect(server, secret).await,
                        Interface::Mount => Client::mount(server, secret, &self.bucket),
                        Interface::S3 => Client::connect_to_s3(server, secret, Authentication::Header).await,
                        Interface::PresignedUrl => {
                            Client::connect_to_s3(server, secret, Authentication::Presigned).await
                        }
                        Interface::WebUi => {
                            last_session = Some(all.len());
                            Client::log_in(server, secret)
                        }
                        Interface::ShareLink => {
                            let session = all[last_session.unwrap()].client.as_ref();
                            session.unwrap_or(&Client::Refused).share(server, &self.file(losses[0])).await
                        }
                    };
                    all.push(OpenClient { credential, interface, opened, losses: losses.to_vec(), client });
                }
            }
        }
        all
    }

    /// The rows of `gfs access who`. A missing file has no readers.
    fn readers(&self, loss: Loss) -> Vec<Value> {
        let output = self.server.run(&["access", "who", "--all", "--json", &self.file(loss)]);
        if output.status.code() == NOT_FOUND {
            return Vec::new();
        }
        json_lines(&output)[0]["readers"].as_array().unwrap().clone()
    }

    /// The name of the row of `gfs access who` that is about this client.
    fn row_name(&self, case: Case, client: &Client) -> Option<String> {
        match (case.credential, case.interface, client) {
            (_, _, Client::ShareLink { id, .. }) => Some(id.clone()),
            (_, Interface::ShareLink, _) => None,
            (Credential::Nobody, Interface::S3, _) => Some("anybody".to_owned()),
            (Credential::Nobody, ..) => Some("any client".to_owned()),
            (credential, ..) => Some(self.name(credential)),
        }
    }

    pub(super) async fn check(&self, stage: Stage, clients: &mut [OpenClient]) -> Report {
        let mut report = Report::default();
        for &loss in self.losses {
            let readers = self.readers(loss);
            for open in clients.iter_mut().filter(|open| open.losses.contains(&loss)) {
                let OpenClient { credential, interface, opened, .. } = *open;
                let case = Case { loss, stage, credential, interface, opened };
                let client = match &mut open.client {
                    _ if case.is_repetition() => continue,
                    Ok(client) => client,
                    Err(error) => {
                        report.faults.push(format!("{case:?}: can't open the client: {error:#}"));
                        continue;
                    }
                };
                let name = self.row_name(case, client);
                let row = readers.iter().find(|row| row["name"].as_str() == name.as_deref());
                let verdict = row.map_or(Some("no"), |row| row["verdict"].as_str());
                if verdict != Some(if case.is_listed_as_reader() { "yes" } else { "no" }) {
                    report.faults.push(format!("{case:?}: `gfs access who` is wrong: {}", json!(row)));
                }
                match client.reads(self.server, &self.file(loss)).await {
                    Ok(true) if case.must_read() => report.reads += 1,
                    Ok(false) if !case.must_read() => report.refusals += 1,
                    Ok(true) => report.faults.push(format!("{case:?}: it can read")),
                    Ok(false) => report.faults.push(format!("{case:?}: it is refused")),
                    Err(error) => report.faults.push(format!("{case:?}: it fails: {error:#}")),
                }
            }
        }
        report
    }
}

fn objects_of(bucket: &str) -> String {
    format!("arn:aws:s3:::{}/*", &bucket[1..])
}
