//! The arguments of `gfs lock` and `gfs locks`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use gfs_proto::id::ClientId;

use super::ClientSettings;
use crate::values::units::{is_digits, parse_duration};

const LOCK_HELP: &str = "\
The lock is that of `flock` on a mount. It is released when COMMAND ends. COMMAND gets the signals that this process \
gets, and finds the fencing token in `GFS_LOCK_TOKEN`. If the lock is lost, or this process is killed, COMMAND and its \
children get SIGTERM, and two seconds later SIGKILL.

The exit code is that of COMMAND, or 128 plus the signal that ended it. It is 75 if another client has kept the lock, \
76 if the lock was lost, 126 if COMMAND can't be run, and 127 if it is not found.

Examples:
  gfs lock /jobs/report.lock -- ./make-report
  gfs lock --no-wait /jobs/nightly.lock -- sh -c 'fetch && publish'
  gfs lock --shared --wait 5min /data/index.lock -- ./search";

#[derive(Args, Debug)]
#[command(after_help = LOCK_HELP)]
pub(crate) struct Lock {
    /// The file to lock; it is made if it is missing
    pub(crate) path: String,
    /// The program to run, with its arguments, after `--`
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    /// Let others have shared locks at the same time
    #[arg(short, long)]
    pub(crate) shared: bool,
    /// Give up at once if the lock is in use
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Give up if the lock is still in use after this time [default: wait until it is free]
    #[arg(short, long, value_name = "TIME", value_parser = parse_wait)]
    pub(crate) wait: Option<Duration>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const LOCKS_HELP: &str = "\
A user sees the locks on the files that they may read or write. A mount is one holder for all its programs. It keeps a \
lock for ten seconds after its last use, and may hold more of a file than they do.

Examples:
  gfs locks
  gfs locks /jobs
  gfs locks --end k1207";

#[derive(Args, Debug)]
#[command(after_help = LOCKS_HELP)]
pub(crate) struct Locks {
    /// Only this file, or the files below this directory
    pub(crate) path: Option<String>,
    /// Evict the holder with this session: it loses all its locks and its unsaved writes. Only for administrators
    #[arg(long, value_name = "SESSION", value_parser = parse_session, conflicts_with = "path")]
    pub(crate) end: Option<ClientId>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// As for `flock -w`, a number alone means seconds.
fn parse_wait(text: &str) -> Result<Duration, String> {
    let is_number = is_digits(&text.replacen('.', "", 1));
    if is_number { parse_duration(&format!("{text}s")) } else { parse_duration(text) }
}

fn parse_session(text: &str) -> Result<ClientId, String> {
    let number = text.strip_prefix('k').unwrap_or(text).parse();
    number
        .map(ClientId::from_raw)
        .map_err(|_| format!("{text:?} is not a session id: write one as `gfs locks` shows it, such as k12"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_without_a_unit_is_in_seconds() {
        let ms = |text| parse_wait(text).ok().map(|time| time.as_millis());
        assert_eq!(["0", "3", "0.5", "2min"].map(ms), [0, 3000, 500, 120_000].map(Some));
        assert_eq!(["", "-1", "soon"].map(ms), [None; 3]);
    }

    #[test]
    fn printed_sessions_can_be_parsed() {
        let session = ClientId::from_raw(12);
        assert_eq!([&session.to_string(), "12"].map(parse_session), [Ok(session), Ok(session)]);
        assert!(parse_session("s12").is_err() && parse_session("k").is_err());
    }
}
