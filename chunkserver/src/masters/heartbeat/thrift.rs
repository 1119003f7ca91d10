//! Fewer and shorter heartbeats for a master with many chunkservers, which has asked for that. Pure.

use gfs_proto::pb;

/// A follower gets one heartbeat in this many periods. It must not take the server for silent.
const FOLLOWER_PERIODS: u32 = 4;
/// While a server waits for its turn to be examined, each master gets one heartbeat in this many periods. That begins when a
/// master has answered `WAITING_AFTER` times, which is longer than an election takes.
const WAITING_PERIODS: u32 = 3;
const WAITING_AFTER: u32 = 4;
/// Every so many heartbeats describe the disks, even if only their numbers have changed.
const DISKS_EVERY: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Thrift {
    is_wanted: bool,
    pub(super) is_very_crowded: bool,
    skipped: u32,
    /// Number of answers since the server was last validated.
    answers_while_waiting: u32,
    without_disks: u32,
    /// What the master knows of the disks.
    known: Vec<[bool; 6]>,
}

/// The states of a disk whose changes the master must learn with the next heartbeat.
fn condition(disk: &pb::DiskReport) -> [bool; 6] {
    let is = |flag: fn(&pb::DiskHealth) -> bool| disk.health.as_ref().is_some_and(flag);
    [
        disk.failure.is_empty(),
        disk.chunks == 0,
        is(|it| it.hangs),
        is(|it| it.failing),
        is(|it| it.draining),
        is(|it| it.scrub.is_some_and(|scrub| scrub.requested)),
    ]
}

impl Thrift {
    /// Whether a follower can do without this period's heartbeat. If the leader misses one, any follower may be the next leader.
    pub(super) fn skips_follower(&mut self, does_leader_answer: bool) -> bool {
        self.skipped += 1;
        let periods = match does_leader_answer {
            true => FOLLOWER_PERIODS,
            false if self.answers_while_waiting >= WAITING_AFTER => WAITING_PERIODS,
            false => 1,
        };
        let skips = self.is_wanted && self.skipped < periods;
        if !skips {
            self.skipped = 0;
        }
        skips
    }

    /// Leaves the disks out if possible. Call [`Self::note_answer`] afterwards.
    pub(super) fn shorten(&mut self, request: &mut pb::HeartbeatRequest) {
        let now: Vec<_> = request.disks.iter().map(condition).collect();
        request.tasks.retain(|task| !self.is_wanted || task.failures_in_a_row > 0);
        self.without_disks += 1;
        request.omits_disks =
            std::mem::take(&mut self.is_wanted) && self.without_disks < DISKS_EVERY && now == self.known;
        if request.omits_disks {
            request.disks.clear();
        } else {
            (self.known, self.without_disks) = (now, 0);
        }
    }

    pub(super) fn note_answer(&mut self, reply: &pb::HeartbeatReply, is_validated: bool) {
        self.answers_while_waiting =
            if is_validated { 0 } else { self.answers_while_waiting.saturating_add(1) };
        self.is_wanted = reply.is_crowded && !reply.register_wanted;
        self.is_very_crowded = reply.is_very_crowded;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn omits_disks(thrift: &mut Thrift, hangs: bool, is_answered: bool) -> bool {
        let disk = pb::DiskReport {
            health: Some(pb::DiskHealth { hangs, ..Default::default() }),
            ..Default::default()
        };
        let mut request = pb::HeartbeatRequest { disks: vec![disk], ..Default::default() };
        thrift.shorten(&mut request);
        if is_answered {
            thrift.note_answer(&pb::HeartbeatReply { is_crowded: true, ..Default::default() }, true);
        }
        request.omits_disks
    }

    #[test]
    fn change_of_a_disk_is_sent_until_it_is_answered() {
        let mut thrift = Thrift::default();
        let steps = [(false, true), (false, true), (true, false), (true, true), (true, true)];
        assert_eq!(
            steps.map(|(hangs, is_answered)| omits_disks(&mut thrift, hangs, is_answered)),
            [false, true, false, false, true]
        );
    }

    #[test]
    fn followers_get_every_heartbeat_while_no_leader_answers() {
        let mut thrift = Thrift { is_wanted: true, ..Thrift::default() };
        assert_eq!(
            [true, true, true, true, false, false].map(|answers| thrift.skips_follower(answers)),
            [true, true, true, false, false, false]
        );
    }

    #[test]
    fn server_that_waits_to_be_examined_sends_fewer_heartbeats() {
        let (mut thrift, reply) =
            (Thrift::default(), pb::HeartbeatReply { is_crowded: true, ..Default::default() });
        (0..WAITING_AFTER).for_each(|_| thrift.note_answer(&reply, false));
        assert_eq!([(); 3].map(|()| thrift.skips_follower(false)), [true, true, false]);
        thrift.note_answer(&reply, true);
        assert!(!thrift.skips_follower(false));
    }
}
