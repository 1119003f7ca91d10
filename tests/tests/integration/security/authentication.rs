//! A cluster that is secured from its start: invitations, logins, strangers, and the end of tokens and keys.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use anyhow::ensure;
use gfs_client::fs::{AccessMode, ErrorKind, Gfs, Token, UserKind};
use gfs_proto::Environment;
use gfs_tests::{
    Cluster, Need, Prerequisite, Release, Role, Shape, TIMEOUT, eventually, free_address, gfs_binary, require,
};
use serde_json::Value;

use crate::{complaint, json_lines, printed};

/// The exit code without a valid token.
pub(crate) const DENIED: Option<i32> = Some(7);

/// Somebody with a home directory, who has set no variable.
pub(crate) struct Person {
    home: PathBuf,
}

impl Person {
    pub(crate) fn new(cluster: &Cluster, name: &str) -> Self {
        let home = cluster.directory().join(format!("home-of-{name}"));
        std::fs::create_dir(&home).unwrap();
        Self { home }
    }

    /// Gets a token with these flags of `gfs user add`, and logs in.
    pub(crate) fn with_token(cluster: &Cluster, name: &str, flags: &[&str]) -> Self {
        let person = Self::new(cluster, name);
        let token = operate(cluster, &[&["user", "add", name], flags].concat());
        printed(&person.run_with_input(&["login"], &token));
        person
    }

    pub(crate) fn token_file(&self) -> PathBuf {
        self.home.join(".config/gfs/token")
    }

    pub(crate) fn token(&self) -> String {
        std::fs::read_to_string(self.token_file()).unwrap().trim().to_owned()
    }

    pub(crate) fn command(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", &self.home).env("GFS_PARENT_PID", std::process::id().to_string());
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.run_with_input(arguments, "")
    }

    pub(crate) fn run_with_input(&self, arguments: &[&str], input: &str) -> Output {
        start_with_input(&mut self.command(&gfs_binary().unwrap(), arguments), input)
            .wait_with_output()
            .unwrap()
    }
}

pub(crate) fn start_with_input(command: &mut Command, input: &str) -> Child {
    let mut child = command.spawn().unwrap();
    // A command that fails may not read its input.
    child.stdin.take().unwrap().write_all(input.as_bytes()).ok();
    child
}

/// Runs a command as the cluster's administrator.
pub(crate) fn operate(cluster: &Cluster, arguments: &[&str]) -> String {
    printed(&cluster.run_gfs(arguments).unwrap())
}

pub(crate) fn json_of(cluster: &Cluster, arguments: &[&str]) -> Value {
    json_lines(&cluster.run_gfs(&[arguments, &["--json"]].concat()).unwrap()).remove(0)
}

#[track_caller]
pub(crate) fn assert_refused(output: &Output, part: &str) {
    assert!(output.status.code() == DENIED && complaint(output).contains(part), "{part}: {output:?}");
}

