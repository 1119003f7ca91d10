//! The commands for files, and servers that are started on a wrong directory.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use gfs_client::fs::ErrorKind;
use gfs_proto::pb;
use gfs_tests::{
    Cluster, Role, Shape, TIMEOUT, Tree, digest_of, digest_of_file, eventually, free_address, gfs_binary,
    write_noise,
};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tempfile::TempDir;

use crate::chunkservers::copied_directories::{chunkserver, refusal};
use crate::files::transfers::make_pipe;
use crate::{complaint, json_lines, printed};

/// Offset of the damaged byte in a chunk.
const DAMAGED_AT: usize = 200_000;

/// A local directory for one test.
fn own_directory() -> TempDir {
    tempfile::Builder::new().prefix("gfs-test-").tempdir().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_distinguish_kinds_of_errors() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    printed(&cluster.run_gfs(&["mkdir", "/codes"]).unwrap());
    let missing = here.join("missing");
    let missing = missing.to_str().unwrap();
    let version = "/proc/version";
    // No server listens on this port.
    let nobody = free_address().unwrap();
    let silence = format!("no master answers at {nobody}");
    let cases: [(&[&str], i32, &str); 14] = [
        (&["no-such-command"], 2, "no-such-command"),
        (&["ls", "relative"], 2, "a path must start with '/'"),
        (&["mkdir", "/a/../b"], 2, "'.' and '..' can't be names"),
        (&["stat", "/nothing"], 3, "/nothing: not found"),
        (&["cat", "/nothing"], 3, "not found"),
        (&["put", missing, "/x"], 3, "missing"),
        (&["put", version, "/no/such/directory"], 3, "not found"),
        (&["mkdir", "/codes"], 4, "exists already"),
        (&["put", "-r", version, "/codes", "--masters", "nonsense"], 2, "HOST:PORT"),
        (&["get", "/codes", missing], 2, "-r"),
        (&["put", "/proc", "/p"], 2, "-r"),
        (&["put", version, version, "/codes"], 2, "/codes/version"),
        (&["ls", "--masters", &nobody, "--timeout", "300ms"], 5, &silence),
        (&["rm", "/nothing"], 3, "gfs ls"),
    ];
    for (arguments, code, part) in cases {
        let output = cluster.run_gfs(arguments).unwrap();
        let message = complaint(&output);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {message}");
        assert!(message.contains(part), "{arguments:?}: {message}");
    }
    let lost = Command::new(gfs_binary().unwrap()).arg("ls").env_remove("GFS_MASTERS").output().unwrap();
    assert_eq!(lost.status.code(), Some(2));
    assert!(complaint(&lost).contains("GFS_MASTERS"), "{}", complaint(&lost));
}

#[tokio::test(flavor = "multi_thread")]
async fn tree_is_identical_after_put_and_get() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    let source = here.join("source");
    let copy = here.join("copy");
    Tree::make(&source, 48, 1 << 20, 1).unwrap();
    printed(&cluster.run_gfs(&["put", "-r", source.to_str().unwrap(), "/identical"]).unwrap());
    printed(&cluster.run_gfs(&["get", "-r", "/identical", copy.to_str().unwrap()]).unwrap());
    let stored = Tree::read(&source).unwrap();
    let fetched = Tree::read(&copy).unwrap();
    assert_eq!(stored.differences(&fetched), Vec::<String>::new());
    assert_eq!(stored.files.len(), 48);
}

