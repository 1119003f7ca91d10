//! Starts, watches and stops the servers of `gfs dev` and `gfs single`. They are child processes, and end with
//! their parent even if it is killed.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, WaitOptions, kill_process};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::process::exit_with_parent;

const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// A server that dies this often, each time soon after its start, has a fault that no restart fixes.
pub(super) const DEATHS_MAX: u32 = 4;
pub(super) const SOON: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RestartPolicy {
    Never,
    Always,
    /// Like `Always`, but with this longer pause for a server that has died [`DEATHS_MAX`] times in a row.
    SlowlyIfFailing(Duration),
}

pub(super) struct Child {
    /// `None` while the server waits for its restart.
    pub(super) pid: Option<Pid>,
    /// When it has started, or will start again.
    pub(super) start: Instant,
    pub(super) early_deaths: u32,
}

pub(super) enum Event<K> {
    Died(K, ExitStatus),
    /// The owner must start this server now. Its command line may differ from start to start.
    RestartDue(K),
}

/// The servers, each named by a `K`. Use it only on the main thread: the kernel kills children with the thread that
/// started them. It reaps every child of this process, also the orphans that process 1 inherits.
pub(super) struct Supervisor<K> {
    policy: RestartPolicy,
    children: BTreeMap<K, Child>,
    child_ended: unix::Signal,
}

/// This program, as a server that ends with this process and does not inherit its masters.
pub(super) fn server_command() -> Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("can't find the path of this program")?);
    command.env(exit_with_parent::VARIABLE, std::process::id().to_string()).env_remove("GFS_MASTERS");
    // A process group of its own: only the parent receives Ctrl-C, and stops the servers in order.
    command.stdin(Stdio::null()).process_group(0);
    Ok(command)
}

impl<K: Clone + Ord + Display> Supervisor<K> {
    pub(super) fn new(policy: RestartPolicy) -> Result<Self> {
        Ok(Self { policy, children: BTreeMap::new(), child_ended: unix::signal(SignalKind::child())? })
    }

    pub(super) fn children(&self) -> &BTreeMap<K, Child> {
        &self.children
    }

    /// Returns the process id.
    pub(super) fn start(&mut self, server: K, command: &mut Command) -> std::io::Result<u32> {
        let process = command.spawn()?;
        self.note_start(server, Some(Pid::from_child(&process)));
        Ok(process.id())
    }

    /// Treats a server that can't be started like one that has died at once.
    pub(super) fn note_failed_start(&mut self, server: &K) {
        self.note_start(server.clone(), None);
        self.plan_restart(server);
    }

    fn note_start(&mut self, server: K, pid: Option<Pid>) {
        let early_deaths = self.children.get(&server).map_or(0, |former| former.early_deaths);
        self.children.insert(server, Child { pid, start: Instant::now(), early_deaths });
    }

    fn plan_restart(&mut self, server: &K) {
        let Some(child) = self.children.get_mut(server) else { return };
        child.early_deaths = if child.start.elapsed() < SOON { child.early_deaths + 1 } else { 0 };
        let pause = match self.policy {
            RestartPolicy::SlowlyIfFailing(pause) if child.early_deaths >= DEATHS_MAX => pause,
            RestartPolicy::Never | RestartPolicy::Always | RestartPolicy::SlowlyIfFailing(_) => RESTART_PAUSE,
        };
        child.start = Instant::now() + pause;
    }

    /// Kills a server if it runs, and forgets its earlier deaths, so that it is restarted soon.
    pub(super) fn restart_afresh(&mut self, server: &K) {
        let Some(child) = self.children.get_mut(server) else { return };
        (child.early_deaths, child.start) = (0, Instant::now());
        self.send(|other| other == server, Signal::KILL);
    }

    /// Forgets the deaths of the servers that have stayed up for a while.
    pub(super) fn note_recoveries(&mut self) {
        let has_recovered = |child: &&mut Child| child.pid.is_some() && child.start.elapsed() >= SOON;
        self.children.values_mut().filter(has_recovered).for_each(|child| child.early_deaths = 0);
    }

    /// Cancel safe.
    pub(super) async fn next_event(&mut self) -> Event<K> {
        loop {
            if let Some((server, status)) = self.reap() {
                self.plan_restart(&server);
                return Event::Died(server, status);
            }
            let restarts = self.policy != RestartPolicy::Never;
            let waiting = self.children.iter().filter(|(_, child)| restarts && child.pid.is_none());
            let next = waiting.map(|(server, child)| (child.start, server)).min();
            tokio::select! {
                _ = self.child_ended.recv() => {}
                Some(server) = async { let (due, server) = next?; sleep_until(due).await; Some(server) } => {
                    return Event::RestartDue(server.clone());
                }
            }
        }
    }

    /// The next server that has ended.
    fn reap(&mut self) -> Option<(K, ExitStatus)> {
        while let Ok(Some((pid, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if let Some((server, child)) = self.children.iter_mut().find(|(_, child)| child.pid == Some(pid))
            {
                child.pid = None;
                return Some((server.clone(), ExitStatus::from_raw(status.as_raw())));
            }
        }
        None
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (&K, Pid)> {
        self.children.iter().filter_map(|(server, child)| Some((server, child.pid?)))
    }

    /// Stops the chosen servers, and kills them at the deadline.
    pub(super) async fn stop(&mut self, is_chosen: impl Fn(&K) -> bool, deadline: Instant) {
        self.send(&is_chosen, Signal::TERM);
        if timeout_at(deadline, self.wait_until_ended(&is_chosen)).await.is_err() {
            for (server, _) in self.running().filter(|(server, _)| is_chosen(server)) {
                tracing::warn!(%server, "killing a server that did not stop in time");
            }
            self.send(is_chosen, Signal::KILL);
        }
    }

    pub(super) async fn wait_until_ended(&mut self, is_chosen: impl Fn(&K) -> bool) {
        while self.running().any(|(server, _)| is_chosen(server)) {
            if self.reap().is_none() {
                self.child_ended.recv().await;
            }
        }
    }

    fn send(&self, is_chosen: impl Fn(&K) -> bool, signal: Signal) {
        for (server, pid) in self.running().filter(|(server, _)| is_chosen(server)) {
            if let Err(error) = kill_process(pid, signal) {
                tracing::debug!(%server, %error, "can't send a signal");
            }
        }
    }
}
