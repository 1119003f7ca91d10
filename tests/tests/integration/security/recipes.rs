//! The recipes of docs/run/security.md. An operator types their commands without a pause, while programs work.

mod programs;

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use gfs_client::fs::{Gfs, Invitation};
use gfs_proto::Environment;
use gfs_proto::access::{self, Applicant, Fingerprint, Gate};
use gfs_proto::id::Uuid;
use gfs_tests::{Cluster, KillOnDrop, Role, Shape, TIMEOUT, eventually, free_address, gfs_binary};

use crate::security::authentication::{Person, assert_refused, closed, json_of, operate, start_with_input};
use crate::{json_lines, printed};
use programs::Programs;

const MANUAL: &str = include_str!("../../../../docs/run/security.md");

/// The blocks of commands below a heading of the manual.
fn blocks<const COUNT: usize>(heading: &str) -> [Vec<&'static str>; COUNT] {
    let (_, rest) = MANUAL.split_once(&format!("# {heading}\n")).expect(heading);
    let section = rest.split("\n##").next().unwrap();
    let blocks = section.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let commands =
        |block: &'static str| block.lines().map(|line| line.split(" #").next().unwrap().trim()).collect();
    blocks.map(commands).collect::<Vec<_>>().try_into().expect(heading)
}

/// An operator's shell, with `gfs` on its path.
struct Shell {
    person: Person,
    directory: PathBuf,
    /// Words of the manual, and what is typed in their place.
    words: Vec<(&'static str, String)>,
}

impl Shell {
    /// It uses the token file of the cluster, also if that does not exist yet.
    fn new(cluster: &Cluster) -> Self {
        let (person, directory) = (Person::new(cluster, "operator"), cluster.directory().to_owned());
        symlink(gfs_binary().unwrap(), directory.join("gfs")).unwrap();
        // The machine has no key for backups in /etc.
        Self { person, directory, words: vec![(".backup", ".backup --unencrypted".to_owned())] }
    }

    fn with(mut self, word: &'static str, typed: impl AsRef<Path>) -> Self {
        self.words.push((word, typed.as_ref().display().to_string()));
        self
    }

    fn command(&self, line: &str) -> Command {
        let line = self.words.iter().fold(line.to_owned(), |line, (word, typed)| line.replace(word, typed));
        let mut command = self.person.command(Path::new("/bin/bash"), &["-o", "pipefail", "-c", &line]);
        command.current_dir(&self.directory).env("PATH", &self.directory);
        command.env("GFS_TOKEN_FILE", self.directory.join("token"));
        command
    }

    fn run(&self, line: &str, input: &str) -> Output {
        start_with_input(&mut self.command(line), input).wait_with_output().unwrap()
    }

    /// Types commands that must succeed. Returns their output.
    fn type_all(&self, lines: &[&str]) -> String {
        lines.iter().map(|line| printed(&self.run(line, ""))).collect()
    }