pub(crate) fn closed() -> Shape {
    Shape { closed: true, ..Shape::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn seven_invited_servers_serve_only_those_with_tokens() {
    let log = Some("debug,openraft=info,h2=info");
    let cluster = Cluster::start(Shape { masters: 3, chunkservers: 4, log, ..closed() }).await.unwrap();
    let masters = cluster.masters().join(",");
    assert_eq!(json_of(&cluster, &["cluster", "status"])["access"], "closed");

    // After the login, commands need no addresses.
    let ann = Person::with_token(&cluster, "ann", &["--admin"]);
    printed(&ann.run_with_input(&["put", "-", "/hello"], "hello"));
    assert_eq!(printed(&ann.run(&["cat", "/hello"])), "hello");
    assert_eq!(json_lines(&ann.run(&["whoami", "--json"]))[0]["user"], "ann");
    let by_name = masters.replace("127.0.0.1", "localhost");
    assert_eq!(printed(&ann.run(&["cat", "/hello", "--masters", &by_name])), "hello");

    let stranger = Person::new(&cluster, "stranger");
    let refused = stranger.run(&["ls", "/", "--masters", &masters]);
    assert_refused(&refused, "this cluster is secured");
    assert_eq!(complaint(&refused).lines().count(), 1, "{refused:?}");
    for release in [0, 4].map(Release::with_cluster_version).into_iter().filter(Release::is_met) {
        let old = release.program().unwrap();
        let refused = stranger.command(old.path(), &["ls", "/", "--masters", &masters]).output().unwrap();
        let told = complaint(&refused);
        assert!(!refused.status.success() && told.contains("this cluster is secured"), "{refused:?}");
        assert_eq!(told.lines().count(), 1, "{told}");
    }

    let files = [Role::Master, Role::Chunkserver].map(|role| cluster.invitation_file(role));
    for file in files.into_iter().chain([ann.token_file(), cluster.token_file().unwrap()]) {
        let text = std::fs::read_to_string(&file).unwrap();
        // These letters are of the secret, not of the prefix or the addresses.
        let secret = &text[20..50];
        assert_eq!(cluster.logged(secret), Vec::<String>::new());
        for name in [Role::Master, Role::Chunkserver].into_iter().flat_map(|role| cluster.names(role)) {
            let line =
                std::fs::read(format!("/proc/{}/cmdline", cluster.process_id(&name).unwrap())).unwrap();
            assert!(!String::from_utf8_lossy(&line).contains(secret));
        }
        assert_eq!(mode_of(&file), 0o600, "{}", file.display());
    }
    assert_eq!(["master-2", "chunkserver-1"].map(|name| mode_of(&cluster.data_of(name))), [0o700; 2]);

    printed(&ann.run(&["logout"]));
    assert_refused(&ann.run(&["ls", "/", "--masters", &masters]), "this cluster is secured");
}

fn mode_of(path: &Path) -> u32 {
    std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(path).unwrap()) & 0o777
}

#[tokio::test(flavor = "multi_thread")]
async fn pasted_invitation_is_all_that_a_server_needs() {
    let cluster = Cluster::start(Shape { chunkservers: 0, ..closed() }).await.unwrap();
    let operator = Person::new(&cluster, "operator");
    for (role, list) in [("chunkserver", "chunkservers"), ("master", "masters")] {
        let (data, address) = (cluster.directory().join(role), free_address().unwrap());
        let mut arguments = vec![role, "--data", data.to_str().unwrap(), "--listen", &address, "--invited"];
        let token = std::fs::read_to_string(cluster.token_file().unwrap()).unwrap();
        let mistaken = operator.run_with_input(&arguments, &token);
        assert!(complaint(&mistaken).contains("`gfs invite` makes one"), "{mistaken:?}");
        if role == "master" {
            arguments.push("--shadow");
        }
        // The second start has the same arguments, and no input.
        for input in [operate(&cluster, &["invite", role]), String::new()] {
            let mut command = operator.command(&gfs_binary().unwrap(), &arguments);
            let mut server = start_with_input(command.stderr(Stdio::inherit()), &input);
            let is_in = |wanted: bool| {
                let status = json_of(&cluster, &["cluster", "status"]);
                let mut listed =
                    status[list].as_array().unwrap().iter().filter(|one| one["address"] == *address);
                ensure!(listed.any(|one| one["alive"] == true || one["lag"].is_u64()) == wanted, "{status}");
                Ok(())
            };
            let joined = eventually("the server takes part", TIMEOUT, async || is_in(true)).await;
            server.kill().unwrap();
            server.wait().unwrap();
            joined.unwrap();
            eventually("the server is missed", TIMEOUT, async || is_in(false)).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_user_is_refused_and_lost_tokens_are_replaced() {
    let cluster = Cluster::start(Shape { chunkservers: 0, ..closed() }).await.unwrap();
    let bob = Person::with_token(&cluster, "bob", &["--uid", "1500", "--groups", "7"]);
    let fs = Gfs::connect(cluster.masters()).token(Token::parse(&bob.token()).unwrap()).await.unwrap();
    let identity = fs.identity().await.unwrap();
    let user = identity.user.unwrap();
    assert_eq!(
        (identity.mode, user.kind, user.uid, user.groups),
        (AccessMode::Closed, UserKind::User, 1500, vec![7])
    );
    assert_refused(&bob.run(&["user", "add", "eve", "--admin"]), "administrator");
    assert_eq!(cluster.run_gfs(&["user", "add", "bob", "--admin"]).unwrap().status.code(), Some(4));

    // A gateway acts for a user; nobody else does.
    let gateway = Person::with_token(&cluster, "s3", &["--gateway"]);
    let acting =
        |file: PathBuf, name: &str| Gfs::connect(cluster.masters()).token_file(file).acting_for(name);
    let for_bob = acting(gateway.token_file(), "bob").await.unwrap();
    assert_eq!(for_bob.identity().await.unwrap().user.unwrap().name, "bob");
    assert_eq!(acting(bob.token_file(), "tester").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    let without = Gfs::connect(cluster.masters()).environment(&Environment::real()).await;
    assert_eq!(without.unwrap_err().kind(), ErrorKind::PermissionDenied);

    operate(&cluster, &["user", "remove", "bob"]);
    assert_eq!(fs.attributes("/").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    assert_refused(&bob.run(&["ls", "/"]), bob.token_file().to_str().unwrap());
    assert!(!operate(&cluster, &["user", "list"]).contains("bob"));

    // The token of the last administrator is lost.
    std::fs::remove_file(cluster.token_file().unwrap()).unwrap();
    let operator = Person::new(&cluster, "operator");
    printed(&operator.run(&["login", "--data", cluster.data_of("master-1").to_str().unwrap()]));
    assert!(printed(&operator.run(&["user", "list"])).contains("tester"));
    let taken =
        operator.run(&["login", "--name", "s3", "--data", cluster.data_of("master-1").to_str().unwrap()]);
    assert!(
        taken.status.code() == Some(4) && complaint(&taken).contains("not an administrator"),
        "{taken:?}"
    );
    assert!(printed(&gateway.run(&["whoami"])).contains("s3: gateway"));
    let as_argument = operator.run(&["login", &operator.token()]);
    assert!(as_argument.status.code() == Some(2) && !complaint(&as_argument).contains(&operator.token()));
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_chunkserver_is_out_and_its_data_is_replaced() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..closed() }).await.unwrap();
    cluster.expect_error("revoked");
    let fs = cluster.connect().await.unwrap();
    fs.write("/file", vec![7; 3 << 20]).await.unwrap();
    let chunks = json_of(&cluster, &["chunks", "/file"]);
    let (id, address) = (chunks["replicas"][0]["server"].to_string(), &chunks["replicas"][0]["address"]);
    let name = cluster.name_at(address.as_str().unwrap()).unwrap();
    cluster.excuse(&name).unwrap();
    operate(&cluster, &["server", "revoke", &id]);
    eventually("three other servers have the file", TIMEOUT, async || {
        let status = cluster.status().await?;
        ensure!(status.servers.iter().filter(|server| server.alive).count() == 3, "{status:?}");
        ensure!(cluster.run_gfs(&["fsck"])?.status.success());
        Ok(())
    })
    .await
    .unwrap();
    assert_eq!(fs.read("/file").await.unwrap(), vec![7; 3 << 20]);
    assert!(cluster.log_of(&name).contains("revoked"), "{}", cluster.log_of(&name));
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_chunkserver_takes_a_piped_invitation() {
    let cluster = Cluster::start(Shape { chunkservers: 0, ..closed() }).await.unwrap();
    let operator = Person::new(&cluster, "operator");
    let (data, address) = (cluster.directory().join("own"), free_address().unwrap());
    let arguments = ["chunkserver", "--data", data.to_str().unwrap(), "--listen", &address, "--invited"];
    for _ in 0..2 {
        let mut command = operator.command(&gfs_binary().unwrap(), &arguments);
        let invitation = operate(&cluster, &["invite", "chunkserver"]);
        let mut server = start_with_input(command.stderr(Stdio::inherit()), &invitation);
        let joined = eventually("the server has a key and takes part", TIMEOUT, async || {
            let status = json_of(&cluster, &["access", "status"]);
            ensure!(
                status["servers"][1].is_object() && status["servers"][1]["problem"].is_null(),
                "{status}"
            );
            Ok(())
        });
        let joined = joined.await;
        server.kill().unwrap();
        server.wait().unwrap();
        joined.unwrap();
        operate(&cluster, &["server", "revoke", "s1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_takes_no_token_of_another_user() {
    let cluster = Cluster::start(Shape { chunkservers: 0, ..closed() }).await.unwrap();
    let bob = Person::with_token(&cluster, "bob", &["--uid", "1500"]);
    let fs = Gfs::connect(cluster.masters()).token_file(bob.token_file()).await.unwrap();
    fs.attributes("/").await.unwrap();
    let replaced = operate(&cluster, &["user", "add", "bob", "--replace"]);
    printed(&bob.run_with_input(&["login"], &operate(&cluster, &["user", "add", "ann", "--admin"])));
    let refused = fs.attributes("/").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied, "guard token_of_another_user");
    printed(&bob.run_with_input(&["login"], &replaced));
    assert_eq!(fs.identity().await.unwrap().user.unwrap().uid, 1500);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_programs_trust_the_printed_ca() {
    require!(Need::Program("curl"));
    let cluster = Cluster::start(Shape { chunkservers: 1, ..closed() }).await.unwrap();
    let file = cluster.directory().join("ca.pem");
    std::fs::write(&file, operate(&cluster, &["access", "ca"])).unwrap();
    for name in ["master-1", "chunkserver-1"] {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--cacert"]).arg(&file);
        curl.arg("--connect-to").arg(format!("::{}", cluster.address_of(name).unwrap()));
        let output = curl.arg("https://gfs.invalid/metrics").output().unwrap();
        assert!(printed(&output).contains("gfs_"), "{output:?}");
    }
}
