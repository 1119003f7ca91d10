//! Decides what the mounter does next for a volume.

use gfs_pacing::ExponentialBackoff;
use std::time::Duration;

/// A mount ends within 90 s after SIGTERM. One that takes this long is frozen.
const STOP_TIME_MAX: Duration = Duration::from_secs(300);
/// A mount tries only once to store the changes that an earlier one has left, so another takes its place after this
/// time. The changes once fitted into a mount's memory.
pub(super) const STORE_TIME_MAX: Duration = Duration::from_secs(90);
/// After so many of these mounts, an hour, the changes are left to the volume's next pod: they may be damaged, or exceed
/// the quota. Attempts that reach no master don't count.
pub(super) const STORE_ATTEMPTS_MAX: u32 = 40;
/// The pause after a mount process has exited unexpectedly. It doubles with each further one that ends soon.
const PAUSE_MIN: Duration = Duration::from_millis(500);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// Serves pods.
    Serve,
    /// Only stores the changes that an earlier mount has left on the node.
    Store,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Running {
    pub(super) purpose: Purpose,
    pub(super) age: Duration,
    /// The time since it was told to stop.
    pub(super) stopping: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Observed {
    /// Whether the volume is staged.
    pub(super) is_wanted: bool,
    /// Whether the mounter is ending. The next one goes on.
    pub(super) is_ending: bool,
    pub(super) running: Option<Running>,
    /// Whether the node has unsaved changes that are worth another attempt.
    pub(super) must_store: bool,
    pub(super) is_pausing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Wait,
    Start(Purpose),
    Stop,
    Kill,
    Forget,
}

/// A mount that can't reach its cluster is left alone: it goes on by itself when the cluster is back.
pub(super) fn next_step(seen: Observed) -> Step {
    let needed = match (seen.is_ending, seen.is_wanted, seen.must_store) {
        (true, ..) | (false, false, false) => None,
        (false, true, _) => Some(Purpose::Serve),
        (false, false, true) => Some(Purpose::Store),
    };
    match (seen.running, needed) {
        (Some(Running { stopping: Some(time), .. }), _) if time > STOP_TIME_MAX => Step::Kill,
        (Some(Running { stopping: Some(_), .. }), _) => Step::Wait,
        (Some(running), _) if Some(running.purpose) != needed => Step::Stop,
        (Some(Running { purpose: Purpose::Store, age, .. }), _) if age > STORE_TIME_MAX => Step::Stop,
        (None, Some(purpose)) if !seen.is_pausing => Step::Start(purpose),
        (None, None) if !seen.is_ending => Step::Forget,
        (Some(_) | None, _) => Step::Wait,
    }
}

pub(super) fn pause_after(failures: u32) -> Duration {
    ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX).pause_after(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(purpose: Purpose) -> Option<Running> {
        Some(Running { purpose, age: Duration::ZERO, stopping: None })
    }

    #[test]
    fn wanted_volume_is_mounted_after_the_pause() {
        let wanted = Observed { is_wanted: true, ..Observed::default() };
        assert_eq!(next_step(wanted), Step::Start(Purpose::Serve));
        assert_eq!(next_step(Observed { is_pausing: true, ..wanted }), Step::Wait);
        assert_eq!(next_step(Observed { running: running(Purpose::Serve), ..wanted }), Step::Wait);
        assert_eq!(next_step(Observed { running: running(Purpose::Store), ..wanted }), Step::Stop);
        assert_eq!([0, 1, u32::MAX].map(pause_after), [PAUSE_MIN, 2 * PAUSE_MIN, PAUSE_MAX]);
    }

    #[test]
    fn volume_is_forgotten_only_when_all_is_saved() {
        let unsaved = Observed { must_store: true, ..Observed::default() };
        assert_eq!(next_step(Observed { running: running(Purpose::Serve), ..unsaved }), Step::Stop);
        assert_eq!(next_step(unsaved), Step::Start(Purpose::Store));
        assert_eq!(next_step(Observed { running: running(Purpose::Store), ..unsaved }), Step::Wait);
        assert_eq!(
            next_step(Observed { running: running(Purpose::Store), ..Observed::default() }),
            Step::Stop
        );
        assert_eq!(next_step(Observed::default()), Step::Forget);
    }

    #[test]
    fn ending_mounter_leaves_its_volumes_to_the_next() {
        let ending = Observed { is_ending: true, is_wanted: true, ..Observed::default() };
        assert_eq!(next_step(Observed { running: running(Purpose::Serve), ..ending }), Step::Stop);
        assert_eq!(next_step(ending), Step::Wait);
        assert_eq!(next_step(Observed { is_wanted: false, must_store: true, ..ending }), Step::Wait);
    }

    #[test]
    fn stopping_and_storing_have_a_limit() {
        let step = |age, stopping| {
            let running = Some(Running { purpose: Purpose::Store, age, stopping });
            next_step(Observed { running, must_store: true, ..Observed::default() })
        };
        assert_eq!(step(2 * STORE_TIME_MAX, None), Step::Stop);
        assert_eq!(step(2 * STORE_TIME_MAX, Some(STOP_TIME_MAX)), Step::Wait);
        assert_eq!(step(2 * STORE_TIME_MAX, Some(2 * STOP_TIME_MAX)), Step::Kill);
    }
}
