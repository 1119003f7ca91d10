//! Programs that are killed while they wait for a mount.

use std::fs;
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use gfs_tests::{Cluster, Mounted, Need, Role, Shape, TIMEOUT, require};
use rustix::process::{Pid, Signal, kill_process};

fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Starts a line of the shell, and returns when it has waited for the mount for a while without waking up.
fn start_waiting(directory: &Path, line: &str) -> Child {
    let child = Command::new("sh").args(["-c", line]).env("D", directory).spawn().unwrap();
    let status = || fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let (mut last, mut since) = (status(), Instant::now());
    wait_until(&format!("`{line}` does not wait"), || {
        let now = status();
        if now != last || !(now.contains("State:\tS") || now.contains("State:\tD")) {
            (last, since) = (now, Instant::now());
        }
        since.elapsed() > Duration::from_millis(300)
    });
    child
}

fn kill(mut child: Child, signal: Signal, line: &str, within: Duration) {
    let began = Instant::now();
    kill_process(Pid::from_child(&child), signal).unwrap();
    wait_until(&format!("`{line}` can't be killed"), || child.try_wait().unwrap().is_some());
    assert_eq!(child.wait().unwrap().signal(), Some(signal.as_raw()), "{line}");
    assert!(began.elapsed() < within, "`{line}` ended after {:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_a_long_truncate_stops_it() {
    require!(Need::Fuse);
    kill_a_long_truncate(TIMEOUT).await;
}

async fn kill_a_long_truncate(within: Duration) {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let mounted = Mounted::new(&cluster, "mount", &[]).unwrap();
    let file = mounted.point().join("file");
    fs::write(&file, "text").unwrap();
    let line = "exec truncate -s 900G $D/file";
    kill(start_waiting(mounted.point(), line), Signal::KILL, line, within);
    assert!(fs::metadata(&file).unwrap().len() < 900 << 30);
    fs::File::options().write(true).open(&file).unwrap().set_len(2).unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "te");
    mounted.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_can_be_killed_during_an_outage() {
    require!(Need::Fuse);
    kill_during_an_outage(TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a timing claim; make test-timing runs it"]
async fn timing_killed_programs_end_soon() {
    require!(Need::Fuse);
    kill_a_long_truncate(Duration::from_secs(10)).await;
    kill_during_an_outage(Duration::from_secs(10)).await;
}

async fn kill_during_an_outage(within: Duration) {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    // Far longer than the test: only the signal can end a call.
    let mounted = Mounted::new(&cluster, "mount", &["--timeout", "10m"]).unwrap();
    let point = mounted.point();
    fs::write(point.join("old"), "old").unwrap();
    // This program waits for the mount only after the signal, when it closes its output.
    let line = "exec >$D/log; sync $D/log; echo opened >&2; read go; echo unsaved; exec sleep 100";
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).env("D", point).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut closing = shell.spawn().unwrap();
    closing.stderr.as_mut().unwrap().read_exact(&mut [0; 7]).unwrap();

    let servers = [cluster.names(Role::Master), cluster.names(Role::Chunkserver)].concat();
    servers.iter().for_each(|name| cluster.pause(name).unwrap());
    drop(closing.stdin.take());
    let name = format!("/proc/{}/comm", closing.id());
    wait_until("the line is not written", || fs::read_to_string(&name).unwrap() == "sleep\n");
    kill(closing, Signal::TERM, line, within);
    for line in ["exec cat $D/old", "exec ls $D", "exec stat $D/missing", "exec mkdir $D/new"] {
        kill(start_waiting(point, line), Signal::TERM, line, within);
    }

    servers.iter().for_each(|name| cluster.resume(name).unwrap());
    assert_eq!(fs::read_to_string(point.join("log")).unwrap(), "unsaved\n");
    mounted.stop().unwrap();
}
