//! The machines from which clients came without credentials. Operators see them before they secure a cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use gfs_types::pb;
use gfs_types::time::{Moment, to_millis};

/// Maximum number of machines on the list. A further one replaces the machine that has been silent the longest.
const MACHINES_MAX: usize = 256;
/// How long a silent machine stays on the list: long enough for a client that runs once a day.
const KEPT: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Strangers(BTreeMap<IpAddr, Calls>);

#[derive(Debug)]
struct Calls {
    count: u64,
    last: &'static str,
    at: Moment,
}

impl Strangers {
    pub(super) fn record(&mut self, machine: IpAddr, call: &'static str, now: Moment) {
        let count = self.0.get(&machine).map_or(0, |calls| calls.count) + 1;
        self.0.insert(machine, Calls { count, last: call, at: now });
        if self.0.len() > MACHINES_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, calls)| calls.at)
        {
            self.0.remove(&oldest);
        }
    }

    pub(super) fn list(&mut self, now: Moment) -> Vec<pb::Stranger> {
        self.0.retain(|_, calls| now.since(calls.at) < KEPT);
        let describe = |(machine, calls): (&IpAddr, &Calls)| pb::Stranger {
            address: machine.to_canonical().to_string(),
            last_call: calls.last.to_owned(),
            calls: calls.count,
            age_ms: to_millis(now.since(calls.at)),
        };
        self.0.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_keeps_the_latest_machines_for_a_day() {
        let at = |seconds: u32| Moment::from_start(Duration::from_secs(seconds.into()));
        let mut strangers = Strangers::default();
        for number in (0..300_u32).chain([299]) {
            strangers.record(IpAddr::from(number.to_be_bytes()), "Files/Look", at(number));
        }
        let list = strangers.list(at(300));
        assert_eq!((list.len(), &*list[0].address, list[255].calls), (MACHINES_MAX, "0.0.0.44", 2));
        assert_eq!(strangers.list(at(298).plus(KEPT)).len(), 1);
    }
}
