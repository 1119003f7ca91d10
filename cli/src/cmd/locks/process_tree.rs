//! Ends a process with its descendants, which `/proc` shows. They have no process group of their own.

use std::collections::HashSet;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::time::{Instant, sleep};

/// The time between SIGTERM and SIGKILL. A holder hears of its end within a second, and its lock passes on after 3.3 s.
const GRACE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);
/// Limits the search for children of processes that we may not stop.
const STOP_ROUNDS_MAX: usize = 20;

/// The time of the start tells a process from a later one with its id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Process {
    id: Pid,
    started: u64,
}

#[derive(PartialEq, Eq, Debug)]
struct Listed {
    process: Process,
    parent: Option<Pid>,
}

/// Some processes. Their descendants belong to the tree, too.
#[derive(Default)]
pub(super) struct ProcessTree(HashSet<Process>);

impl ProcessTree {
    /// Adds a process and its present descendants, which then stay known when their parents end.
    pub(super) fn add(&mut self, root: Pid) {
        self.0.extend(
            running_processes().iter().map(|listed| listed.process).filter(|process| process.id == root),
        );
        self.0 = with_descendants(&self.0);
    }

    /// Adds the processes that have this `NAME=VALUE` in their environment, and are not older than this process.
    pub(super) fn add_younger_with_variable(&mut self, variable: &str) {
        let all: Vec<Process> = running_processes().iter().map(|listed| listed.process).collect();
        let Some(own) = all.iter().find(|process| process.id == rustix::process::getpid()) else { return };
        let has_variable = |process: &Process| {
            let environment = std::fs::read(format!("/proc/{}/environ", process.id.as_raw_nonzero()));
            environment.is_ok_and(|all| all.split(|byte| *byte == 0).any(|one| one == variable.as_bytes()))
        };
        self.0.extend(all.iter().filter(|process| process.started >= own.started && has_variable(process)));
    }

    /// Sends SIGTERM to all, and SIGKILL to those that are left after [`GRACE`].
    pub(super) async fn end(self) {
        if !self.0.is_empty() {
            end_all(with_descendants(&self.0)).await;
        }
    }
}

async fn end_all(mut tree: HashSet<Process>) {
    send(&tree, Signal::TERM);
    let deadline = Instant::now() + GRACE;
    while !tree.is_empty() && Instant::now() < deadline {
        sleep(POLL).await;
        tree = with_descendants(&tree);
    }
    // Stop them first: the child of a killed process could no longer be found.
    for _ in 0..STOP_ROUNDS_MAX {
        send(&tree, Signal::STOP);
        let stopped = std::mem::take(&mut tree);
        tree = with_descendants(&stopped);
        if tree.is_subset(&stopped) {
            break;
        }
    }
    send(&tree, Signal::KILL);
}

fn send(processes: &HashSet<Process>, signal: Signal) {
    for process in processes {
        if rustix::process::kill_process(process.id, signal) == Err(rustix::io::Errno::PERM)
            && signal == Signal::KILL
        {
            tracing::warn!(
                process = process.id.as_raw_nonzero().get(),
                "can't kill a process of another user"
            );
        }
    }
}

/// Those of `known` that still run, and their descendants.
fn with_descendants(known: &HashSet<Process>) -> HashSet<Process> {
    let all = running_processes();
    let mut unvisited: Vec<Process> =
        all.iter().map(|listed| listed.process).filter(|process| known.contains(process)).collect();
    let mut tree = HashSet::new();
    while let Some(process) = unvisited.pop() {
        if tree.insert(process) {
            let children = all.iter().filter(|listed| listed.parent == Some(process.id));
            unvisited.extend(children.map(|listed| listed.process));
        }
    }
    tree
}

fn running_processes() -> Vec<Listed> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let of_processes = entries.filter(|entry| entry.file_name().to_string_lossy().parse::<u32>().is_ok());
    let lines = of_processes.filter_map(|entry| std::fs::read(entry.path().join("stat")).ok());
    lines.filter_map(|line| parse_stat(&String::from_utf8_lossy(&line))).collect()
}

/// Reads `/proc/ID/stat`. `None` for a process that has ended.
fn parse_stat(line: &str) -> Option<Listed> {
    let parse_id = |text: &str| Pid::from_raw(text.parse().ok().filter(|id| *id >= 0)?);
    // The program's name stands in parentheses, and may contain anything.
    let fields: Vec<&str> = line.rsplit_once(") ")?.1.split(' ').collect();
    let [state, parent, threads, started] = [0, 1, 17, 19].map(|index| fields.get(index).copied());
    let process = Process { id: parse_id(line.split(' ').next()?)?, started: started?.parse().ok()? };
    let has_ended = state? == "Z" && threads? == "1";
    (!has_ended).then_some(Listed { process, parent: parse_id(parent?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_program_is_not_taken_for_fields() {
        let line =
            |state: &str| format!("12 (a) Z 9 (b) {state} 7 12 12 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 555 0 0");
        let process = Process { id: Pid::from_raw(12).unwrap(), started: 555 };
        assert_eq!(parse_stat(&line("S")), Some(Listed { process, parent: Pid::from_raw(7) }));
        assert_eq!(parse_stat(&line("Z")), None);
    }
}
