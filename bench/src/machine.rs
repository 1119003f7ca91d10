//! Describes the machine, and measures processor time.

use std::path::Path;
use std::time::Duration;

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
        self.processes.iter().filter_map(|process| used(*process, OWN_FIELD)).sum()
    }
}

/// The processor time of the children of this process that it has waited for.
pub(crate) fn used_by_ended_children() -> Duration {
    used(std::process::id(), CHILDREN_FIELD).unwrap_or_default()
}

/// The fields of `stat` with the user time of a process, and of its ended children. The system time follows each.
const OWN_FIELD: usize = 14;
const CHILDREN_FIELD: usize = 16;

/// User and system time, from this field of a process's `stat` and the next one.
fn used(process: u32, field: usize) -> Option<Duration> {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name in parentheses can contain spaces; field 3 follows it.
    let mut fields = text.rsplit_once(") ")?.1.split(' ').skip(field - 3);
    let ticks = fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?;
    Some(Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND))
}

/// Number of ticks per second. `stat` gives times in ticks. Linux has this value on all supported processors.
const TICKS_PER_SECOND: u64 = 100;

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
