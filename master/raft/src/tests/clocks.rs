//! Tests of the masters' common time with real nodes (decision 0023).

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::Environment;
use gfs_proto::time::{Clock, Moment, SystemClock, UnixMs};

use super::ask;
use super::group::{bootstrap, start, start_with, until, voters};
use super::operator::make_leader;

/// Clocks that differ by less than this count as equal.
const NEAR: Duration = Duration::from_secs(600);

/// A wall clock that is a year ahead.
struct Ahead(SystemClock);

impl Clock for Ahead {
    fn wall(&self) -> UnixMs {
        self.0.wall().plus(Duration::from_secs(365 * 24 * 3600))
    }
    fn moment(&self) -> Moment {
        self.0.moment()
    }
}

fn is_right(date: UnixMs) -> bool {
    let now = SystemClock::new().wall();
    date.since(now).max(now.since(date)) < NEAR
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_wrong_clock_uses_common_time() {
    let wrong = Environment { clock: Arc::new(Ahead(SystemClock::new())), ..Environment::of_test() };
    let first = start(bootstrap()).await;
    let second = start(first.joining(false)).await;
    let third = start_with(&wrong, first.joining(false)).await;
    let group = [first, second, third];
    let [first, second, third] = group.each_ref().map(|running| running.node.clone());
    until("all three vote", || voters(&first) == 3).await;
    // Let the master with the wrong clock report first.
    for follower in [&third, &second] {
        ask(follower).await;
    }
    assert!(is_right(first.date().await), "one wrong clock of three was not outvoted");
    ask(&third).await;

    until("the third has all entries", || {
        let lags = first.replication_lags();
        lags.len() == 2 && lags.iter().all(|(_, lag)| *lag == 0)
    })
    .await;
    make_leader(&group, third.id()).await;
    until("the third leads", || third.leadership().borrow().leading).await;
    assert!(is_right(third.date().await), "the new leader did not keep the masters' common time");
    for follower in [&first, &second] {
        ask(follower).await;
    }
    assert!(is_right(third.date().await), "the leader's own clock was not outvoted");
    assert!(is_right(third.clock().wall()));
}
