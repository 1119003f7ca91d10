//! How much memory this process may use. Caches and buffers take their default sizes from that.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

/// A lower limit in bytes. `gfs single` sets it for its servers, which share one container.
pub const LIMIT_VARIABLE: &str = "GFS_MEMORY_LIMIT";

/// The memory of the machine, or the limit of this process's container if that is lower.
pub fn limit_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    let total = system.totalram.saturating_mul(u64::from(system.mem_unit));
    let given = std::env::var(LIMIT_VARIABLE).ok().and_then(|text| text.parse().ok());
    [cgroup_memory_limit(), given].into_iter().flatten().fold(total, u64::min)
}

/// One of so many parts of the limit, within these sizes.
pub fn part_of_limit(parts: u64, sizes: RangeInclusive<usize>) -> usize {
    usize::try_from(limit_bytes() / parts).unwrap_or(usize::MAX).clamp(*sizes.start(), *sizes.end())
}

/// The lowest memory limit of this process's cgroup (container, or systemd's `MemoryMax`) and its parent groups.
fn cgroup_memory_limit() -> Option<u64> {
    lowest_limit(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// The lowest memory limit of a process's cgroups and their parents. `groups` is the content of
/// `/proc/PID/cgroup`, with lines `number:controllers:path`; cgroup v2 lists no controllers. In a container, the
/// path may be the host's and not exist below `root`; then only the limit in `root` itself is found.
fn lowest_limit(root: &Path, groups: &str) -> Option<u64> {
    let limits = groups.lines().flat_map(|line| {
        let (controllers, group) =
            line.split_once(':').and_then(|(_, rest)| rest.split_once(':')).unwrap_or_default();
        let (hierarchy, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ => (root.join("memory"), "memory.limit_in_bytes"),
        };
        let has_limits = controllers.is_empty() || controllers.split(',').any(|name| name == "memory");
        let around = Path::new(group.trim_start_matches('/')).ancestors().filter(|_| has_limits);
        // The text is `max` if there is no limit.
        let limit = |group: &Path| -> Option<u64> {
            fs::read_to_string(hierarchy.join(group).join(file)).ok()?.trim().parse().ok()
        };
        around.filter_map(limit).collect::<Vec<_>>()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_of_all_surrounding_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let set = |group: &str, file: &str, limit: &str| {
            let group = root.path().join(group);
            fs::create_dir_all(&group).unwrap();
            fs::write(group.join(file), format!("{limit}\n")).unwrap();
        };
        let limit = |groups: &str| lowest_limit(root.path(), groups);
        set("a.slice/b.service", "memory.max", "max");
        assert_eq!(limit("0::/a.slice/b.service\n"), None);
        set("a.slice", "memory.max", "3000");
        set("", "memory.max", "5000");
        assert_eq!(limit("0::/a.slice/b.service\n"), Some(3000));
        assert_eq!(limit("0::/\n"), Some(5000));
        // Version 1. The path is that outside of the container.
        set("memory", "memory.limit_in_bytes", "2000");
        let groups = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/docker/1\n";
        assert_eq!(limit(groups), Some(2000));
        assert_eq!(limit("5:cpu,cpuacct:/docker/1\n"), None);
        assert_eq!(limit("unexpected"), Some(5000));
    }
}
