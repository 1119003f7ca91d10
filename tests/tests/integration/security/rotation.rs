//! Access control over the years: a running cluster is secured, rotates its CA, is off for long, and is restored.

use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Gfs, Token};
use gfs_tests::{Cluster, Need, Role, Shape, TIMEOUT, eventually, gfs_binary, require};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::security::authentication::{Person, assert_refused, closed, json_of, operate, start_with_input};
use crate::{complaint, printed};

/// A client that writes and reads files until it is stopped, or a call fails.
struct Load {
    rounds: watch::Receiver<usize>,
    task: JoinHandle<Result<()>>,
}

impl Load {
    fn start(fs: Gfs) -> Self {
        let (count, rounds) = watch::channel(0);
        let task = tokio::spawn(async move {
            for round in (1..).take_while(|_| !count.is_closed()) {
                let (path, content) =
                    (format!("/load-{}", round % 4), round.to_string().repeat(round % 4 * 100_000));
                fs.write(&path, content.clone()).await?;
                ensure!(fs.read_to_string(&path).await? == content, "{path} differs");
                count.send_replace(round);
            }
            Ok(())
        });
        Self { rounds, task }
    }

    /// Waits until the client has used each of its files again.
    async fn goes_on(&mut self) {
        let wanted = *self.rounds.borrow() + 5;
        if self.rounds.wait_for(|round| *round >= wanted).await.is_err() {
            panic!("a call has failed: {:?}", (&mut self.task).await);
        }
    }

    async fn stop(mut self) {
        self.goes_on().await;
        drop(self.rounds);
        self.task.await.unwrap().unwrap();
    }
}

/// The output of `gfs access status`, as soon as it meets a condition.
pub(crate) async fn wait_for_access(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let met = eventually(what, TIMEOUT, async || {
        let status = json_of(cluster, &["access", "status"]);
        ensure!(holds(&status), "{status}");
        Ok(status)
    });
    met.await.unwrap()
}

pub(crate) fn are_servers_ready(status: &Value) -> bool {
    status["servers"].as_array().unwrap().iter().all(|server| server["problem"].is_null())
}

