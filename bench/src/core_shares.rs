//! Holds groups of the benchmark's own servers to a share of a core each.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::machine::Processors;

/// A group gets its share anew after this time. Far shorter than the timeout of an election.
const PERIOD: Duration = Duration::from_millis(100);
/// How often the processor time is read if signals hold the groups.
const POLL: Duration = Duration::from_millis(3);

/// How groups are held to their share.
#[derive(Clone, Debug)]
pub(crate) enum Way {
    /// New cgroups below this one, to which the benchmark belongs.
    Cgroups(PathBuf),
    /// SIGSTOP when a group has used its share, and SIGCONT in the next period.
    Signals { why: String },
}

impl Way {
    /// Cgroups if this machine lets the benchmark make them. It changes no setting of an existing one.
    pub(crate) fn find() -> Self {
        let try_cgroup = || {
            let parent = own_cgroup()?;
            Cgroup::create(&parent, 0, &[], 1.0)?;
            anyhow::Ok(parent)
        };
        try_cgroup().map_or_else(|error| Self::Signals { why: format!("{error:#}") }, Self::Cgroups)
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Cgroups(parent) => format!("cgroups below {}", parent.display()),
            Self::Signals { why } => format!("SIGSTOP and SIGCONT ({why})"),
        }
    }

    /// Holds each group of processes to `share` of a core, until the result is dropped.
    pub(crate) fn hold(&self, groups: &[Vec<u32>], share: f64) -> Result<Held> {
        let mut held = Held { cgroups: Vec::new(), ends: Arc::default(), thread: None };
        match self {
            Self::Cgroups(parent) => {
                for (number, group) in groups.iter().enumerate() {
                    held.cgroups.push(Cgroup::create(parent, number, group, share)?);
                }
            }
            Self::Signals { .. } => {
                let (groups, ends) = (groups.to_vec(), held.ends.clone());
                held.thread = Some(std::thread::spawn(move || hold_by_signals(&groups, share, &ends)));
            }
        }
        Ok(held)
    }
}

/// Groups that are held to their share.
pub(crate) struct Held {
    cgroups: Vec<Cgroup>,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been printed on stderr.
            thread.join().ok();
        }
    }
}

/// The directory of this process's cgroup for processor time.
fn own_cgroup() -> Result<PathBuf> {
    let own = std::fs::read_to_string("/proc/self/cgroup")?;
    find_cgroup(&own, &std::fs::read_to_string("/proc/mounts")?).context("no cgroup controls processor time")
}

/// Version 1 comes first: if it has the controller, version 2 does not.
fn find_cgroup(own: &str, mounts: &str) -> Option<PathBuf> {
    [("cgroup", "cpu"), ("cgroup2", "")].into_iter().find_map(|(kind, controller)| {
        let has_controller = |list: &str| list.split(',').any(|name| name == controller);
        let point = mounts.lines().find_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
            [_, point, found, options, ..] if found == kind => {
                (controller.is_empty() || has_controller(options)).then_some(point)
            }
            _ => None,
        })?;
        let path = own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            has_controller(controllers).then_some(path)
        })?;
        Some(Path::new(point).join(path.trim_start_matches('/')))
    })
}

/// A cgroup that gives its processes back, and is removed, when it is dropped.
struct Cgroup {
    directory: PathBuf,
    parent: PathBuf,
    processes: Vec<u32>,
}

