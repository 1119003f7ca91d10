//! Lets a server that handles file data give its memory back after a burst.

use std::os::unix::process::CommandExt;
use std::time::Duration;

/// glibc reads these only at the start of a program. By default it raises its first threshold with each large block that is freed,
/// and then keeps such blocks for ever. With a fixed one, they return to the system.
const ALLOCATOR_SETTINGS: [(&str, &str); 2] =
    [("MALLOC_MMAP_THRESHOLD_", "524288"), ("MALLOC_TRIM_THRESHOLD_", "2097152")];
/// How long the pool of buffers keeps one that nobody uses.
const UNUSED_BUFFER_TIME: Duration = Duration::from_secs(5);

/// Starts this program again with the allocator's settings, unless somebody has chosen any. Call it before the first thread starts.
pub(crate) fn restart_with_allocator_settings() {
    let is_chosen = ALLOCATOR_SETTINGS.iter().any(|(name, _)| std::env::var_os(name).is_some())
        || std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("glibc.malloc"));
    let mut arguments = std::env::args_os();
    if cfg!(target_env = "gnu")
        && !is_chosen
        && let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next())
    {
        // This returns only if it fails. The server then runs with the default settings.
        drop(std::process::Command::new(program).arg0(name).args(arguments).envs(ALLOCATOR_SETTINGS).exec());
    }
}

/// Never returns.
pub(crate) async fn release_unused_buffers() {
    loop {
        tokio::time::sleep(UNUSED_BUFFER_TIME).await;
        gfs_proto::buffer::release_unused();
    }
}
