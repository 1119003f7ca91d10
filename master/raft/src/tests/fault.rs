//! Stands in for `gfs_proto::fault` in the stores. Unit tests are built without the feature `faults`, but those in
//! `crash.rs` need child processes that die at a fail point.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) use gfs_proto::fault::{at, tunable_value};

/// With the value `NAME N`, the process aborts when it passes the fail point for the N-th time. With
/// `NAME N fails`, the fail point returns an error instead.
pub(super) const VARIABLE: &str = "GFS_RAFT_FAIL_POINT";

static ASKED: LazyLock<Option<(String, u64, bool)>> = LazyLock::new(|| {
    let asked = std::env::var(VARIABLE).ok()?;
    let mut words = asked.split(' ');
    Some((words.next()?.to_owned(), words.next()?.parse().ok()?, words.next().is_some()))
});
static PASSED: AtomicU64 = AtomicU64::new(0);

/// How many more passes it takes until the fail point strikes; 0 if it has struck.
pub(super) fn passes_left() -> u64 {
    ASKED.as_ref().map_or(0, |(_, count, _)| count.saturating_sub(PASSED.load(Ordering::Relaxed)))
}

pub(crate) fn try_at(point: &'static str) -> std::io::Result<()> {
    if let Some((name, count, fails)) = &*ASKED
        && name == point
        && PASSED.fetch_add(1, Ordering::Relaxed) + 1 == *count
    {
        if *fails {
            return Err(std::io::Error::other("injected failure"));
        }
        std::process::abort();
    }
    gfs_proto::fault::try_at(point)
}