impl Cgroup {
    fn create(parent: &Path, number: usize, processes: &[u32], share: f64) -> Result<Self> {
        let directory = parent.join(format!("gfs-bench-{}-{number}", std::process::id()));
        std::fs::create_dir(&directory).with_context(|| format!("can't make {}", directory.display()))?;
        let cgroup = Self { directory, parent: parent.to_owned(), processes: processes.to_vec() };
        let file = |name: &str| cgroup.directory.join(name);

        let (period_us, quota_us) = (PERIOD.as_micros(), PERIOD.mul_f64(share).as_micros());
        if file("cpu.max").exists() {
            std::fs::write(file("cpu.max"), format!("{quota_us} {period_us}"))?;
        } else {
            ensure!(file("cpu.cfs_quota_us").exists(), "new cgroups get no limit of processor time");
            std::fs::write(file("cpu.cfs_period_us"), period_us.to_string())?;
            std::fs::write(file("cpu.cfs_quota_us"), quota_us.to_string())?;
        }
        for process in processes {
            std::fs::write(file("cgroup.procs"), process.to_string())?;
        }
        Ok(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for process in &self.processes {
            // The process may have ended.
            std::fs::write(self.parent.join("cgroup.procs"), process.to_string()).ok();
        }
        if let Err(error) = std::fs::remove_dir(&self.directory) {
            let line = format!("can't remove {}: {error}\n", self.directory.display());
            std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).ok();
        }
    }
}

/// One group that signals hold.
struct Account<'a> {
    processes: &'a [u32],
    processors: Processors,
    /// The group is stopped when its processor time reaches this.
    allowed: Duration,
    is_stopped: bool,
}

impl Account<'_> {
    fn set_stopped(&mut self, is_stopped: bool) {
        if std::mem::replace(&mut self.is_stopped, is_stopped) == is_stopped {
            return;
        }
        for process in self.processes.iter().filter_map(|process| Pid::from_raw(process.cast_signed())) {
            // If a server has ended, the measurement fails by itself.
            kill_process(process, if is_stopped { Signal::STOP } else { Signal::CONT }).ok();
        }
    }
}

/// Runs until `ends` is set. As in a cgroup, unused time is lost, and time beyond the share counts for the next period.
fn hold_by_signals(groups: &[Vec<u32>], share: f64, ends: &AtomicBool) {
    let mut accounts = Vec::new();
    for processes in groups {
        let processors = Processors::only(processes.iter().copied());
        accounts.push(Account { processes, allowed: processors.used(), processors, is_stopped: false });
    }
    let mut next_period = Instant::now();
    while !ends.load(Ordering::Relaxed) {
        let is_new_period = Instant::now() >= next_period;
        if is_new_period {
            next_period += PERIOD;
        }
        for account in &mut accounts {
            let used = account.processors.used();
            if is_new_period {
                account.allowed = account.allowed.min(used) + PERIOD.mul_f64(share);
            }
            account.set_stopped(used >= account.allowed);
        }
        std::thread::sleep(POLL);
    }
    for account in &mut accounts {
        account.set_stopped(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_cgroup_is_found_in_both_versions() {
        let second = "cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n";
        let both =
            format!("{second}cgroup /c/set cgroup rw,cpuset 0 0\ncgroup /c/cpu cgroup rw,cpu,cpuacct 0 0\n");
        let own = "3:cpuset:/x\n2:cpu,cpuacct:/a\n0::/b\n";
        assert_eq!(find_cgroup(own, &both), Some("/c/cpu/a".into()));
        assert_eq!(find_cgroup(own, second), Some("/sys/fs/cgroup/unified/b".into()));
        assert_eq!(find_cgroup(own, ""), None);
    }

    #[test]
    fn signals_hold_a_busy_process_to_its_share() {
        let script = "i=0; while [ $i -lt 50000000 ]; do i=$((i+1)); done";
        let mut busy = std::process::Command::new("sh").args(["-c", script]).spawn().unwrap();
        let processors = Processors::only([busy.id()]);
        let started = Instant::now();
        let held = Way::Signals { why: String::new() }.hold(&[vec![busy.id()]], 0.1).unwrap();
        // Over many periods, so that the process pays back what it has used before a late first signal.
        while (processors.used() < 2 * PERIOD || started.elapsed() < 20 * PERIOD)
            && started.elapsed() < Duration::from_secs(60)
        {
            std::thread::sleep(POLL);
        }
        let (used, elapsed) = (processors.used(), started.elapsed());
        drop(held);
        busy.kill().unwrap();
        busy.wait().unwrap();
        // A busy machine delays the signals, so the bound is far above the share.
        assert!(used >= 2 * PERIOD && used < elapsed / 2, "{used:?} in {elapsed:?}");
    }
}
