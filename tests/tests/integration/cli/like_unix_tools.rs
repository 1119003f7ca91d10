//! Commands behave like `cp`, `rsync`, `rm` and `hdfs dfs`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use gfs_tests::{Cluster, Role, Shape, TIMEOUT, Tree, gfs_binary};
use rustix::process::{Pid, Signal, kill_process};

use crate::{complaint, json_lines, printed};

/// Number of files in a tree whose transfer takes long enough to be interrupted.
const MANY: usize = 100;

/// Makes a directory with `count` small files.
fn make_files(directory: &Path, count: usize) {
    fs::create_dir_all(directory).unwrap();
    for number in 0..count {
        fs::write(directory.join(format!("{number:03}")), format!("content {number}")).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_behave_like_their_local_counterparts() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    one_failure_does_not_stop_the_others(&cluster);
    paths_and_names_can_be_odd(&cluster);
    replaced_file_keeps_its_mode(&cluster);
    cat_omits_unused_space_between_records(&cluster);
    interrupted_put_continues(&cluster).await;
    interrupted_get_continues(&cluster).await;
    masters_are_found_or_the_mistake_is_named(&cluster);
    lost_servers_cost_one_timeout(&mut cluster).await;
}

fn run(cluster: &Cluster, arguments: &[&str]) -> Output {
    cluster.run_gfs(arguments).unwrap()
}

fn one_failure_does_not_stop_the_others(cluster: &Cluster) {
    let run = |arguments: &[&str]| run(cluster, arguments);
    let local = cluster.directory().join("local");
    make_files(&local, 2);
    let zero = local.join("000");
    let one = local.join("001");
    let zero = zero.to_str().unwrap();
    let one = one.to_str().unwrap();
    let fails = |arguments: &[&str], code: i32| {
        let output = run(arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", complaint(&output));
        assert!(complaint(&output).contains("gfs: 1 of "), "{arguments:?}: {}", complaint(&output));
        String::from_utf8(output.stdout).unwrap()
    };
    printed(&run(&["mkdir", "/taken"]));
    fails(&["mkdir", "/a", "/taken", "/b"], 4);
    fails(&["put", zero, "/no/such/file", one, "/a"], 3);
    assert_eq!(fails(&["cat", "/a/000", "/a/missing", "/a/001"], 3), "content 0content 1");
    assert!(fails(&["stat", "/a/000", "/a/missing", "/a/001"], 3).contains("/a/001: file"));
    assert_eq!(fails(&["ls", "/a/000", "/missing", "/a"], 3), "/a/000\n/a:\n000\n001\n");
    let copy = cluster.directory().join("fetched");
    fs::create_dir(&copy).unwrap();
    fails(&["get", "/a/000", "/a/missing", "/a/001", copy.to_str().unwrap()], 3);
    assert_eq!(fs::read_to_string(copy.join("001")).unwrap(), "content 1");
    fails(&["mv", "/a/000", "/a/missing", "/a/001", "/b"], 3);
    fails(&["rm", "/b/000", "/a/missing", "/b/001"], 3);
    assert_eq!(printed(&run(&["ls", "-R", "/"])), "/a/\n/b/\n/taken/\n");
}

fn paths_and_names_can_be_odd(cluster: &Cluster) {
    let run = |arguments: &[&str]| run(cluster, arguments);
    let odd = cluster.directory().join(OsStr::from_bytes(b"odd,\xff name"));
    fs::write(&odd, "odd").unwrap();
    let stored = cluster.gfs(&["put"]).unwrap().arg(&odd).arg("//a//odd").output().unwrap();
    printed(&stored);
    assert_eq!(printed(&run(&["ls", "//a///"])), "odd\n");
    let appended = cluster.gfs(&["append", "/a/odd"]).unwrap().arg(&odd).output().unwrap();
    assert_eq!(printed(&appended), "3\n");
    printed(&cluster.gfs(&["get", "-f", "/a//odd"]).unwrap().arg(&odd).output().unwrap());
    assert_eq!(fs::read_to_string(&odd).unwrap(), "oddodd");
}

fn replaced_file_keeps_its_mode(cluster: &Cluster) {
    let local = cluster.directory().join("script");
    fs::write(&local, "old").unwrap();
    fs::set_permissions(&local, fs::Permissions::from_mode(0o750)).unwrap();
    printed(&run(cluster, &["get", "-f", "/a/odd", local.to_str().unwrap()]));
    assert_eq!(fs::read_to_string(&local).unwrap(), "oddodd");
    assert_eq!(fs::metadata(&local).unwrap().permissions().mode() & 0o7777, 0o750);
}

fn cat_omits_unused_space_between_records(cluster: &Cluster) {
    let record = cluster.directory().join("record");
    let line = format!("{}\n", "x".repeat(249_999));
    fs::write(&record, &line).unwrap();
    for _ in 0..6 {
        printed(&run(cluster, &["append", "/log", record.to_str().unwrap()]));
    }
    assert!(
        printed(&run(cluster, &["cat", "/log"])) == line.repeat(6),
        "`gfs cat` did not print exactly the records"
    );
    // `get` copies the file with the unused space in its chunks, so that the offsets of the records stay
    // valid.
    let exact = run(cluster, &["get", "/log", "-"]).stdout;
    assert!(exact.len() > 6 * line.len() && exact.ends_with(line.as_bytes()), "{} bytes", exact.len());
}

/// Starts a transfer, and sends it SIGINT once it has begun.
async fn interrupt(cluster: &Cluster, arguments: &[&str], has_begun: impl AsyncFn() -> bool) {
    let mut command = cluster.gfs(arguments).unwrap();
    let transfer =
        command.args(["--jobs", "1"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let signal = |signal| kill_process(Pid::from_child(&transfer), signal).unwrap();
    let started = Instant::now();
    // The transfer is paused during each check, so that it can't finish while a check is slow.
    loop {
        signal(Signal::STOP);
        if has_begun().await || started.elapsed() > TIMEOUT {
            break;
        }
        signal(Signal::CONT);
        std::thread::sleep(Duration::from_millis(2));
    }
    signal(Signal::INT);
    signal(Signal::CONT);
    let output = transfer.wait_with_output().unwrap();
    assert!(has_begun().await && output.status.code() == Some(130), "{output:?}");
}

async fn interrupted_put_continues(cluster: &Cluster) {
    let source = cluster.directory().join("photos");
    make_files(&source, MANY);
    let arguments = ["--json", "put", "-r", source.to_str().unwrap(), "/photos"];
    let client = cluster.connect().await.unwrap();
    interrupt(cluster, &arguments, async || client.exists("/photos/001").await.unwrap()).await;
    // One file has changed since the first run.
    fs::write(source.join("000"), "changed 0").unwrap();
    let tally = json_lines(&run(cluster, &arguments)).remove(0);
    let count = |name: &str| tally[name].as_u64().unwrap();
    assert!(count("unchanged") > 0 && count("files") + count("unchanged") == MANY as u64, "{tally}");
    let copy = cluster.directory().join("photos-copy");
    printed(&run(cluster, &["get", "-r", "/photos", copy.to_str().unwrap()]));
    assert_eq!(Tree::read(&source).unwrap().differences(&Tree::read(&copy).unwrap()), Vec::<String>::new());
    // Once the directory is complete, the next `put` stores the source as a subdirectory, and tells the user.
    // With `/.` it stores only the content of the source.
    let nested = run(cluster, &["put", "-r", source.to_str().unwrap(), "/photos"]);
    assert!(complaint(&nested).contains("as /photos/photos"), "{}", complaint(&nested));
    printed(&run(cluster, &["rm", "-r", "/photos/photos"]));
    printed(&run(cluster, &["put", "-rf", &format!("{}/.", source.display()), "/photos"]));
    assert_eq!(printed(&run(cluster, &["ls", "/photos"])).lines().count(), MANY);
}

async fn interrupted_get_continues(cluster: &Cluster) {
    let copy = cluster.directory().join("interrupted");
    let arguments = ["--json", "get", "-r", "/photos", copy.to_str().unwrap()];
    interrupt(cluster, &arguments, async || copy.join("001").exists()).await;
    let tally = json_lines(&run(cluster, &arguments)).remove(0);
    assert!(tally["unchanged"].as_u64().unwrap() > 0, "{tally}");
    assert_eq!(fs::read_dir(&copy).unwrap().count(), MANY, "the copy has other entries than the files");
    printed(&run(cluster, &["get", "-rf", "/photos/.", copy.to_str().unwrap()]));
    assert_eq!(fs::read_dir(&copy).unwrap().count(), MANY);
}

fn masters_are_found_or_the_mistake_is_named(cluster: &Cluster) {
    let master = cluster.masters().remove(0);
    let ls = |masters: &str, config: &OsStr| {
        let mut command = Command::new(gfs_binary().unwrap());
        command.args(["ls", "/", "--timeout", "5s"]).env("GFS_MASTERS", masters).env("GFS_CONFIG", config);
        command.env("GFS_TOKEN_FILE", cluster.token_file().unwrap_or_default()).output().unwrap()
    };
    printed(&ls(&format!("{master}, {master}"), OsStr::new("")));
    let config = cluster.directory().join("gfs.toml");
    let text = format!("\u{feff}masters = ['{master}']\r\n");
    fs::write(&config, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    printed(&ls("", config.as_os_str()));
    let chunkserver = cluster.address_of(&cluster.names(Role::Chunkserver)[0]).unwrap();
    // On a secured cluster, the client rejects the chunkserver's certificate. So it exits with 5 (unavailable), not 2 (usage).
    let wrong_server_code = if cluster.token_file().is_some() { 5 } else { 2 };
    for (masters, code, part) in
        [(format!("http://{master}"), 2, "without http://"), (chunkserver, wrong_server_code, "not a master")]
    {
        let refused = ls(&masters, OsStr::new(""));
        assert_eq!(refused.status.code(), Some(code), "{}", complaint(&refused));
        assert!(complaint(&refused).contains(part), "{}", complaint(&refused));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_lost_servers_cost_one_timeout() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    interrupted_put_continues(&cluster).await;
    let took = lost_servers_cost_one_timeout(&mut cluster).await;
    assert!(took < Duration::from_secs(15), "{took:?}");
}

/// Returns the longest time that a command with a timeout of 4 s took.
async fn lost_servers_cost_one_timeout(cluster: &mut Cluster) -> Duration {
    let mut longest = Duration::ZERO;
    for name in cluster.names(Role::Chunkserver) {
        cluster.kill(&name).unwrap();
    }
    let none_alive =
        |status: &gfs_client::ClusterStatusReply| status.servers.iter().all(|server| !server.alive);
    cluster.wait_for_status("all chunkservers count as dead", TIMEOUT, none_alive).await.unwrap();
    let source = cluster.directory().join("photos");
    for arguments in [
        &["put", "-r", "--jobs", "4", source.to_str().unwrap(), "/later"][..],
        &["cat", "/photos/001", "/photos/002", "/photos/003", "/photos/004", "/photos/005"],
    ] {
        let began = Instant::now();
        let output = cluster.gfs(arguments).unwrap().args(["--timeout", "4s"]).output().unwrap();
        longest = longest.max(began.elapsed());
        assert_eq!(output.status.code(), Some(5), "{arguments:?}: {}", complaint(&output));
        assert!(
            complaint(&output).contains("the remaining ones were not tried"),
            "{arguments:?}: {output:?}"
        );
    }
    // `ls -l` works without chunkservers, because the masters know the lengths of files.
    let text = printed(&run(cluster, &["ls", "-l", "/photos/001"]));
    assert!(text.starts_with("-rw-r--r-- 1 - - 9 ") && text.ends_with(" /photos/001\n"), "{text}");
    let appended = run(cluster, &["append", "/new", "/proc/version", "--timeout", "5s"]);
    assert!(complaint(&appended).contains("/new was created"), "{}", complaint(&appended));
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn hangup_signal_stops_a_server_cleanly() {
    let mut cluster = Cluster::prepare(Shape { chunkservers: 1, ..Shape::default() }).unwrap();
    cluster.restore_hangup_signal();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    for name in ["chunkserver-1", "master-1"] {
        cluster.excuse(name).unwrap();
        let id = i32::try_from(cluster.process_id(name).unwrap()).unwrap();
        kill_process(Pid::from_raw(id).unwrap(), Signal::HUP).unwrap();
        let (code, log) = cluster.wait_for_end(name).await.unwrap();
        assert_eq!(code, Some(0), "{name}: {log}");
        let last = log.lines().last().unwrap_or_default().to_owned();
        assert!(last.contains("stopped"), "{name}: {last}");
    }
}