    fn start_server(&self, line: &str, input: &str) -> KillOnDrop {
        let mut command = self.command(&format!("exec {}", line.trim_end_matches('&')));
        KillOnDrop(start_with_input(command.stderr(std::process::Stdio::inherit()), input))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_makes_a_secured_cluster_and_a_user() {
    // Only its directory is used.
    let unstarted = Cluster::prepare(Shape { closed: false, ..Shape::default() }).unwrap();
    let mut shell =
        Shell::new(&unstarted).with("/srv/gfs-master --listen 10.0.0.2", "second --listen 10.0.0.2");
    for address in ["10.0.0.1:7000", "10.0.0.2:7000", "10.0.1.1:7100"] {
        shell = shell.with(address, free_address().unwrap());
    }
    let shell = shell.with("/srv/gfs-master", "first").with("/disk1/gfs", "disk");
    let [first, others] = blocks("Make a secured cluster");
    shell.type_all(&first[..1]);
    let mut servers = vec![shell.start_server(first[1], "")];
    shell.type_all(&first[2..3]);
    for (invite, join) in first[3..].iter().zip(others) {
        servers.push(shell.start_server(join, &shell.type_all(&[invite])));
    }
    let have_joined = async || {
        let status = json_lines(&shell.run("gfs access status --json", "")).remove(0);
        ensure!(status["access"] == "closed" && status["servers"][2].is_object(), "{status}");
        Ok(())
    };
    eventually("both servers have joined", TIMEOUT, have_joined).await.unwrap();

    let [user] = blocks("Users and tokens");
    printed(&shell.run(user[1], &shell.type_all(&user[..1])));
    assert!(shell.type_all(&user[2..]).contains("alice: user with uid 1001"));
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_secures_a_cluster_while_programs_work() {
    let cluster = Cluster::start(Shape { masters: 3, closed: false, ..Shape::default() }).await.unwrap();
    let shell = Shell::new(&cluster).with("/srv/gfs-master", cluster.data_of("master-2"));
    let [prepare, close] = blocks("Secure a running cluster");
    printed(&shell.run(prepare[0], "yes\n"));
    let stranger = Person::new(&cluster, "stranger");
    let list = || stranger.run(&["ls", "/", "--masters", &cluster.masters().join(",")]);
    printed(&list());
    let programs = Programs::start(&cluster).await;
    assert!(shell.type_all(&close).contains("replace all S3 keys"));
    programs.have_not_failed().await;
    assert_refused(&list(), "this cluster is secured");
    let again = shell.type_all(&["gfs access close --open-metrics"]);
    assert!(again.contains("stays secured") && !again.contains("S3 keys"), "{again}");
    for lines in [&["gfs access open"][..], &close[..2]] {
        shell.type_all(lines);
        programs.have_not_failed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_replaces_tokens_while_programs_work() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let programs = Programs::start(&cluster).await;
    let shell = Shell::new(&cluster).with("/etc/gfs/gateway.token", "s3.token");
    let users = operate(&cluster, &["user", "list"]);
    let [replace] = blocks("Replace a token");
    for user in ["s3", "pc", "job"] {
        let line = replace[0].replace("s3", user).replace("/etc/gfs/gateway", user);
        shell.type_all(&[&line]);
    }
    // Calls fail between the end of the old token and the login.
    programs.go_on().await;
    assert_eq!(operate(&cluster, &["user", "list"]), users);

    let alice = Person::with_token(&cluster, "alice", &["--uid", "1001"]);
    let [end] = blocks("Revoke a token");
    shell.type_all(&end);
    assert_refused(&alice.run(&["ls", "/"]), "not valid any more");
    programs.have_not_failed().await;
}

/// Asks for a certificate with an invitation that names the cluster's present CAs, which are no secret.
async fn enroll(cluster: &Cluster, role: access::Role, invitation: &str) -> Result<()> {
    let fs: Gfs = cluster.connect().await?;
    let trusted: Vec<_> = fs.identity().await?.authorities.iter().map(|der| Fingerprint::of(der)).collect();
    let (environment, uuid) = (Environment::real(), Uuid::from_bytes(rand::random()));
    let applicant = Applicant { role, uuid, cluster: String::new(), masters: cluster.masters() };
    let (gate, invitation) = (Gate::in_memory(&environment), Invitation::parse(invitation)?);
    Ok(access::enroll(&gate, &environment, &applicant, Some(&invitation), &trusted).await?)
}

/// Checks that a recipe ends the invitations for both kinds of servers, and that `--invite-file` gets new ones.
async fn assert_ends_invitations(cluster: &Cluster, recipe: impl FnOnce()) {
    let roles = [(access::Role::Master, Role::Master), (access::Role::Chunkserver, Role::Chunkserver)];
    let invitations = roles.map(|(role, _)| operate(cluster, &["invite", role.name()]));
    enroll(cluster, roles[0].0, &invitations[0]).await.unwrap();
    recipe();
    for ((role, server), old) in roles.into_iter().zip(invitations) {
        let refusal = enroll(cluster, role, &old).await.unwrap_err().to_string();
        assert!(refusal.contains("not valid any more"), "{refusal}");
        let file = cluster.invitation_file(server);
        let works = async || enroll(cluster, role, &std::fs::read_to_string(&file)?).await;
        eventually("the file has a new invitation", TIMEOUT, works).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_rotates_the_ca_while_programs_work() {
    let cluster = Cluster::start(Shape { masters: 3, ..closed() }).await.unwrap();
    let programs = Programs::start(&cluster).await;
    let shell = Shell::new(&cluster);
    // Programs that are skipped on this machine leave idle tokens. For the others, a copy must not be enough.
    for user in ["pc", "s3", "job"] {
        std::fs::copy(Programs::token_file(&cluster, user), cluster.directory().join(format!("{user}.copy")))
            .unwrap();
    }
    let confirm = ["for user in pc s3 job; do gfs whoami --token-file $user.copy || exit; done"];
    let old = operate(&cluster, &["access", "ca"]);
    let [renew] = blocks("Rotate the CA");
    assert_ends_invitations(&cluster, || {
        drop(shell.type_all(&[&renew[..1], &confirm, &renew[1..]].concat()))
    })
    .await;
    assert!(!operate(&cluster, &["access", "ca"]).contains(&old));
    programs.have_not_failed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_shuts_out_servers_while_programs_work() {
    let mut cluster = Cluster::start(Shape { chunkservers: 3, ..closed() }).await.unwrap();
    let (name, file) = (cluster.prepare_server(Role::Chunkserver).unwrap(), cluster.directory().join("own"));
    std::fs::write(&file, operate(&cluster, &["invite", "chunkserver"])).unwrap();
    cluster.set_flag(&name, "--invited", file.to_str()).unwrap();
    cluster.restart(&name).unwrap();
    cluster.wait_until_up().await.unwrap();
    let programs = Programs::start(&cluster).await;
    let shell = Shell::new(&cluster).with("s5", "s4").with("/etc/gfs/invitation", &file);
    let [end] = blocks("Revoke invitations");
    assert_ends_invitations(&cluster, || drop(shell.type_all(&end))).await;

    let [revoke, invite] = blocks("Revoke a chunkserver");
    for (lines, wanted) in [(revoke, 3), (invite, 4)] {
        shell.type_all(&lines);
        let has_changed = async || {
            let status = json_of(&cluster, &["cluster", "status"]);
            let alive =
                status["chunkservers"].as_array().unwrap().iter().filter(|server| server["alive"] == true);
            ensure!(alive.count() == wanted, "{status}");
            Ok(())
        };
        eventually("the server is out, or back", TIMEOUT, has_changed).await.unwrap();
        programs.have_not_failed().await;
    }
}
