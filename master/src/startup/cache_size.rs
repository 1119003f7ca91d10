//! How much memory a master uses to cache its state.

use std::fs;
use std::path::Path;

const CACHE_BYTES_MIN: usize = 64 << 20;
/// Thirty million files need about 8 GiB.
const CACHE_BYTES_MAX: usize = 8 << 30;

/// Size of the state's cache: an eighth of the memory that this process may use. The cache grows only as needed.
/// If the state is much larger than the cache, lookups take 50 % longer.
pub(crate) fn cache_bytes() -> usize {
    let system = rustix::system::sysinfo();
    let total = system.totalram.saturating_mul(u64::from(system.mem_unit));
    let share = total.min(cgroup_memory_limit().unwrap_or(u64::MAX)) / 8;
    usize::try_from(share).unwrap_or(usize::MAX).clamp(CACHE_BYTES_MIN, CACHE_BYTES_MAX)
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
