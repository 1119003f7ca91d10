//! Limits the transfers that run at a time. A download whose receiver has stalled gives way to a new transfer.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::stalls::Receiver;

/// A slow receiver empties its socket far more often. One that is cut can resume with `Range`.
const GIVES_WAY_AFTER: Duration = Duration::from_secs(10);
/// How often a waiting transfer looks for a turn.
const WAIT_PAUSE: Duration = Duration::from_millis(50);

/// The right to run one transfer. It ends when it is dropped.
pub(super) struct Turn {
    group: String,
    receiver: Arc<Receiver>,
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) of_group: usize,
    pub(super) in_all: usize,
}

pub(super) struct Turns {
    limits: Limits,
    taken: Mutex<Vec<Weak<Turn>>>,
}

impl Turns {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, taken: Mutex::default() }
    }

    /// `None` if all turns are taken by transfers that make progress.
    pub(super) fn take(&self, group: &str, receiver: &Arc<Receiver>, now: Instant) -> Option<Arc<Turn>> {
        let mut taken = self.taken.lock();
        taken.retain(|turn| turn.upgrade().is_some_and(|turn| !turn.receiver.is_cut()));
        let mut rivals: Vec<Arc<Turn>> = taken.iter().filter_map(Weak::upgrade).collect();
        let is_group_full = rivals.iter().filter(|turn| turn.group == group).count() >= self.limits.of_group;
        if is_group_full || rivals.len() >= self.limits.in_all {
            rivals.retain(|turn| !is_group_full || turn.group == group);
            let slowest = rivals.iter().map(|turn| &turn.receiver).max_by_key(|rival| rival.stall(now));
            slowest.filter(|rival| rival.stall(now) >= GIVES_WAY_AFTER)?.cut();
        }
        let turn = Arc::new(Turn { group: group.to_owned(), receiver: receiver.clone() });
        taken.push(Arc::downgrade(&turn));
        Some(turn)
    }

    /// `None` if no turn became free in time.
    pub(super) async fn wait(&self, receiver: &Arc<Receiver>, patience: Duration) -> Option<Arc<Turn>> {
        let began = Instant::now();
        loop {
            let turn = self.take("", receiver, Instant::now());
            if turn.is_some() || began.elapsed() >= patience {
                return turn;
            }
            tokio::time::sleep(WAIT_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;

    #[test]
    fn only_a_stalled_rival_gives_way() {
        let turns = Turns::new(Limits { of_group: 1, in_all: 2 });
        let [stalled, recovered, new] = [(); 3].map(|()| Arc::new(Receiver::default()));
        for receiver in [&stalled, &recovered] {
            assert!(receiver.note_write(Poll::<()>::Pending).is_pending());
        }
        assert!(recovered.note_write(Poll::Ready(())).is_ready());
        let now = Instant::now();
        let (_first, second) =
            (turns.take("a", &stalled, now).unwrap(), turns.take("b", &recovered, now).unwrap());
        assert!(["a", "b", "c"].iter().all(|group| turns.take(group, &new, now).is_none()));

        let later = now + GIVES_WAY_AFTER;
        assert!(turns.take("b", &new, later).is_none() && !stalled.is_cut());
        let _third = turns.take("c", &new, later).unwrap();
        assert!(stalled.is_cut() && !recovered.is_cut() && turns.take("d", &new, later).is_none());
        drop(second);
        assert!(turns.take("d", &new, later).is_some());
    }
}
