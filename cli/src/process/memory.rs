//! Lets a process that runs for a long time give its memory back after a burst.

use std::os::unix::process::CommandExt;
use std::time::Duration;

/// Set for the restart, so that it happens only once. Looking for the `MALLOC_*` variables instead could loop for ever:
/// glibc may remove them from the environment of a program that has file capabilities.
const RESTARTED_VARIABLE: &str = "GFS_HAS_ALLOCATOR_SETTINGS";
/// How long the pool of buffers keeps one that nobody uses.
const UNUSED_BUFFER_TIME: Duration = Duration::from_secs(5);

/// Environment variables for glibc's allocator. It reads them only when a program starts.
fn allocator_settings() -> [(&'static str, usize); 3] {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    [
        // By default, glibc raises this threshold with each large block that is freed, and then keeps such blocks for ever.
        ("MALLOC_MMAP_THRESHOLD_", 512 << 10),
        ("MALLOC_TRIM_THRESHOLD_", 2 << 20),
        // One arena for the main thread and each worker. With the default of eight for each processor, short-lived threads
        // spread over all of them, and each arena grows to the size of a burst.
        ("MALLOC_ARENA_MAX", processors + 1),
    ]
}

/// Starts this program again with those settings of the allocator that nobody has chosen. Call it before the first thread starts.
pub(crate) fn restart_with_allocator_settings() {
    let is_set = |name| std::env::var_os(name).is_some();
    let is_tuned = std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("glibc.malloc"));
    let mut arguments = std::env::args_os();
    if cfg!(target_env = "gnu")
        && !is_tuned
        && !is_set(RESTARTED_VARIABLE)
        && let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next())
    {
        let mut command = std::process::Command::new(program);
        for (name, value) in allocator_settings().into_iter().filter(|(name, _)| !is_set(name)) {
            command.env(name, value.to_string());
        }
        // `exec` returns only if it fails. The process then runs with the default settings.
        drop(command.arg0(name).args(arguments).env(RESTARTED_VARIABLE, "1").exec());
    }
}

/// Never returns.
pub(crate) async fn release_unused_buffers() {
    loop {
        tokio::time::sleep(UNUSED_BUFFER_TIME).await;
        gfs_proto::buffer::release_unused();
    }
}
