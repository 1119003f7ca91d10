//! The command line: its text and JSON output, and its exit codes.

use std::io::BufRead;
use std::process::{Command, Output, Stdio};

use anyhow::Context;
use gfs_tests::{Cluster, Need, Shape, TIMEOUT, eventually, gfs_binary, require};
use serde_json::Value;

use crate::{complaint, json_lines, printed};

#[tokio::test(flavor = "multi_thread")]
async fn every_command_works() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let local = cluster.directory().join("local");
    std::fs::write(&local, "hello").unwrap();
    let local = local.to_str().unwrap();
    let run = |arguments: &[&str]| printed(&cluster.run_gfs(arguments).unwrap());
    assert_eq!(run(&["mkdir", "-p", "/a/b"]), "");
    assert_eq!(run(&["mkdir", "-p", "/a/b"]), "");
    run(&["put", local, "/a/b"]);
    assert_eq!(run(&["ls", "/a/b"]), "local\n");
    assert_eq!(run(&["ls", "-R", "/"]), "/a/\n/a/b/\n/a/b/local\n");
    assert_eq!(run(&["cat", "/a/b/local"]), "hello");
    assert_eq!(cluster.run_gfs(&["put", local, "/a/b"]).unwrap().status.code(), Some(4));
    run(&["put", "--force", local, "/a/b"]);
    assert_eq!(run(&["append", "/a/b/local", local]), "5\n");
    assert_eq!(run(&["cat", "/a/b/local"]), "hellohello");
    run(&["mv", "/a/b/local", "/a"]);
    run(&["mv", "/a/local", "/a/moved"]);
    // A target with a slash at the end must be a directory.
    run(&["put", local, "/a/other"]);
    for target in ["/a/other/", "/a/nothing/"] {
        let refused = cluster.run_gfs(&["mv", "-f", "/a/moved", target]).unwrap();
        assert_eq!(refused.status.code(), Some(2), "{target}: {}", complaint(&refused));
    }
    assert_eq!(run(&["cat", "/a/other"]), "hello");
    run(&["rm", "/a/other"]);
    run(&["mv", "/a/b", "/a/c/"]);
    run(&["mv", "/a/c/", "/a/b/"]);
    assert_eq!(run(&["ls", "/a"]), "b/\nmoved\n");
    let long = run(&["ls", "-l", "/a/moved"]);
    assert!(long.starts_with("-rw-r--r-- 1 - - 10 20") && long.ends_with(" /a/moved\n"), "{long}");
    assert!(run(&["stat", "/a/moved"]).contains("10 bytes"));
    assert!(run(&["chunks", "/a/moved"]).starts_with("#0 c"));
    assert!(run(&["df"]).contains("3 of 3 alive"));
    assert!(run(&["cluster", "status"]).contains("chunkservers: 3 of 3 alive"));
    assert_ne!(cluster.run_gfs(&["rm", "/a"]).unwrap().status.code(), Some(0));
    run(&["rm", "-r", "/a"]);
    assert_eq!(run(&["ls"]), "");
    run(&["rm", "-f", "/a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_can_print_json() {
    let cluster = Cluster::start_in_memory(Shape::default()).await.unwrap();
    let local = cluster.directory().join("local");
    std::fs::write(&local, "hello").unwrap();
    let local = local.to_str().unwrap();
    let copy = cluster.directory().join("copy");
    let run =
        |arguments: &[&str]| -> Output { cluster.gfs(arguments).unwrap().arg("--json").output().unwrap() };
    let first = |arguments: &[&str]| -> Value { json_lines(&run(arguments)).remove(0) };
    assert_eq!(first(&["mkdir", "/a"])["path"], "/a");
    assert_eq!(first(&["put", local, "/a/f"])["bytes"], 5);
    assert_eq!(first(&["append", "/a/f", local])["offset"], 5);
    let entry = first(&["stat", "/a/f"]);
    assert_eq!((&entry["kind"], &entry["bytes"], &entry["chunks"]), (&"file".into(), &10.into(), &1.into()));
    assert_eq!(first(&["ls", "-l", "/a"])["path"], "/a/f");
    let chunk = first(&["chunks", "/a/f"]);
    assert_eq!(chunk["replicas"].as_array().unwrap().len(), 3);
    assert_eq!(first(&["get", "/a/f", copy.to_str().unwrap()])["files"], 1);
    assert_eq!(first(&["mv", "/a/f", "/a/g"])["target"], "/a/g");
    assert_eq!(first(&["rm", "/a/g"])["removed"], true);
    assert_eq!(json_lines(&run(&["df"])).len(), 3);
    let status = first(&["cluster", "status"]);
    assert_eq!(status["leader"].as_str(), cluster.address_of("master-1").as_deref());
    assert_eq!(
        (&status["chunkservers"][0]["alive"], &status["masters"][0]["leader"]),
        (&true.into(), &true.into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_in_names_are_escaped() {
    let cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let path = "/a\nforged\u{1b}[2J";
    let shown = r"a\nforged\u{1b}[2J";
    client.create(path).replication(1).await.unwrap();
    let run = |arguments: &[&str]| cluster.run_gfs(arguments).unwrap();
    assert_eq!(printed(&run(&["ls"])), format!("{shown}\n"));
    assert_eq!(json_lines(&run(&["--json", "ls"]))[0]["path"], path);
    let stat = printed(&run(&["stat", path]));
    assert!(stat.starts_with(&format!("/{shown}: file\n")), "{stat}");
    let missing = complaint(&run(&["stat", &format!("{path}-not")]));
    assert!(
        !missing.contains('\u{1b}') && missing.lines().all(|line| !line.starts_with("forged")),
        "{missing}"
    );
    client.remove(path).await.unwrap();
    let trash = printed(&run(&["trash", "list"]));
    assert!(trash.ends_with(&format!("  /{shown}\n")) && trash.lines().count() == 1, "{trash}");
}

#[test]
fn help_has_exit_codes_and_examples() {
    let help = Command::new(gfs_binary().unwrap()).arg("--help").output().unwrap();
    let text = printed(&help);
    for part in ["Exit codes:", "  6  corruption", "Examples:", "GFS_MASTERS"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn bare_gfs_lists_groups_that_fit_the_terminal() {
    let mut gfs = Command::new(gfs_binary().unwrap());
    let bare = gfs.env_clear().env("COLUMNS", "60").output().unwrap();
    let text = String::from_utf8(bare.stderr).unwrap();
    assert_eq!(bare.status.code(), Some(2), "{text}");
    for heading in ["Files", "Cluster", "Access", "Servers"] {
        assert!(text.contains(&format!("\n\n{heading}:\n")), "{text}");
    }
    assert!(text.lines().take_while(|line| *line != "Options:").all(|line| line.len() <= 60), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_survives_a_closed_log_pipe() {
    let mut cluster = Cluster::start(Shape { chunkservers: 1, ..Shape::default() }).await.unwrap();
    let before = cluster.address_of("chunkserver-1").unwrap();
    cluster.kill("chunkserver-1").unwrap();
    let data = cluster.data_of("chunkserver-1");
    let masters = cluster.masters().join(",");
    let arguments =
        ["chunkserver", "--data", data.to_str().unwrap(), "--listen", "127.0.0.1:0", "--masters", &masters];
    let mut command = cluster.gfs(&arguments).unwrap();
    let mut server = command.env("RUST_LOG", "trace").stderr(Stdio::piped()).spawn().unwrap();
    drop(server.stderr.take());
    cluster
        .wait_for_status("the new server is part of the cluster", TIMEOUT, |status| {
            // The killed server counts as alive for a while. The new server has another address.
            status.servers.iter().any(|server| server.alive && server.address != before)
        })
        .await
        .unwrap();
    let pid = rustix::process::Pid::from_child(&server);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    let ended = eventually("the server stops", TIMEOUT, async || server.try_wait()?.context("still running"));
    assert!(ended.await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn server_stops_cleanly_when_its_terminal_closes() {
    let directory = tempfile::tempdir().unwrap();
    // Under `nohup` the server would ignore the signal.
    let mut command = Command::new("env");
    command.arg("--default-signal=HUP").arg(gfs_binary().unwrap());
    command.env("GFS_PARENT_PID", std::process::id().to_string());
    command.args(["master", "--bootstrap", "--listen", "127.0.0.1:0", "--data"]).arg(directory.path());
    let mut server = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut log = std::io::BufReader::new(server.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(log.any(|line| line.contains("master started")));
    let pid = rustix::process::Pid::from_child(&server);
    rustix::process::kill_process(pid, rustix::process::Signal::HUP).unwrap();
    assert!(log.any(|line| line.contains("stopped")));
    assert!(server.wait().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn long_commands_show_progress_only_on_a_terminal() {
    require!(Need::Program("script"));
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let on_terminal = |arguments: &str| {
        let gfs = cluster.gfs(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
        let words = [gfs.get_program()].into_iter().chain(gfs.get_args());
        let line: Vec<_> = words.map(|word| format!("'{}'", word.display())).collect();
        let mut script = Command::new("script");
        script.envs(gfs.get_envs().filter_map(|(name, value)| Some((name, value?))));
        script.env("TERM", "xterm").env_remove("NO_COLOR").args(["-qec", &line.join(" "), "/dev/null"]);
        printed(&script.output().unwrap())
    };
    for arguments in ["mkdir -p /a/b", "chmod -R 700 /a", "rm -r /a"] {
        let output = cluster.run_gfs(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(output.status.success() && !complaint(&output).contains("entries done"), "{output:?}");
    }
    for (arguments, text) in [
        ("undelete /a", "paths done"),
        ("chmod -R 750 /a", "entries done"),
        ("set -R /a replication=2", "deleted files done"),
        ("snapshot /a /s", "chunks copied"),
        ("truncate -s 0 /f", "changing the length"),
        ("ok-to-stop s1", "checking the chunks"),
        ("cluster compare", "rows compared"),
    ] {
        let shown = on_terminal(arguments);
        assert!(shown.contains(text), "{arguments}: {shown}");
    }
    assert!(!on_terminal("chmod -R 755 /a --json").contains("entries done"));
}
