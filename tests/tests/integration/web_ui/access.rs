//! Access on the web UI: private buckets, owners and modes, who can read, disabled users, and share links.

use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use gfs_client::fs::{Changes, Gfs};
use gfs_tests::s3::{Authentication, Client, Key, Request};
use gfs_tests::{Cluster, Hosts, Loopback, TIMEOUT, eventually, gfs_binary};
use tempfile::TempDir;

use super::until_shown;
use super::visitor::{Visitor, encode, get};
use crate::printed;
use crate::security::authentication::{Person, closed};

const ROOT_ID: &str = "root-key";
const ROOT_SECRET: &str = "root-secret";

/// A `gfs single` with its web UI.
struct Team {
    process: Child,
    data: TempDir,
    s3: String,
    address: String,
    fs: Gfs,
}

fn gfs(data: &TempDir) -> Command {
    let mut command = Command::new(gfs_binary().unwrap());
    command.env_clear().env("GFS_PARENT_PID", std::process::id().to_string()).stdin(Stdio::null());
    command.current_dir(data.path());
    command
}

impl Drop for Team {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

impl Team {
    async fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let [s3, address, master, chunkserver] =
            ["s3", "console", "master", "chunkserver"].map(|name| Loopback.address(name).unwrap());
        let [master_port, chunkserver_port] =
            [&master, &chunkserver].map(|at| at.rsplit_once(':').unwrap().1);
        let process = gfs(&data)
            .args(["single", "--data", "data", "--s3", &s3, "--console-address", &address])
            .args(["--master-port", master_port, "--chunkserver-port", chunkserver_port])
            .envs([("GFS_S3_KEY", ROOT_ID), ("GFS_S3_SECRET", ROOT_SECRET)])
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let is_ready = async || {
            ensure!(gfs(&data).args(["health", "--data", "data"]).output()?.status.success());
            Ok(std::net::TcpStream::connect(&address).map(drop)?)
        };
        eventually("gfs single is ready", TIMEOUT, is_ready).await.unwrap();
        let fs = Gfs::connect(&master).token_file(data.path().join("data/token")).await.unwrap();
        Self { process, data, s3, address, fs }
    }

    /// Adds a user, and logs in. `user` is a name and the flags of `gfs user add`.
    fn join(&self, user: &str) -> Visitor {
        let mut add = gfs(&self.data);
        add.env("GFS_TOKEN_FILE", "data/token").args(["user", "add"]).args(user.split(' '));
        Visitor::log_in(&self.address, &format!("token={}", encode(&printed(&add.output().unwrap()))))
            .unwrap()
    }

    fn root_key(&self) -> Visitor {
        Visitor::log_in(&self.address, &format!("id={ROOT_ID}&secret={ROOT_SECRET}")).unwrap()
    }

    /// Sends a PUT to S3, with the root key.
    fn put(&self, path: &str, body: &str) {
        let key = Authentication::Header(Key { id: ROOT_ID.into(), secret: ROOT_SECRET.into() });
        let answer =
            Client::new(&self.s3, key).send_blocking(Request::new("PUT", path).body(body.as_bytes()));
        assert_has(&answer.unwrap().to_string(), &["HTTP/1.1 20"]);
    }

    /// The query of a dialog about an entry.
    async fn about(&self, action: &str, path: &str) -> String {
        format!("do={action}&path={path}&id={}", self.fs.attributes(path).await.unwrap().id.raw())
    }

    /// The owner, group and mode of an entry.
    async fn permissions(&self, path: &str) -> String {
        let entry = self.fs.attributes(path).await.unwrap();
        format!("{}:{} {:o}", entry.owner.unwrap_or(0), entry.group.unwrap_or(0), entry.mode)
    }

    /// Makes a share link, and returns the path of its address.
    async fn share(&self, visitor: &Visitor, path: &str) -> String {
        let dialog = visitor.act(&self.about("share", path).await, "seconds=86400").unwrap();
        dialog[dialog.find("/shared/").unwrap()..].split('<').next().unwrap().to_owned()
    }

