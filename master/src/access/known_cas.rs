//! Which CAs the connected programs know. A user's confirmation is not enough to finish a rotation: other
//! programs may run with copies of the same token.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gfs_proto::access::{Credential, Fingerprint};
use gfs_proto::net::Origin;
use gfs_proto::pb;
use gfs_proto::time::Moment;
use tokio_util::sync::CancellationToken;

/// Maximum number of users that a report or a status lists.
pub(crate) const LISTED_USERS_MAX: usize = 4096;
/// The longest time between two questions of a running program. Those of release 5e3f40ee take so long.
pub(crate) const QUESTION_PERIOD_MAX: Duration = Duration::from_secs(60);
/// A program whose question is this late is stopped, or asks another master.
const LATE_MAX: Duration = Duration::from_secs(10);

/// The last `Identify` on each connection. The limit on connections also limits this table.
#[derive(Default)]
pub(crate) struct Programs {
    by_address: BTreeMap<SocketAddr, Program>,
    /// At this size, the programs that are gone are removed.
    clean_at: usize,
}

struct Program {
    token: Fingerprint,
    closed: CancellationToken,
    expires_at: Moment,
    /// The newest CA in its saved token, in the last answer, and in the answer before that.
    saved: Fingerprint,
    told: Option<Fingerprint>,
    told_before: Option<Fingerprint>,
}

impl Program {
    fn is_running(&self, now: Moment) -> bool {
        !self.closed.is_cancelled() && now < self.expires_at
    }
}

impl Programs {
    /// Records a question, and the newest CA in its answer.
    pub(crate) fn record(
        &mut self,
        origin: &Origin,
        request: &pb::IdentifyRequest,
        told: Option<Fingerprint>,
        now: Moment,
    ) {
        let saved = request.saved_authorities.last().and_then(|hash| Fingerprint::from_slice(hash));
        let (Some(address), Credential::Secret { hash, .. }, Some(saved)) =
            (origin.address, &origin.credential, saved)
        else {
            return;
        };
        if self.by_address.len() >= self.clean_at {
            self.by_address.retain(|_, program| program.is_running(now));
            self.clean_at = 2 * self.by_address.len() + 1;
        }
        let period = match request.period_ms {
            0 => QUESTION_PERIOD_MAX,
            period_ms => Duration::from_millis(period_ms).min(QUESTION_PERIOD_MAX),
        };
        let before = self.by_address.get(&address).filter(|program| program.is_running(now));
        let program = Program {
            token: *hash,
            closed: origin.closed.clone(),
            expires_at: now.plus(period + LATE_MAX),
            saved,
            told,
            told_before: before.and_then(|program| program.told),
        };
        self.by_address.insert(address, program);
    }

    /// The tokens of running programs that have not saved this CA. The value is true if one of them has had no
    /// chance yet: a program that could save it says so with its next question.
    pub(crate) fn tokens_without(&self, authority: Fingerprint, now: Moment) -> BTreeMap<Fingerprint, bool> {
        let mut tokens = BTreeMap::new();
        for program in self.by_address.values() {
            if program.is_running(now) && program.saved != authority && tokens.len() < LISTED_USERS_MAX {
                *tokens.entry(program.token).or_default() |= program.told_before != Some(authority);
            }
        }
        tokens
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Fingerprint = Fingerprint([7; 32]);
    const OLD: Fingerprint = Fingerprint([1; 32]);
    const NEW: Fingerprint = Fingerprint([2; 32]);

    fn connection(port: u16) -> Origin {
        let credential = Credential::Secret { hash: TOKEN, acting_for: None };
        Origin { address: Some(([127, 0, 0, 1], port).into()), credential, ..Origin::default() }
    }

    fn ask(programs: &mut Programs, origin: &Origin, saved: Fingerprint, told: Fingerprint) {
        let request = pb::IdentifyRequest { saved_authorities: vec![saved.to_bytes()], period_ms: 0 };
        programs.record(origin, &request, Some(told), Moment::default());
    }

    #[test]
    fn each_program_of_a_user_counts_by_itself() {
        let (mut programs, mount, shell) = (Programs::default(), connection(1), connection(2));
        let state =
            |programs: &Programs| programs.tokens_without(NEW, Moment::default()).get(&TOKEN).copied();
        ask(&mut programs, &mount, OLD, OLD);
        ask(&mut programs, &shell, NEW, NEW);
        assert_eq!(state(&programs), Some(true));
        ask(&mut programs, &mount, OLD, NEW);
        assert_eq!(state(&programs), Some(true), "it is saving its token");
        ask(&mut programs, &mount, OLD, NEW);
        assert_eq!(state(&programs), Some(false), "it can't save its token");
        ask(&mut programs, &mount, NEW, NEW);
        assert_eq!(state(&programs), None);
    }

    #[test]
    fn programs_that_are_gone_are_forgotten() {
        let mut programs = Programs::default();
        for origin in (0..100).map(connection) {
            ask(&mut programs, &origin, OLD, OLD);
            origin.closed.cancel();
        }
        assert!(programs.by_address.len() < 3 && programs.tokens_without(NEW, Moment::default()).is_empty());
        ask(&mut programs, &connection(1), OLD, OLD);
        assert!(
            programs.tokens_without(NEW, Moment::default().plus(QUESTION_PERIOD_MAX + LATE_MAX)).is_empty()
        );
    }
}
