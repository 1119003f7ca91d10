//! The log of this machine, for programs in the background whose errors nobody reads: syslog, else the kernel's log,
//! which `dmesg` shows.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::net::UnixDatagram;

const SYSLOG: &str = "/dev/log";
const KERNEL: &str = "/dev/kmsg";
/// Longest message in bytes: the kernel takes no longer ones.
const BYTES_MAX: usize = 900;
/// Syslog's codes for the facility (daemon) and the severities.
const SERVICE: u8 = 3 << 3;
const LEVELS: [(&str, u8); 2] = [("ERROR", 3), ("INFO", 6)];
const WARNING: u8 = 4;

#[derive(Debug)]
pub(crate) enum SystemLog {
    Syslog(UnixDatagram),
    Kernel(File),
    /// This machine has no log that this user may write to.
    Nothing,
}

impl SystemLog {
    pub(crate) fn open() -> Self {
        let syslog = UnixDatagram::unbound().and_then(|socket| socket.connect(SYSLOG).map(|()| socket));
        match (syslog, OpenOptions::new().write(true).open(KERNEL)) {
            (Ok(socket), _) => Self::Syslog(socket),
            (Err(_), Ok(kernel)) => Self::Kernel(kernel),
            (Err(_), Err(_)) => Self::Nothing,
        }
    }

    /// Ignores errors: there is nowhere else to report them.
    pub(crate) fn write(&mut self, line: &str) {
        let message = format_syslog_message(line, std::process::id());
        match self {
            Self::Syslog(socket) => drop(socket.send(message.as_bytes())),
            Self::Kernel(kernel) => drop(kernel.write(message.as_bytes())),
            Self::Nothing => {}
        }
    }
}

/// A message in the form of syslog. The kernel's log takes the same form.
fn format_syslog_message(line: &str, process: u32) -> String {
    // The level is the second word of a line that this program logs.
    let level = line.split_whitespace().nth(1).unwrap_or_default();
    let level = LEVELS.iter().find(|(name, _)| *name == level).map_or(WARNING, |(_, number)| *number);
    let line = &line[..line.floor_char_boundary(BYTES_MAX)];
    format!("<{}>gfs[{process}]: {line}", SERVICE | level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_of_a_line_is_kept() {
        let error = "2026-01-02T03:04:05Z ERROR gfs_mount: writes lost path=/a";
        assert_eq!(format_syslog_message(error, 7), format!("<27>gfs[7]: {error}"));
        assert_eq!(format_syslog_message("gfs: odd", 7), "<28>gfs[7]: gfs: odd");
        assert!(format_syslog_message(&"\u{fc}".repeat(1000), 7).len() < 1000);
    }
}