#[tokio::test(flavor = "multi_thread")]
async fn get_skips_incomplete_files() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    let client = cluster.connect().await.unwrap();
    client.create_dir("/incomplete").await.unwrap();
    client.create("/incomplete/whole").replication(1).await.unwrap();
    client.create("/incomplete/.gfs-put-0123456789abcdef").replication(1).await.unwrap();
    let copy = here.join("copy");
    let got = cluster.run_gfs(&["--json", "get", "-r", "/incomplete", copy.to_str().unwrap()]).unwrap();
    let tally = &json_lines(&got)[0];
    assert_eq!((tally["files"].as_u64(), tally["skipped"].as_u64()), (Some(1), Some(1)), "{tally}");
    assert!(complaint(&got).contains(".gfs-put-0123456789abcdef"), "{}", complaint(&got));
    assert_eq!(std::fs::read_dir(&copy).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn put_and_get_work_with_pipes() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    let local = here.join("noise");
    write_noise(&local, 3_500_000, 2).unwrap();
    let stored =
        cluster.gfs(&["put", "-", "/piped"]).unwrap().stdin(std::fs::File::open(&local).unwrap()).output();
    printed(&stored.unwrap());
    for command in [&["get", "/piped", "-"][..], &["cat", "/piped"]] {
        let output = cluster.run_gfs(command).unwrap();
        assert!(output.status.success());
        assert_eq!(digest_of(&output.stdout[..]).unwrap(), digest_of_file(&local).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_several_creates_of_a_name_succeeds() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(cluster.connect().await.unwrap());
    }
    for round in 0..10 {
        let path = format!("/contested-{round}");
        let attempts = clients.iter().map(|client| client.create(&path).into_future());
        let outcomes = futures::future::join_all(attempts).await;
        let won = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        let refused = outcomes
            .iter()
            .filter(|outcome| matches!(outcome, Err(error) if error.kind() == ErrorKind::AlreadyExists))
            .count();
        assert_eq!((won, refused), (1, 3), "{outcomes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn put_reports_entries_that_cannot_be_stored() {
    use std::os::unix::ffi::OsStrExt;
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    let tree = here.join("tree");
    std::fs::create_dir_all(tree.join("below")).unwrap();
    mknodat(CWD, tree.join("a-socket"), FileType::Socket, Mode::RUSR, 0).unwrap();
    std::os::unix::fs::symlink("below", tree.join("b-link")).unwrap();
    std::fs::write(tree.join("c-file"), "c").unwrap();
    std::fs::write(tree.join("below/file"), "below").unwrap();
    let tree = tree.to_str().unwrap();
    // The message about the socket can't be printed, which must not end the command.
    let stored =
        cluster.gfs(&["--json", "put", "-r", tree, "/reported"]).unwrap().stderr(full()).output().unwrap();
    let tally = &json_lines(&stored)[0];
    assert_eq!((tally["files"].as_u64(), tally["skipped"].as_u64()), (Some(2), Some(2)), "{tally}");
    assert_eq!(
        printed(&cluster.run_gfs(&["cat", "/reported/c-file", "/reported/below/file"]).unwrap()),
        "cbelow"
    );
    // A name that can't be stored is an error.
    std::fs::write(Path::new(tree).join(std::ffi::OsStr::from_bytes(b"\xff")), "x").unwrap();
    let partly = cluster.run_gfs(&["--json", "put", "-r", tree, "/partly"]).unwrap();
    let tally: serde_json::Value = serde_json::from_slice(&partly.stdout).unwrap();
    assert_eq!((tally["files"].as_u64(), tally["failed"].as_u64()), (Some(2), Some(1)), "{tally}");
    assert_eq!(partly.status.code(), Some(1), "{}", complaint(&partly));
    assert!(complaint(&partly).contains("not UTF-8"), "{}", complaint(&partly));
    assert_eq!(printed(&cluster.run_gfs(&["cat", "/partly/c-file"]).unwrap()), "c");
    // A message that can't be printed does not change the exit code.
    let missing = cluster.gfs(&["ls", "/nothing"]).unwrap().stderr(full()).output().unwrap();
    assert_eq!(missing.status.code(), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn get_writes_to_pipes_and_through_links() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    let local = here.join("local");
    std::fs::write(&local, "hello").unwrap();
    printed(&cluster.run_gfs(&["put", local.to_str().unwrap(), "/linked"]).unwrap());
    let pipe = here.join("pipe");
    make_pipe(&pipe);
    let reading = {
        let pipe = pipe.clone();
        std::thread::spawn(move || std::fs::read_to_string(pipe).unwrap())
    };
    printed(&cluster.run_gfs(&["get", "/linked", pipe.to_str().unwrap()]).unwrap());
    assert_eq!(reading.join().unwrap(), "hello");
    let target = here.join("target");
    let link = here.join("link");
    std::fs::write(&target, "old").unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    assert_eq!(cluster.run_gfs(&["get", "/linked", link.to_str().unwrap()]).unwrap().status.code(), Some(4));
    printed(&cluster.run_gfs(&["get", "-f", "/linked", link.to_str().unwrap()]).unwrap());
    assert!(link.is_symlink());
    assert_eq!(std::fs::read_to_string(&target).unwrap(), "hello");
    let hidden = std::fs::read_dir(here).unwrap();
    assert!(
        hidden.into_iter().all(|entry| !entry.unwrap().file_name().to_string_lossy().contains("gfs-get"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_finds_a_flipped_bit() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let own = own_directory();
    let here = own.path();
    let bytes: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
    let local = here.join("local");
    std::fs::write(&local, &bytes).unwrap();
    printed(&cluster.run_gfs(&["put", local.to_str().unwrap(), "/flipped"]).unwrap());
    let verify = ["chunks", "--verify", "--json", "/flipped"];
    let chunk = json_lines(&cluster.run_gfs(&verify).unwrap()).remove(0);
    assert_eq!((&chunk["verdict"], &chunk["replicas"][2]["length"]), (&"alike".into(), &400_000.into()));
    for replica in chunk["replicas"].as_array().unwrap() {
        let server = format!("s{}", replica["server"]);
        let output = cluster.run_gfs(&["cat", "--replica", &server, "/flipped"]).unwrap();
        assert!(output.status.success() && output.stdout == bytes, "{server}");
    }
    let stranger = cluster.run_gfs(&["cat", "--replica", "s99", "/flipped"]).unwrap();
    assert_eq!(stranger.status.code(), Some(3));
    let victim = cluster.data_of(&cluster.names(Role::Chunkserver)[0]);
    eventually("the damage is reported", TIMEOUT, async || {
        // Damage the replica again in each attempt, because the cluster may have repaired it.
        damage(&victim, bytes.len() as u64, !bytes[DAMAGED_AT])?;
        let output = cluster.run_gfs(&verify)?;
        anyhow::ensure!(output.status.code() == Some(6), "{output:?}");
        Ok(())
    })
    .await
    .unwrap();
    let read = cluster.run_gfs(&["cat", "/flipped"]).unwrap();
    assert!(read.status.success() && read.stdout == bytes, "a read must never return damaged bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_and_master_refuse_bad_paths() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let net = cluster.environment().unwrap().net;
    let channel = gfs_proto::net::channel(net, &cluster.masters()[0], TIMEOUT).unwrap();
    let mut master = pb::master_client::MasterClient::new(channel);
    let long_name = format!("/{}", "x".repeat(256));
    let long_path = "/abcdefgh".repeat(500);
    let deep = "/a".repeat(257);
    for (path, reason) in [
        ("", "must start with '/'"),
        ("relative", "must start with '/'"),
        ("//", "empty"),
        ("/a//b", "empty"),
        ("/a/", "empty"),
        ("/.", "can't be names"),
        ("/a/..", "can't be names"),
        ("/a\0b", "NUL"),
        (long_name.as_str(), "255"),
        (long_path.as_str(), "4096"),
        (deep.as_str(), "256"),
    ] {
        let refused = client.create_dir(path).parents().await.unwrap_err().to_string();
        assert!(refused.contains(reason), "{path:?}: {refused}");
        let request = pb::MkdirRequest { request: None, path: path.to_owned(), parents: true };
        let refused = master.mkdir(request).await.unwrap_err();
        assert!(refused.message().contains(reason) || refused.message().contains("request"), "{refused:?}");
        let request = pb::StatRequest { path: path.to_owned(), freshness: None, id: 0 };
        let refused = master.stat(request).await.unwrap_err();
        assert!(refused.message().contains(reason), "{path:?}: {refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_server_on_one_directory_is_refused() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let masters = cluster.masters().join(",");
    for (name, more) in [("master-1", ["--join", &masters]), ("chunkserver-1", ["--masters", &masters])] {
        let data = cluster.data_of(name);
        let command = if name.starts_with("master") { "master" } else { "chunkserver" };
        let mut arguments = vec![command, "--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0"];
        arguments.extend(more);
        let output = cluster.run_gfs(&arguments).unwrap();
        let message = complaint(&output);
        assert!(!output.status.success(), "{message}");
        assert!(message.contains(data.to_str().unwrap()), "the error must name the directory: {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_and_chunkservers_refuse_each_others_directories() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let master = cluster.data_of(&cluster.names(Role::Master)[0]);
    let text = refusal(chunkserver(&cluster, &master)).await.unwrap();
    assert!(text.contains("it is a master's data directory"), "{text}");
    let data = cluster.data_of(&cluster.names(Role::Chunkserver)[0]);
    let masters = cluster.masters().join(",");
    let arguments =
        ["master", "--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--join", masters.as_str()];
    let server = cluster.gfs(&arguments).unwrap().stderr(Stdio::piped()).spawn().unwrap();
    let text = refusal(server).await.unwrap();
    assert!(text.contains("it belongs to a chunkserver"), "{text}");
}

/// A file that can't be written to, like stderr on a full disk.
fn full() -> std::fs::File {
    std::fs::File::options().write(true).open("/dev/full").unwrap()
}

/// Writes a wrong byte into every chunk file of this length.
fn damage(directory: &Path, length: u64, byte: u8) -> std::io::Result<()> {
    for file in files_below(directory)? {
        if std::fs::metadata(&file).is_ok_and(|metadata| metadata.len() == length) {
            std::fs::OpenOptions::new().write(true).open(file)?.write_all_at(&[byte], DAMAGED_AT as u64)?;
        }
    }
    Ok(())
}

fn files_below(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        match path.is_dir() {
            true => files.extend(files_below(&path)?),
            false => files.push(path),
        }
    }
    Ok(files)
}
