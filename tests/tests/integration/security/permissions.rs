//! Two users on a secured cluster: with the shell, the SDK and mounts (docs/use/permissions.md).

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::ErrorKind::PermissionDenied;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{Changes, Error, ErrorKind, Gfs, Token};
use gfs_proto::access::token_net;
use gfs_proto::net::{TcpNet, channel};
use gfs_proto::pb::claims_client::ClaimsClient;
use gfs_proto::pb::files_client::FilesClient;
use gfs_proto::pb::master_client::MasterClient;
use gfs_proto::{Error as Cause, pb};
use gfs_tests::{Cluster, Mounted, Need, Shape, Tree, require};

use crate::{complaint, printed};

const ALICE: u32 = 2001;
const BOB: u32 = 2002;

/// A secured cluster with two users, each with a directory, and `/tmp`.
pub(crate) struct Homes {
    pub(crate) cluster: Cluster,
    pub(crate) alice: PathBuf,
    pub(crate) bob: PathBuf,
}

impl Homes {
    pub(crate) async fn start() -> Self {
        let shape = Shape { closed: true, masters: 1, shadows: 0, ..Shape::default() };
        let cluster = Cluster::start(shape).await.unwrap();
        let alice = add_user(&cluster, &["alice", "--uid", "2001"]);
        let bob = add_user(&cluster, &["bob", "--uid", "2002"]);
        let admin = cluster.connect().await.unwrap();
        for (path, id, mode) in [("/alice", ALICE, 0o755), ("/bob", BOB, 0o755), ("/tmp", 0, 0o1777)] {
            admin.create_dir(path).changes(Changes::new().owner(id).group(id)).mode(mode).await.unwrap();
        }
        Self { cluster, alice, bob }
    }
    fn run(&self, token: &Path, arguments: &[&str]) -> Output {
        self.cluster.gfs(arguments).unwrap().env("GFS_TOKEN_FILE", token).output().unwrap()
    }
    async fn connect(&self, token: &Path) -> Gfs {
        Gfs::connect(self.cluster.masters()).token_file(token).await.unwrap()
    }
    /// Mounts with a token, at a directory that all local users can reach.
    fn mount(&self, token: &Path, point: &Path) -> Mounted {
        let mut flags = vec!["--token-file", token.to_str().unwrap()];
        flags.extend(is_root().then_some("--allow-other"));
        Mounted::at(&self.cluster, point, &flags).unwrap()
    }
}