/// Prepares an unsecured cluster through the directory of a master. Its commands use the token from then on.
pub(crate) async fn prepare(cluster: &Cluster, master: &str) {
    let (data, file) = (cluster.data_of(master), cluster.directory().join("token"));
    let arguments =
        ["access", "prepare", "--data", data.to_str().unwrap(), "--token-file", file.to_str().unwrap()];
    let operator = Person::new(cluster, "operator");
    let declined = operator.run_with_input(&arguments, "no\n");
    assert!(
        !declined.status.success() && complaint(&declined).contains(&cluster.masters()[0]),
        "{declined:?}"
    );
    assert_eq!(json_of(cluster, &["cluster", "status"])["access"], "open");
    assert!(printed(&operator.run_with_input(&arguments, "yes\n")).contains("`gfs backup` needs a token"));
    wait_for_access(cluster, "all servers have certificates", are_servers_ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_cluster_is_secured_and_unsecured_under_load() {
    let shape = Shape { masters: 3, chunkservers: 4, closed: false, ..Shape::default() };
    let cluster = Cluster::start(shape).await.unwrap();
    assert!(operate(&cluster, &["cluster", "status"]).contains("gfs access prepare"));
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.names(Role::Master).into_iter().find(|name| *name != leader).unwrap();
    let mut without_token = Load::start(cluster.connect().await.unwrap());
    without_token.goes_on().await;
    prepare(&cluster, &follower).await;
    without_token.stop().await;
    let mut load = Load::start(cluster.connect().await.unwrap());

    let (stranger, masters) = (Person::new(&cluster, "stranger"), cluster.masters().join(","));
    let list = || stranger.run(&["ls", "/", "--masters", &masters]);
    printed(&list());
    assert_refused(&stranger.run(&["backup", "-", "--unencrypted", "--masters", &masters]), "token");
    assert_refused(&stranger.run(&["access", "close", "--masters", &masters]), "locked out");
    let status =
        wait_for_access(&cluster, "the stranger is named", |status| status["strangers"][0].is_object()).await;
    assert!(status["strangers"][0]["address"].as_str().unwrap().starts_with("127."), "{status}");
    assert!(!cluster.run_gfs(&["access", "close"]).unwrap().status.success());
    load.goes_on().await;

    for (change, is_let_in) in
        [(&["close", "--anyway"][..], false), (&["open"], true), (&["close", "--anyway"], false)]
    {
        operate(&cluster, &[&["access"], change].concat());
        let in_force = eventually("the change is in force", TIMEOUT, async || {
            ensure!(list().status.success() == is_let_in);
            Ok(())
        });
        in_force.await.unwrap();
        load.goes_on().await;
    }
    for change in [&["data", "plain"][..], &["renew-passes"], &["data", "tls"]] {
        operate(&cluster, &[&["access"], change].concat());
        load.goes_on().await;
    }
    load.stop().await;
    assert_refused(&list(), "this cluster is secured");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_strangers_is_secured_without_force() {
    let cluster = Cluster::start(Shape { chunkservers: 1, closed: false, ..Shape::default() }).await.unwrap();
    prepare(&cluster, "master-1").await;
    assert!(operate(&cluster, &["access", "close"]).contains("make a new backup"));
    let again = ["access", "prepare", "--yes", "--data", cluster.data_of("master-1").to_str().unwrap()]
        .map(str::to_owned);
    assert!(complaint(&cluster.gfs(&[]).unwrap().args(again).output().unwrap()).contains("secured already"));
    assert!(operate(&cluster, &["access", "renew-ca", "--finish"]).contains("only one CA"));
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_in_use_outlive_the_rotation_of_the_ca() {
    let mut cluster = Cluster::start(Shape { masters: 3, ..closed() }).await.unwrap();
    let ann = Person::with_token(&cluster, "ann", &["--admin"]);
    let away = Person::with_token(&cluster, "away", &["--admin"]);
    printed(&ann.run_with_input(&["put", "-", "/kept"], "kept"));
    let cas = |person: &Person| Token::parse(&person.token()).unwrap().authorities;
    let old = cas(&ann);

    operate(&cluster, &["access", "renew-ca"]);
    assert_eq!(operate(&cluster, &["access", "ca"]).matches("BEGIN CERTIFICATE").count(), 2);
    assert_eq!(printed(&ann.run(&["cat", "/kept"])), "kept");
    assert_eq!(cas(&ann).len(), 2);
    let mut load = Load::start(cluster.connect().await.unwrap());
    // The next leader knows who has confirmed the new CA.
    let leader = cluster.leader().await.unwrap();
    cluster.restart_cleanly(&leader).await.unwrap();
    wait_for_access(&cluster, "only the idle token lacks the new CA", |status| {
        status["renewing"] == true && are_servers_ready(status) && status["outdated_users"] == json!(["away"])
    })
    .await;
    load.goes_on().await;
    let refused = cluster.run_gfs(&["access", "renew-ca", "--finish"]).unwrap();
    assert!(complaint(&refused).contains("lock out the user away:"), "{refused:?}");
    operate(&cluster, &["access", "renew-ca", "--finish", "--lock-out-clients"]);
    load.stop().await;

    cluster.kill_all().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    assert_eq!(printed(&ann.run(&["cat", "/kept"])), "kept");
    assert!(cas(&ann).len() == 1 && cas(&ann) != old);
    assert_refused(&away.run(&["ls", "/"]), "ask the administrator for a new one");
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_missed_a_ca_rotation_need_one_invitation() {
    let mut cluster = Cluster::start(Shape { masters: 3, chunkservers: 1, ..closed() }).await.unwrap();
    let late = [("master-3", "master"), ("chunkserver-1", "chunkserver")];
    let file = |cluster: &Cluster, role: &str| cluster.directory().join(format!("new-{role}"));
    for (name, role) in late {
        cluster.kill(name).unwrap();
        cluster.set_flag(name, "--invited", file(&cluster, role).to_str()).unwrap();
    }
    operate(&cluster, &["access", "renew-ca"]);
    let refused = cluster.run_gfs(&["access", "renew-ca", "--finish", "--lock-out-clients"]).unwrap();
    assert!(
        complaint(&refused).contains("and 1 more") && complaint(&refused).contains("--anyway"),
        "{refused:?}"
    );
    operate(&cluster, &["access", "renew-ca", "--finish", "--anyway"]);

    cluster.restart_all().unwrap();
    wait_for_access(&cluster, "the status names the cause", |status| {
        status["servers"].to_string().contains("gfs invite master")
    })
    .await;
    let has_warned = async || cluster.logged("gfs invite master").pop().context("no warning");
    eventually("the master says what it needs", TIMEOUT, has_warned).await.unwrap();
    for (_, role) in late {
        std::fs::write(file(&cluster, role), operate(&cluster, &["invite", role])).unwrap();
    }
    wait_for_access(&cluster, "both are back", are_servers_ready).await;
    cluster.wait_until_up().await.unwrap();
}

/// Passes connections on to `target`. Returns its address, and all bytes that it has passed in that direction.
pub(crate) async fn start_relay(target: String) -> (String, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, seen) = (listener.local_addr().unwrap().to_string(), Arc::<Mutex<Vec<u8>>>::default());
    let kept = seen.clone();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(&target).await else { continue };
            let ((mut asked, mut answers), (mut answered, mut questions)) =
                (near.into_split(), far.into_split());
            tokio::spawn(async move { tokio::io::copy(&mut answered, &mut answers).await });
            let kept = kept.clone();
            tokio::spawn(async move {
                let mut bytes = vec![0; 1 << 16];
                while let Ok(count @ 1..) = asked.read(&mut bytes).await {
                    kept.lock().unwrap().extend(&bytes[..count]);
                    questions.write_all(&bytes[..count]).await.ok();
                }
            });
        }
    });
    (address, seen)
}

#[tokio::test(flavor = "multi_thread")]
async fn key_of_a_secured_cluster_never_travels_in_clear() {
    let mut cluster =
        Cluster::start(Shape { chunkservers: 0, closed: false, ..Shape::default() }).await.unwrap();
    let shadow = cluster.prepare_server(Role::Shadow).unwrap();
    let (relay, seen) = start_relay(cluster.address_of(&shadow).unwrap()).await;
    cluster.set_flag(&shadow, "--advertise", Some(&relay)).unwrap();
    cluster.restart(&shadow).unwrap();
    let has_joined = async || {
        ensure!(cluster.status().await?.masters.len() == 2);
        Ok(())
    };
    eventually("the shadow has joined", TIMEOUT, has_joined).await.unwrap();
    prepare(&cluster, "master-1").await;
    printed(&cluster.run_gfs(&["access", "close", "--lock-out-clients"]).unwrap());

    // In the log, a CA's certificate stands next to its key.
    let cas = cluster.connect().await.unwrap().identity().await.unwrap().authorities;
    let seen = seen.lock().unwrap();
    let has_passed = |part: &[u8]| seen.windows(part.len()).any(|window| window == part);
    assert!(has_passed(b"gfs authority"), "the relay has not seen the temporary CA");
    assert!(cas.len() == 1 && !has_passed(&cas[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_comes_back_after_a_year_off() {
    require!(Need::Faketime);
    let library = gfs_tests::faketime_library().unwrap();
    let next_year = [("LD_PRELOAD", library.as_str()), ("FAKETIME", "+400d"), ("DONT_FAKE_MONOTONIC", "1")];
    let mut cluster = Cluster::start(Shape { masters: 3, chunkservers: 4, ..closed() }).await.unwrap();
    let ann = Person::with_token(&cluster, "ann", &["--admin"]);
    printed(&ann.run_with_input(&["put", "-", "/kept"], "kept"));
    let run_next_year =
        |arguments: &[&str]| ann.command(&gfs_binary().unwrap(), arguments).envs(next_year).output().unwrap();
    let too_early = run_next_year(&["ls", "/", "--timeout", "3s"]);
    assert!(complaint(&too_early).contains("this machine's clock"), "{too_early:?}");
    let invitation = operate(&cluster, &["invite", "chunkserver"]);

    cluster.kill_all().unwrap();
    cluster.set_variables(&next_year);
    cluster.restart_all().unwrap();
    assert_eq!(printed(&run_next_year(&["cat", "/kept", "--timeout", "90s"])), "kept");
    printed(&run_next_year(&["put", "/etc/passwd", "/new", "--timeout", "90s"]));

    // Tokens last, but invitations don't.
    let data = cluster.directory().join("late");
    let join = ["chunkserver", "--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--invited"];
    let mut late = start_with_input(ann.command(&gfs_binary().unwrap(), &join).envs(next_year), &invitation);
    let has_ended = async || late.try_wait()?.context("it still runs");
    eventually("the server gives up", TIMEOUT, has_ended).await.unwrap();
    let refused = late.wait_with_output().unwrap();
    assert!(!refused.status.success() && complaint(&refused).contains("not valid any more"), "{refused:?}");
}

/// Replaces the only master by one from a backup, and starts it.
pub(super) fn restore(cluster: &mut Cluster, backup: &str, flags: &[&str]) -> String {
    cluster.kill("master-1").unwrap();
    cluster.empty_data("master-1", false).unwrap();
    let (data, address) = (cluster.data_of("master-1"), cluster.address_of("master-1").unwrap());
    let told = operate(
        cluster,
        &[&["restore", backup, "--data", data.to_str().unwrap(), "--listen", &address], flags].concat(),
    );
    cluster.restart("master-1").unwrap();
    told
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_from_before_and_after_securing_are_restored() {
    let mut cluster = Cluster::start(Shape { closed: false, ..Shape::default() }).await.unwrap();
    cluster.connect().await.unwrap().write("/kept", "kept").await.unwrap();
    let [before, after] =
        ["before", "after"].map(|name| cluster.directory().join(name).display().to_string());
    operate(&cluster, &["backup", &before]);
    prepare(&cluster, "master-1").await;
    operate(&cluster, &["access", "close", "--anyway"]);
    let ann = Person::with_token(&cluster, "ann", &["--admin"]);
    operate(&cluster, &["backup", &after, "--unencrypted"]);
    operate(&cluster, &["user", "remove", "ann"]);
    let stranger = Person::new(&cluster, "stranger");
    let masters = cluster.masters().join(",");

    // The backup has all keys, and the user who was removed since.
    assert!(restore(&mut cluster, &after, &[]).contains("valid again"));
    assert_eq!(printed(&ann.run(&["cat", "/kept", "--timeout", "90s"])), "kept");
    assert_refused(&stranger.run(&["ls", "/", "--masters", &masters]), "this cluster is secured");

    // After a rotation of the CA, the same backup needs what `gfs restore` says.
    let invitation = cluster.invitation_file(Role::Chunkserver);
    for name in cluster.names(Role::Chunkserver) {
        cluster.set_flag(&name, "--invited", invitation.to_str()).unwrap();
        cluster.restart_cleanly(&name).await.unwrap();
    }
    printed(&ann.run(&["access", "renew-ca"]));
    operate(&cluster, &["access", "renew-ca", "--finish"]);
    assert_eq!(printed(&ann.run(&["cat", "/kept"])), "kept");
    assert!(restore(&mut cluster, &after, &[]).contains("if the CA was rotated since the backup"));
    assert_refused(&ann.run(&["ls", "/"]), "not for the cluster");
    let data = cluster.data_of("master-1");
    printed(&ann.run(&["login", "--data", data.to_str().unwrap()]));
    printed(&ann.run(&["access", "renew-ca"]));
    printed(&ann.run(&["access", "renew-ca", "--finish", "--anyway"]));
    std::fs::write(&invitation, printed(&ann.run(&["invite", "chunkserver"]))).unwrap();
    assert_eq!(printed(&ann.run(&["cat", "/kept", "--timeout", "90s"])), "kept");

    // The older backup has none: the cluster gets new ones.
    restore(&mut cluster, &before, &["--closed"]);
    assert_refused(&stranger.run(&["ls", "/", "--masters", &masters]), "this cluster is secured");
    assert_refused(&ann.run(&["ls", "/"]), "not for the cluster");
    printed(&ann.run(&["login", "--data", data.to_str().unwrap()]));
    std::fs::write(&invitation, printed(&ann.run(&["invite", "chunkserver"]))).unwrap();
    assert_eq!(printed(&ann.run(&["cat", "/kept", "--timeout", "90s"])), "kept");
}
