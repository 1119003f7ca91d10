//! What `/proc` tells about the thread that waits for the answer to a call.

use std::time::Duration;

use tokio::time::Instant;

use crate::caches::kernel_names::Caller;

/// The system call numbers of `rename`, `renameat` and `renameat2`. AArch64 has no `rename`. Empty on other architectures.
const RENAMES: &[i64] = cfg_select! {
    target_arch = "x86_64" => &[82, 264, 316],
    target_arch = "aarch64" => &[38, 276],
    _ => &[],
};
/// A thread shows its system call only while it sleeps. On a busy machine it can take this long to get there.
const ASLEEP_WITHIN: Duration = Duration::from_secs(1);
const ASLEEP_CHECK_EVERY: Duration = Duration::from_millis(1);

/// The system call that a request of the kernel belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SystemCall {
    Rename,
    Other,
    /// The mount lacks the `ptrace` permission for the thread, can't see it in `/proc`, or doesn't know its system call numbers.
    Unknown,
}

/// Reads a file of `/proc/ID`. `None` if the thread is hidden from this process.
pub(crate) async fn read_proc_file(caller: Caller, name: &'static str) -> Option<String> {
    let read = move || {
        // If `/proc` belongs to another pid namespace, the number means another process there.
        let own = std::process::id().to_string();
        std::fs::read_link("/proc/self").ok().filter(|link| link.as_os_str() == own.as_str())?;
        let content = std::fs::read(format!("/proc/{}/{name}", caller.0)).ok()?;
        Some(String::from_utf8_lossy_owned(content))
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

/// Call this only while the thread waits for an answer of the mount.
pub(crate) async fn system_call_of(caller: Caller) -> SystemCall {
    let began = Instant::now();
    while let Some(line) = read_proc_file(caller, "syscall").await {
        if line.trim_end() != "running" || began.elapsed() >= ASLEEP_WITHIN {
            return parse_system_call(&line).unwrap_or(SystemCall::Unknown);
        }
        tokio::time::sleep(ASLEEP_CHECK_EVERY).await;
    }
    SystemCall::Unknown
}

/// The line has the call's number, six arguments, the stack pointer and the program counter.
pub(crate) fn parse_system_call(line: &str) -> Option<SystemCall> {
    let mut fields = line.split_whitespace();
    let number: i64 = fields.next()?.parse().ok()?;
    let stack = u64::from_str_radix(fields.nth(6)?.strip_prefix("0x")?, 16).ok()?;
    // A stack pointer below 4 GiB means that the number can't be trusted. 32-bit programs number their system calls differently,
    // and kernel threads, such as the workers of io_uring and NFS, show a stack pointer of 0 and a meaningless number.
    let is_native = stack > u32::MAX.into() && !RENAMES.is_empty();
    is_native.then_some(if RENAMES.contains(&number) { SystemCall::Rename } else { SystemCall::Other })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_native_programs_show_their_system_call() {
        let parse = |number: i64, stack: &str| {
            parse_system_call(&format!(
                "{number} 0x3 0x7f27668da000 0x0 0x0 0x0 0x0 {stack} 0x7f2766a562ad\n"
            ))
        };
        for &number in RENAMES {
            assert_eq!(parse(number, "0x7ffe70109fc8"), Some(SystemCall::Rename));
            assert_eq!(parse(number + 1, "0xc000051f28"), Some(SystemCall::Other));
            assert_eq!(parse(number + 1, "0xffd0a1c8"), None, "a 32-bit program");
            assert_eq!(parse(number + 1, "0x0"), None, "a thread of the kernel");
        }
        for line in ["", "running\n", "-1 0x7ffe70109fc8 0x7f2766a562ad\n"] {
            assert_eq!(parse_system_call(line), None, "{line}");
        }
    }
}