/// Returns the file with the new user's token.
pub(crate) fn add_user(cluster: &Cluster, arguments: &[&str]) -> PathBuf {
    let added = cluster.run_gfs(&[&["user", "add"], arguments].concat()).unwrap();
    let file = cluster.directory().join(format!("{}.token", arguments[0]));
    fs::write(&file, printed(&added)).unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    file
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Runs a script as a local user; without root, as the user who runs the test.
fn shell_as(id: u32, directory: &Path, script: &str) -> Output {
    let mut shell = Command::new("sh");
    shell
        .args(["-euc", &format!("cd \"$HOME\"; umask 022; {script}")])
        .env("HOME", directory)
        .env("LC_ALL", "C");
    if is_root() {
        shell.uid(id).gid(id);
    }
    shell.current_dir("/").output().unwrap()
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert_eq!(result.unwrap_err().kind(), ErrorKind::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn users_work_in_their_own_directories_with_the_shell() {
    let homes = Homes::start().await;
    let (local, back) = (homes.cluster.directory().join("tree"), homes.cluster.directory().join("back"));
    Tree::make(&local, 30, 3 << 20, 7).unwrap();
    let alice = |arguments: &[&str]| printed(&homes.run(&homes.alice, arguments));
    alice(&["put", "-r", "-p", local.to_str().unwrap(), "/alice/tree"]);
    alice(&["snapshot", "/alice/tree", "/alice/copy"]);
    alice(&["mv", "/alice/copy", "/alice/private"]);
    alice(&["chmod", "700", "/alice/private"]);
    alice(&["get", "-r", "/alice/private", back.to_str().unwrap()]);
    assert_eq!(Tree::read(&back).unwrap(), Tree::read(&local).unwrap());
    alice(&["touch", "/tmp/of-alice"]);
    assert!(printed(&homes.cluster.run_gfs(&["key", "create", "--write", "/"]).unwrap()).contains("GFS"));
    for arguments in [
        &["ls", "/alice/private"][..],
        &["ls", "/.gfs/keys"],
        &["mkdir", "/alice/new"],
        &["rm", "-r", "/alice/tree"],
        &["rm", "/tmp/of-alice"],
        &["mv", "/alice/tree", "/bob/tree"],
        &["snapshot", "/alice/private", "/bob/copy"],
        &["chmod", "777", "/alice"],
        &["chown", "2001", "/bob"],
    ] {
        let refused = homes.run(&homes.bob, arguments);
        assert!(complaint(&refused).contains("permission denied"), "{arguments:?}: {refused:?}");
    }
    let bob = |arguments: &[&str]| printed(&homes.run(&homes.bob, arguments));
    let found = String::from_utf8(homes.run(&homes.bob, &["find", "/"]).stdout).unwrap();
    assert!(found.contains("/alice/tree/") && !found.contains("/alice/private/") && !found.contains(".gfs"));
    alice(&["rm", "-r", "/alice/private"]);
    assert!(
        alice(&["trash", "list"]).contains("/alice/private") && !bob(&["trash", "list"]).contains("private")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_decide_what_programs_read_and_write() {
    let homes = Homes::start().await;
    let (alice, bob) = (homes.connect(&homes.alice).await, homes.connect(&homes.bob).await);
    let secret = alice.write("/alice/secret", "abc").mode(0o600).await.unwrap();
    assert_denied(bob.read("/alice/secret").await);
    assert_denied(bob.file_by_id(secret.id).read_at(0, 3).await);
    assert_denied(bob.file_by_id(secret.id).write_at(0, "x").await);

    // A file is private while it is being stored.
    let unfinished = alice.begin_file("/alice/secret").await.unwrap();
    unfinished.write_at(0, "def").await.unwrap();
    assert_denied(bob.file_by_id(unfinished.id()).read_at(0, 3).await);
    assert_eq!(unfinished.finish().await.unwrap().mode, 0o600);

    // Bob may write this file, but not read it.
    alice.write("/alice/inbox", "one ").mode(0o622).await.unwrap();
    let inbox = bob.open("/alice/inbox").await.unwrap();
    assert_eq!(inbox.append("two").await.unwrap(), 4);
    assert_eq!(inbox.len().await.unwrap(), 7);
    assert_denied(inbox.read_at(0, 7).await);
    inbox.truncate(6).await.unwrap();
    assert_eq!(alice.read("/alice/inbox").await.unwrap(), "one tw");

    // The directory decides who may replace a file.
    let admin = homes.cluster.connect().await.unwrap();
    for length in [1, 2 << 20] {
        admin.write("/bob/f", "old").changes(Changes::new().owner(ALICE)).mode(0o640).await.unwrap();
        admin.set_extended("/bob/f", "user.a", "b").await.unwrap();
        let new = bob.write("/bob/f", vec![7; length]).await.unwrap();
        assert_eq!((new.owner, new.group, new.mode), (Some(BOB), Some(BOB), 0o640));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn users_disturb_neither_sessions_nor_writers_of_others() {
    let homes = Homes::start().await;
    let channel_of = |token: &Path| {
        let token = Token::parse(fs::read_to_string(token).unwrap().trim()).unwrap();
        let net = token_net(Arc::new(TcpNet), vec![token], None).unwrap();
        channel(net, &homes.cluster.masters()[0], Duration::from_secs(20)).unwrap()
    };
    let open = |number: u8| pb::OpenSessionRequest { nonce: vec![number; 16].into() };
    let mut of_alice = MasterClient::new(channel_of(&homes.alice));
    let mut of_admin = MasterClient::new(channel_of(&homes.cluster.token_file().unwrap()));
    let (mut master, mut files) =
        (MasterClient::new(channel_of(&homes.bob)), FilesClient::new(channel_of(&homes.bob)));
    let sessions = [of_alice.open_session(open(1)).await, of_admin.open_session(open(2)).await];
    let sessions = sessions.map(|opened| opened.unwrap().into_inner().client);
    assert!(matches!(Cause::from(master.open_session(open(1)).await.unwrap_err()), Cause::Denied { .. }));
    let own = master.open_session(open(3)).await.unwrap().into_inner().client;
    let id = |client, sequence| Some(pb::RequestId { client, sequence, first_unacked: 0 });
    let alice = homes.connect(&homes.alice).await;
    let written = alice.create("/alice/f").await.unwrap();
    written.write_at(0, "abc").await.unwrap();
    let file = written.id().raw();
    for client in sessions {
        let mkdir = pb::MkdirRequest { request: id(client, 1), path: "/alice/d".into(), parents: false };
        let watch = pb::WatchRequest { client, returning: Vec::new() };
        for refusal in [
            master.mkdir(mkdir).await.unwrap_err(),
            master.renew_session(pb::RenewSessionRequest { client, first_unacked: 9 }).await.unwrap_err(),
            master.close_session(pb::CloseSessionRequest { client }).await.unwrap_err(),
            files
                .truncate(pb::TruncateRequest { request: id(client, 1), file, length: 0 })
                .await
                .unwrap_err(),
            ClaimsClient::new(channel_of(&homes.bob)).watch(watch).await.unwrap_err(),
        ] {
            assert!(matches!(Cause::from(refusal), Cause::SessionExpired { .. }));
        }
    }
    of_alice.renew_session(pb::RenewSessionRequest { client: sessions[0], first_unacked: 0 }).await.unwrap();

    let mut version = async || {
        let located = of_alice.locate(pb::LocateRequest { file, count: 1, ..Default::default() }).await;
        located.unwrap().into_inner().chunks[0].version
    };
    let before = version().await;
    let delete = |sequence, path: &str| pb::DeleteRequest {
        request: id(own, sequence),
        path: path.into(),
        recursive: false,
    };
    let rename = |sequence, source: &str| pb::RenameRequest {
        request: id(own, sequence),
        source: source.into(),
        target: "/alice/f".into(),
        replace: true,
    };
    master.delete(delete(1, "/alice/f")).await.unwrap_err();
    master.rename(rename(2, "/missing")).await.unwrap_err();
    master.rename(rename(3, "/alice/f")).await.unwrap_err();
    files.truncate(pb::TruncateRequest { request: id(own, 4), file, length: 1 }).await.unwrap_err();
    master
        .find_lease(pb::FindLeaseRequest { file, failed_version: before, ..Default::default() })
        .await
        .unwrap_err();
    master
        .add_chunk(pb::AddChunkRequest { request: id(own, 5), file, expected_count: 0, last_index: 0 })
        .await
        .unwrap_err();
    // A request id that was answered gets its old answer, whatever the request names now.
    master
        .create(pb::CreateRequest { request: id(own, 6), path: "/bob/f".into(), replication: 0 })
        .await
        .unwrap();
    master.delete(delete(7, "/bob/f")).await.unwrap();
    master.delete(delete(7, "/alice/f")).await.unwrap();
    assert_eq!(version().await, before, "the lease was ended");
    assert_eq!(alice.read("/alice/f").await.unwrap(), "abc");
}

const OWN_WORK: &str = "
    seq 20000 >numbers && chmod 444 numbers && cp -p numbers copy && cmp numbers copy
    mkdir many && for i in $(seq 30); do echo $i >many/$i; done && chmod 555 many && test $(cat many/* | wc -l) = 30
    echo hidden >secret && chmod 600 secret
    git init -q --template= repository && cd repository && cp ../numbers . && git add .
    git -c user.name=a -c user.email=a@b commit -qm first && git gc -q && git fsck --strict";

#[tokio::test(flavor = "multi_thread")]
async fn mount_of_a_user_refuses_at_open() {
    require!(Need::Fuse, Need::Program("git"));
    let homes = Homes::start().await;
    let bob = homes.connect(&homes.bob).await;
    for (path, mode) in [("/bob/public", 0o644), ("/bob/secret", 0o600), ("/bob/program", 0o4777)] {
        bob.write(path, "abc").mode(mode).await.unwrap();
    }
    bob.create_dir("/bob/blind").mode(0o711).await.unwrap();
    bob.write("/bob/blind/f", "abc").await.unwrap();
    let point = tempfile::tempdir_in("/tmp").unwrap();
    let mounted = homes.mount(&homes.alice, point.path());
    let at = |path: &str| mounted.point().join(path);
    printed(&shell_as(ALICE, &at("alice"), OWN_WORK));
    assert_eq!(bob.attributes("/alice/many/30").await.unwrap().owner, Some(ALICE));
    assert_eq!(fs::metadata(mounted.point()).unwrap().uid(), 0, "the root has no owner");

    // If this test runs as root, the kernel allows all of these calls.
    let write = |path| OpenOptions::new().write(true).open(at(path)).map(drop);
    for refused in [
        write("bob/public"),
        File::open(at("bob/secret")).map(drop),
        File::create(at("bob/new")).map(drop),
        File::create(at("alice/many/new")).map(drop),
        File::open(at("bob/blind")).map(drop),
        fs::remove_file(at("bob/public")),
    ] {
        assert_eq!(refused.unwrap_err().raw_os_error(), Some(rustix::io::Errno::ACCESS.raw_os_error()));
    }
    let chmod = fs::set_permissions(at("bob/public"), Permissions::from_mode(0o666));
    assert_eq!(chmod.unwrap_err().raw_os_error(), Some(rustix::io::Errno::PERM.raw_os_error()));
    // After many lookups, a mount tries to list the directory.
    assert!((0..100).all(|number| !at(&format!("bob/blind/{number}")).try_exists().unwrap()));
    assert_eq!(fs::read(at("bob/blind/f")).unwrap(), b"abc");
    printed(&shell_as(ALICE, &at("bob"), "echo more >>program"));
    assert_eq!(bob.attributes("/bob/program").await.unwrap().mode, 0o777);
    mounted.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn mount_of_a_host_keeps_users_apart_and_squashes_root() {
    require!(Need::Root, Need::Fuse, Need::Program("git"));
    let homes = Homes::start().await;
    let admin = homes.cluster.connect().await.unwrap();
    admin.write("/of-root", "abc").mode(0o600).await.unwrap();
    let point = tempfile::tempdir_in("/tmp").unwrap();
    let mounted = homes.mount(&add_user(&homes.cluster, &["host", "--host"]), point.path());
    let at = |path: &str| point.path().join(path);
    printed(&shell_as(ALICE, &at("alice"), OWN_WORK));
    printed(&shell_as(BOB, &at("bob"), "cp ../alice/numbers ."));
    assert!(complaint(&shell_as(BOB, &at("bob"), "cat ../alice/secret")).contains("Permission denied"));
    assert_eq!(admin.attributes("/bob/numbers").await.unwrap().owner, Some(BOB));
    assert_eq!(File::open(at("of-root")).unwrap_err().kind(), PermissionDenied);
    fs::write(at("tmp/squashed"), "abc").unwrap();
    assert_eq!(admin.attributes("/tmp/squashed").await.unwrap().owner, Some(65_534));
    let chown = |owner| std::os::unix::fs::chown(at("tmp/squashed"), Some(owner), None);
    assert_eq!(chown(0).unwrap_err().kind(), PermissionDenied);
    chown(BOB).unwrap();
    mounted.stop().unwrap();

    let trusted = add_user(&homes.cluster, &["trusted", "--host", "--root"]);
    let mounted = homes.mount(&trusted, point.path());
    assert_eq!(fs::read(at("of-root")).unwrap(), b"abc");
    assert_eq!(fs::create_dir(at(".gfs")).unwrap_err().kind(), PermissionDenied);
    mounted.stop().unwrap();
}