    /// The query of the dialog that revokes the link to a file.
    async fn revocation(&self, path: &str) -> String {
        format!("do=revoke-link&link={}", self.fs.share_links(path).await.unwrap()[0].id)
    }
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

/// Uploads a file as a part of a dropped folder.
fn upload_with_parents(visitor: &Visitor, path: &str) {
    let form = visitor.form(&format!("do=upload&path={path}&parents=yes")).unwrap();
    let answer = visitor.post(&format!("upload?{form}"), b"content");
    assert_eq!(answer.status, 200, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_from_the_web_ui_are_private() {
    let team = Team::start().await;
    let (boss, ann) = (&team.join("boss --admin"), team.join("ann --uid 1001"));
    boss.act("do=create-bucket", "name=first").unwrap();
    team.root_key().act("do=create-bucket", "name=second").unwrap();
    boss.act("do=mkdir&in=/", "name=third").unwrap();
    for bucket in ["/first", "/second", "/third", "/dropped"] {
        upload_with_parents(boss, &format!("{bucket}/in/a"));
        assert_eq!(team.permissions(bucket).await, "0:0 750", "{bucket}");
        assert_eq!(ann.get(&format!("download?path={bucket}/in/a")).status, 403, "{bucket}");
    }
    assert!(!boss.get("buckets").body.contains("all users can"));
    boss.act("do=set&path=/first", "public=read&accepted=on").unwrap();
    assert_eq!(get(&team.s3, "/first/in/a").body, "content");

    team.put("/open", "");
    assert_has(&boss.get("buckets").body, &["all users can read", "Make them private"]);
    assert_has(&boss.act("do=add-user", "name=bob&uid=1002").unwrap(), &["Token, for gfs login", "/open"]);
    for refused in [&ann, &team.root_key()] {
        refused.act("do=private-buckets&on=true", "").unwrap_err();
    }
    for (is_on, mode) in [(true, "0:0 750"), (false, "0:0 755")] {
        boss.act(&format!("do=private-buckets&on={is_on}"), "").unwrap();
        team.put(&format!("/made-{is_on}"), "");
        assert_eq!(team.permissions(&format!("/made-{is_on}")).await, mode);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn team_shares_a_directory_made_in_the_web_ui() {
    let team = Team::start().await;
    let (ann, bob) = (team.join("ann --uid 1001 --groups 2000"), team.join("bob --uid 1002 --groups 2000"));
    let boss = &team.join("boss --admin");
    boss.act("do=create-bucket", "name=team").unwrap();
    let dialog = team.about("permissions", "/team").await;
    for (visitor, typed, refusal) in [
        (boss, "", "Change the owner"),
        (boss, "mode=7", "three or four digits"),
        (boss, "mode=790", "three or four digits"),
        (boss, "mode=17770", "three or four digits"),
        (boss, "owner=root", "as a number"),
        (boss, "group=-1", "as a number"),
        (boss, "mode=777", "Read the warning"),
        (&ann, "mode=770", "denied"),
        (&team.root_key(), "mode=755", "in with a token"),
    ] {
        assert_has(&visitor.act(&dialog, typed).unwrap_err(), &[refusal]);
        assert_eq!(team.permissions("/team").await, "0:0 750", "{typed}");
    }
    boss.act(&dialog, "owner=ann&group=2000&mode=2770").unwrap();
    assert_eq!(team.permissions("/team").await, "1001:2000 2770");
    assert_has(&boss.get("buckets?bucket=team").body, &["rwxrws---", "group 2000 can write"]);

    ann.act("do=mkdir&in=/team", "name=plans").unwrap();
    upload_with_parents(&bob, "/team/plans/2027/may/a");
    ann.upload("/team/plans/2027/may/b", b"").unwrap();
    assert_eq!(team.permissions("/team/plans/2027/may/a").await, "1002:2000 644");

    let _stranger = team.join("eve --uid 1003");
    let link = team.share(&bob, "/team/plans/2027/may/a").await;
    let question = format!("ask?{}", team.about("readers", "/team/plans/2027/may/a").await);
    let answer = boss.get(&question).body;
    assert_has(&answer, &[">ann<", ">bob<", &format!(">{ROOT_ID}<"), ">link<", "gfs access who /team/plans"]);
    assert!(!answer.contains(">eve<") && !answer.contains(&link), "{answer}");
    for refused in [&ann, &team.root_key()] {
        assert_has(&refused.get(&question).body, &["Only administrators"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_disabled_enabled_and_renewed() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let ui = Visitor::enter(cluster.gfs(&["ui"]).unwrap());
    let ann = Person::with_token(&cluster, "ann", &["--uid", "1001"]);
    for (action, is_accepted) in [("disable", false), ("enable", true)] {
        ui.act(&format!("do={action}-user&user=ann"), "").unwrap();
        assert_eq!(ann.run(&["ls", "/"]).status.success(), is_accepted, "{action}");
        assert_eq!(ui.get("users").body.contains(">disabled<"), !is_accepted, "{action}");
    }

    ui.act("do=create-key", "read=/a&user=ann").unwrap();
    assert_has(&ui.get("keys").body, &["expires with its user"]);
    let renewal = format!("do=renew-key&key-id={}", fs.list("/.gfs/keys").await.unwrap()[0].name);
    ui.act("do=renew-user&user=ann", "expires=2s").unwrap();
    assert!(!until_shown(|| ui.get("users").body, "expired").await.contains("still valid"));
    for (expires, is_valid) in [("never", true), ("with-user", false), ("30d", true)] {
        ui.act(&renewal, &format!("expires={expires}")).unwrap();
        assert_eq!(ui.get("users").body.contains("expired, 1 key still valid"), is_valid, "{expires}");
    }
    assert_has(&ui.act("do=renew-user&user=ann", "expires=1999-01-01").unwrap_err(), &["is in the past"]);
    ui.act("do=renew-user&user=ann", "expires=3d").unwrap();
    let of_ann = Visitor::enter(ann.command(&gfs_binary().unwrap(), &["ui"]));
    assert_has(&of_ann.get("files").body, &["secured cluster", "expires <time", "in 3 days"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn sidebar_and_users_offer_only_what_works() {
    let team = Team::start().await;
    let boss = team.join("boss --admin");
    assert_has(&boss.get("users").body, &[">internal<"]);
    for action in ["new-token", "renew-user", "disable-user", "remove-user"] {
        assert_has(&boss.form(&format!("do={action}&user=single-gateway")).unwrap_err(), &["gfs single"]);
    }
    assert_has(&boss.form("do=disable-user&user=boss").unwrap_err(), &["lock yourself out"]);

    team.fs.create_dir("/site").changes(Changes::new().owner(1001)).await.unwrap();
    let web = team.join("web --uid 1001 --directory /site");
    let shown = web.get("files").body;
    let sidebar = shown.split("<nav").nth(1).unwrap().split("</nav>").next().unwrap();
    let screens: Vec<&str> =
        sidebar.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(screens, ["files", "trash", "locks", "links"]);
    for screen in screens {
        let shown = web.get(screen).body;
        assert!(!shown.contains("be shown"), "{screen}: {shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn share_links_are_listed_revoked_and_turned_off() {
    let team = Team::start().await;
    let (boss, ann, bob) =
        (&team.join("boss --admin"), team.join("ann --uid 1001 --expires 1h"), team.join("bob --uid 1002"));
    for path in ["/work", "/work/a", "/work/b", "/guarded", "/guarded/a"] {
        team.put(path, "");
    }
    team.fs.write("/outside", "").await.unwrap();
    let dialog = ann.get(&format!("ask?{}", team.about("share", "/work/a").await)).body;
    assert_has(&dialog, &["Your token expires", "paused from then on"]);
    let mut links = Vec::new();
    for path in ["/work/a", "/work/b", "/outside", "/guarded/a"] {
        links.push(team.share(&ann, path).await);
    }
    let status = |index: usize| get(&team.address, &links[index]).status;
    assert_has(&ann.get("files?path=/work/a").body, &["<h3>Share links", "revoke-link"]);
    for (dialog, note) in [
        (team.about("delete", "/work/a").await, "1 share link is revoked"),
        (team.about("rename", "/work").await, "2 share links are revoked"),
        ("do=upload&path=/work/a".to_owned(), "1 share link is revoked"),
    ] {
        assert_has(&boss.get(&format!("ask?{dialog}")).body, &[note]);
    }

    let deny = r#"{"Version": "2012-10-17", "Statement": [
        {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::guarded/*"}]}"#;
    team.put("/guarded?policy=", deny);
    let root = team.root_key();
    for (visitor, count) in [(boss, 4), (&ann, 4), (&root, 2), (&bob, 0)] {
        assert_eq!(visitor.get("links").body.matches("revoke-link").count(), count);
    }
    for (visitor, path) in [(&bob, "/work/a"), (&root, "/outside"), (&root, "/guarded/a")] {
        visitor.act(&team.revocation(path).await, "").unwrap_err();
    }
    ann.act(&team.revocation("/work/a").await, "").unwrap();
    root.act(&team.revocation("/work/b").await, "").unwrap();
    assert_eq!([0, 1, 2].map(status), [404, 404, 200]);

    boss.act(&team.about("permissions", "/outside").await, "mode=600").unwrap();
    assert_has(&boss.get("links?find=outside").body, &["paused"]);
    for refused in [&ann, &root] {
        refused.act("do=share-links&on=false", "typed=off").unwrap_err();
    }
    boss.act("do=share-links&on=false", "typed=off").unwrap();
    assert_has(&boss.get("links").body, &["Share links are off"]);
    ann.act(&team.about("share", "/work/a").await, "").unwrap_err();
    boss.act("do=share-links&on=true", "").unwrap();
    assert_has(&boss.get("links").body, &["No share links"]);
    assert_eq!(get(&team.address, &team.share(&ann, "/work/a").await).status, 200);
}
