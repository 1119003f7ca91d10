//! Lets a test state what it needs of the machine.
//!
//! Rust's test runners count a test that returns early as passed. So [`skip`] adds a line to the file that `GFS_SKIPS`
//! names, and `tests/run` counts that test as skipped. Where `CI` is set, a missing prerequisite fails the test.
//! Scripts call `tests/prerequisites/skip`, which does the same.

mod tmpfs;

use std::io::Write;

pub use tmpfs::tmpfs_or_temp_dir;

/// Something that a test needs and a machine may lack. Its probe must not use gfs, or a bug would count as a skip.
pub trait Prerequisite {
    /// What is missing and how to get it; `None` if the test can run.
    fn obstacle(&self) -> Option<String>;

    /// Whether the test can run. If not, the test counts as skipped, also if it goes on with its other parts.
    fn is_met(&self) -> bool {
        self.obstacle().inspect(|reason| skip(reason)).is_none()
    }
}

/// Ends the test as skipped unless each [`Prerequisite`] is met.
#[macro_export]
macro_rules! require {
    ($($prerequisite:expr),+ $(,)?) => {$(
        if !$crate::Prerequisite::is_met(&$prerequisite) {
            return;
        }
    )+};
}

/// Counts the running test as skipped. Call it on the test's own thread, which has the test's name.
///
/// # Panics
/// `CI` is set, or the skip can't be recorded.
pub fn skip(reason: &str) {
    let is_ci = std::env::var("CI").is_ok_and(|value| !["", "0", "false"].contains(&value.as_str()));
    assert!(!is_ci, "a prerequisite is missing, and CI skips no test: {reason}");
    let (test, reason) = (test_name(), reason.trim().replace(['\n', '\t'], " "));
    let recorded = match std::env::var_os("GFS_SKIPS") {
        Some(path) => std::fs::File::options()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut file| file.write_all(format!("{test}\t{reason}\n").as_bytes())),
        // `cargo test` hides the output of `eprintln!`, but not this.
        None => std::io::stderr().write_all(format!("skipped: {test}: {reason}\n").as_bytes()),
    };
    assert!(recorded.is_ok(), "can't record that the test is skipped: {recorded:?}");
}

/// The name of the running test. A test that starts a script passes it on as `GFS_TEST`.
pub fn test_name() -> String {
    std::thread::current().name().unwrap_or("unnamed").to_owned()
}
