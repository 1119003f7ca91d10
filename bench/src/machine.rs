//! Describes the machine, and measures processor time.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::time::ClockId;
use nix::unistd::Pid;

/// The processor time of several processes.
pub(crate) struct Processors {
    processes: Vec<u32>,
}

impl Processors {
    /// Measures this process and the given processes.
    pub(crate) fn of(mut processes: Vec<u32>) -> Self {
        processes.push(std::process::id());
        Self { processes }
    }

    pub(crate) fn only(processes: impl IntoIterator<Item = u32>) -> Self {
        Self { processes: processes.into_iter().collect() }
    }

    /// Processor time of all these processes since they started.
    pub(crate) fn used(&self) -> Duration {
        let used = |process: &u32| {
            let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(process.cast_signed()));
            clock.and_then(ClockId::now).ok().map(Duration::from)
        };
        self.processes.iter().filter_map(used).sum()
    }
}

/// The processor time of the children of this process that it has waited for.
pub(crate) fn used_by_ended_children() -> Duration {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_CHILDREN) else { return Duration::ZERO };
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs())
}

/// Resident memory of a process in bytes.
pub(crate) fn memory_of(process: u32) -> Result<u64> {
    read_status_bytes(process, "VmRSS:")
}

/// The most resident memory that a running process has had, in bytes.
pub(crate) fn peak_memory_of(process: u32) -> Result<u64> {
    read_status_bytes(process, "VmHWM:")
}

fn read_status_bytes(process: u32, label: &str) -> Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(label)).context("no memory size in /proc")?;
    let kib: u64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib << 10)
}

/// Processors, memory, kernel and filesystem in one line.
pub(crate) fn describe(directory: &Path) -> String {
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let model = field("/proc/cpuinfo", "model name").unwrap_or_else(|| "unknown processor".into());
    let memory = field("/proc/meminfo", "MemTotal")
        .and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok())
        .map_or(0, |kib| kib >> 20);
    let system = rustix::system::uname();
    let kernel = system.release().to_string_lossy().into_owned();
    let disk = filesystem(directory).unwrap_or_else(|| "unknown filesystem".into());
    format!("{processors} x {model}, {memory} GiB, Linux {kernel}, {disk}; all servers on it")
}

/// Returns the value after `name :` in a file of the kernel, such as `/proc/cpuinfo`.
fn field(path: &str, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

/// Type and device of the filesystem that holds `directory`: the one with the longest matching mount point.
fn filesystem(directory: &Path) -> Option<String> {
    let directory = directory.canonicalize().ok()?;
    let mounts = std::fs::read_to_string("/proc/mounts").ok()?;
    let mounts = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ');
        let device = words.next()?;
        let point = words.next()?;
        let kind = words.next()?;
        directory.starts_with(point).then(|| (point.len(), format!("{kind} on {device}")))
    });
    mounts.max_by_key(|(length, _)| *length).map(|(_, text)| text)
}
