//! `gfs lock` and `gfs locks`: exit codes, signals, and that no command outlives its lock.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use gfs_tests::{Cluster, TIMEOUT};
use rustix::process::{Pid, Signal};
use serde_json::json;
use tokio::time::timeout;

use super::{refusal, start, until_waiting};
use crate::security::authentication::{json_of, operate};
use crate::{complaint, printed, until_printed};

pub(super) const LOCKED: Option<i32> = Some(75);
pub(super) const LOCK_LOST: Option<i32> = Some(76);
/// A script that has a grandchild. All of its processes ignore SIGTERM.
const STUBBORN: &str = "(sleep 300; :) & wait";

/// A running `gfs lock`, whose command is a script.
pub(super) struct ShellHolder {
    /// `None` once the test waits for its end.
    process: Option<Child>,
    pub(super) token: u64,
}

impl ShellHolder {
    /// Returns when the script runs.
    pub(super) fn start(cluster: &Cluster, arguments: &[&str], script: &str) -> Self {
        Self::start_with_traps(cluster, arguments, ":", script)
    }

    fn start_with_traps(cluster: &Cluster, arguments: &[&str], traps: &str, script: &str) -> Self {
        let script = format!("{traps}; echo $GFS_LOCK_TOKEN; {script}");
        let mut process = spawn(cluster, &[arguments, &["--", "sh", "-c", &script]].concat());
        let mut line = String::new();
        BufReader::with_capacity(1, process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let Ok(token) = line.trim().parse() else { panic!("{line}: {:?}", process.wait_with_output()) };
        Self { process: Some(process), token }
    }

    pub(super) fn signal(&self, signal: Signal) {
        rustix::process::kill_process(Pid::from_child(self.process.as_ref().unwrap()), signal).unwrap();
    }

    /// Waits until all processes that share the output have ended.
    pub(super) async fn end(mut self) -> Output {
        output_of(self.process.take().unwrap()).await
    }
}

impl Drop for ShellHolder {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

fn spawn(cluster: &Cluster, arguments: &[&str]) -> Child {
    let mut command = cluster.gfs(&[&["lock"], arguments].concat()).unwrap();
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

async fn output_of(process: Child) -> Output {
    let output = tokio::task::spawn_blocking(|| process.wait_with_output());
    timeout(TIMEOUT, output).await.unwrap().unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_code_is_the_commands_and_the_lock_is_released() {
    let (cluster, fs) = start().await;
    for (command, code, text) in [
        (&["sh", "-c", "exit 0"][..], 0, ""),
        (&["sh", "-c", "exit 3"], 3, ""),
        (&["sh", "-c", "kill -9 $$"], 137, ""),
        (&["/"], 126, "can't run /"),
        (&["no such program"], 127, "sh -c"),
        (&[], 2, "COMMAND"),
    ] {
        let output = cluster.run_gfs(&[&["lock", "/f", "--"], command].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(
            complaint(&output).contains(text) && output.stderr.is_empty() == text.is_empty(),
            "{output:?}"
        );
        assert_eq!(refusal(fs.lock("/f")).await, None);
    }
    assert_eq!(
        operate(&cluster, &["lock", "/f", "--", "printf", "%s|", "--json", "a b", "--"]),
        "--json|a b|--|"
    );
    assert_eq!(cluster.run_gfs(&["lock", "/missing/f", "--", "true"]).unwrap().status.code(), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn held_lock_is_listed_and_keeps_commands_waiting() {
    let (cluster, fs) = start().await;
    assert_eq!(operate(&cluster, &["locks"]), "");
    assert!(!operate(&cluster, &["cluster", "status"]).contains("locks:"));
    fs.create_dir("/jobs").await.unwrap();
    let _beside = fs.lock("/jobs-2").range(5..9).await.unwrap();
    let holder = ShellHolder::start(&cluster, &["/jobs/a", "--shared"], "cat");
    assert_eq!(operate(&cluster, &["lock", "-sn", "/jobs/a", "--", "echo", "ran"]), "ran\n");
    for flag in ["--no-wait", "--wait=0.2"] {
        let output = cluster.run_gfs(&["lock", flag, "/jobs/a", "--", "echo", "ran"]).unwrap();
        assert!(output.status.code() == LOCKED && output.stdout.is_empty(), "{output:?}");
        assert!(complaint(&output).contains("/jobs/a is locked by client "), "{output:?}");
    }
    let waiting = spawn(&cluster, &["/jobs/a", "--", "printenv", "GFS_LOCK_TOKEN"]);
    let table =
        until_printed(&cluster, "locks /jobs", &["held", "shared", "waiting", "exclusive", "/jobs/a"]).await;
    assert!(!table.contains("/jobs-2"), "{table}");
    let listed = json_of(&cluster, &["locks", "/jobs-2"]);
    assert_eq!(
        json!([listed["kind"], listed["mode"], listed["start"], listed["end"]]),
        json!(["fcntl", "exclusive", 5, 9])
    );
    assert_eq!(json_of(&cluster, &["locks", "/jobs/a"])["token"], holder.token);
    until_printed(&cluster, "cluster status", &["locks: 2 holders, 1 wait "]).await;

    // The end of its input ends `cat`.
    let token = holder.token;
    printed(&holder.end().await);
    assert!(printed(&output_of(waiting).await).trim().parse::<u64>().unwrap() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn signals_end_a_wait_and_reach_the_command() {
    let (cluster, fs) = start().await;
    let traps = "trap 'echo reload' USR1; trap 'echo cleanup; exit 9' TERM";
    let mut holder =
        ShellHolder::start_with_traps(&cluster, &["/f"], traps, "for _ in $(seq 3000); do sleep 0.1; done");
    let waiting = spawn(&cluster, &["/f", "--", "echo", "ran"]);
    until_waiting(&fs, 1).await;
    rustix::process::kill_process(Pid::from_child(&waiting), Signal::TERM).unwrap();
    let output = output_of(waiting).await;
    assert!(output.status.code() == Some(130) && output.stdout.is_empty(), "{output:?}");

    holder.signal(Signal::USR1);
    let mut line = String::new();
    BufReader::new(holder.process.as_mut().unwrap().stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    holder.signal(Signal::TERM);
    let output = holder.end().await;
    assert_eq!((&*line, output.status.code(), &output.stdout[..]), ("reload\n", Some(9), &b"cleanup\n"[..]));

    // As under `nohup`.
    let gfs = cluster.gfs(&[]).unwrap();
    let mut shell = Command::new("sh");
    shell.envs(gfs.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.args(["-c", "trap '' HUP; exec \"$0\" lock /f -- sh -c 'kill -HUP $$ $PPID; echo alive'"]);
    assert_eq!(printed(&shell.arg(gfs.get_program()).output().unwrap()), "alive\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_outlasts_an_outage() {
    let (mut cluster, fs) = start().await;
    let held = fs.lock("/f").await.unwrap();
    let waiting = spawn(&cluster, &["--timeout=5s", "/f", "--", "echo", "ran"]);
    let has_had_an_answer = async || {
        anyhow::ensure!(fs.locks(None).await?.locks.iter().any(|lock| lock.is_waiting && lock.age_ms > 3000));
        Ok(())
    };
    gfs_tests::eventually("the command waits", TIMEOUT, has_had_an_answer).await.unwrap();
    cluster.kill("master-1").unwrap();
    // The outage must last longer than the command's timeout.
    tokio::time::sleep(Duration::from_secs(7)).await;
    cluster.restart("master-1").unwrap();
    held.release().await.unwrap();
    assert_eq!(printed(&output_of(waiting).await), "ran\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn ended_holder_stops_its_command_with_all_children() {
    let (cluster, _fs) = start().await;
    let cases = [
        ("trap 'echo cleanup; exit' TERM", "for _ in $(seq 300); do sleep 1; done", "cleanup\n"),
        ("trap '' TERM", STUBBORN, ""),
    ];
    for (traps, script, last_words) in cases {
        let holder = ShellHolder::start_with_traps(&cluster, &["/f"], traps, script);
        let session = format!("k{}", json_of(&cluster, &["locks"])["session"]);
        assert!(operate(&cluster, &["locks", "--end", &session]).starts_with(&format!("evicted {session}")));
        let output = holder.end().await;
        assert!(output.status.code() == LOCK_LOST && output.stdout == last_words.as_bytes(), "{output:?}");
        assert!(complaint(&output).contains("the lock on /f was lost"), "{output:?}");
    }
    assert_eq!(cluster.run_gfs(&["locks", "--end", "k0"]).unwrap().status.code(), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn children_of_a_shell_that_a_signal_ends_do_not_outlive_the_lock() {
    let (cluster, _fs) = start().await;
    let holder = ShellHolder::start_with_traps(&cluster, &["/f"], "sleep 300 & :", "wait");
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().await.status.code(), Some(143));
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_holder_takes_its_command_along() {
    let (cluster, fs) = start().await;
    let holder = ShellHolder::start_with_traps(&cluster, &["/f"], "trap '' TERM", STUBBORN);
    let token = holder.token;
    // Like the command of a lock with the same token in another cluster.
    let mut bystander =
        Command::new("sleep").arg("60").env("GFS_LOCK_TOKEN", token.to_string()).spawn().unwrap();
    holder.signal(Signal::KILL);
    holder.end().await;
    let ended = bystander.try_wait().unwrap();
    bystander.kill().and_then(|()| bystander.wait()).unwrap();
    assert_eq!(ended, None, "another lock's command was ended too");
    // A client on the holder's machine need not wait for 33 s of silence.
    assert!(fs.lock("/f").wait(Duration::from_secs(25)).await.unwrap().token() > token);
}
