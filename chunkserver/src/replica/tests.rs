//! Tests of the pure replica: each runs a script and compares the results. Each guard that this module keeps
//! (docs/develop/protocol.md) has a test that fails without it.
#![allow(clippy::cast_possible_truncation, reason = "the numbers of the scripts are small")]

mod failover;
mod fsck_accept;
mod mutations;
mod reading;

use std::time::Duration;

use expect_test::Expect;
use gfs_proto::id::{ClientId, Epoch, Term};
use gfs_proto::size::ChunkBytes;

use super::*;

/// Number of a request that its client has given up.
const GIVEN_UP: u64 = 77;
const CHUNK: ChunkHandle = ChunkHandle::from_raw(7);

fn server(raw: u64) -> ServerId {
    ServerId::from_raw(raw)
}
fn version(raw: u64) -> ChunkVersion {
    ChunkVersion::from_raw(raw)
}
fn serial(raw: u64) -> Serial {
    Serial::from_raw(raw)
}
fn at(ms: u64) -> Moment {
    Moment::from_start(Duration::from_millis(ms))
}

/// One server with a replica (or none) and a fence, driven by the lines of a script.
struct Bench {
    us: ServerId,
    replica: Option<Replica>,
    fence: Fence,
    now: u64,
    /// The request ids that the store would have.
    recorded: std::collections::BTreeMap<RequestId, u32>,
    clean_restart: bool,
}

impl Bench {
    fn new(us: u64) -> Self {
        Self {
            us: server(us),
            replica: None,
            fence: Fence::new(Epoch::from_raw(1)),
            now: 1000,
            recorded: std::collections::BTreeMap::new(),
            clean_restart: false,
        }
    }

    /// Runs one line and returns the result as text.
    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number =
            |word: &str| word.trim_start_matches(|c: char| !c.is_ascii_digit()).parse::<u64>().unwrap();
        match self.step(words[0], &words[1..], &number) {
            Ok(text) => text,
            Err(error) => format!("REFUSED {error}"),
        }
    }

    fn step(&mut self, verb: &str, words: &[&str], number: &dyn Fn(&str) -> u64) -> Result<String, Error> {
        let of = |i: usize| number(words[i]);
        match verb {
            "wait" => {
                self.now += of(0);
                Ok(format!("@{}", self.now))
            }
            // Syntax: answer @sent [term2] [epoch2] [reported5] [denied] [follower]
            "answer" => Ok(self.answer(words, number)),
            "lapse" => {
                Ok(format!("{}", self.fence.start_new_epoch_if_expired(at(self.now), Epoch::from_raw(0))))
            }
            "obey" => Ok(format!("{}", self.fence.raise_term_if_current(Term::from_raw(of(0))))),
            // Syntax: store v2 s1,s2,s3 [base s1,s2] [fresh] [reader]
            "store" => self.store(words, number),
            _ => {
                let replica = self.replica.as_mut().unwrap();
                match verb {
                    "adopt" => {
                        let step = replica.adoption_status(version(of(0)))?;
                        if step == Step::Pending(()) {
                            let end = ChunkPosition { serial: serial(0), ..replica.summary().end };
                            let grown = words.get(1).map_or(0, |more| number(more) as u32);
                            let end = ChunkPosition { length: end.length + grown, ..end };
                            let version = replica.summary().version;
                            let held = ReplicaSummary {
                                version,
                                adopted: version,
                                end,
                                ..ReplicaSummary::default()
                            };
                            replica.on_adopted(held, grown == 0);
                        }
                        Ok(format!("{step:?}"))
                    }
                    "reconcile" => replica.grant_to_reconcile(version(of(0))).map(|step| match step {
                        Step::Pending(grant) => format!("collects from {}", grant.members.len()),
                        Step::Done => "done".into(),
                    }),
                    "reconciled" => replica.mark_reconciled(version(of(0))).map(|()| "ok".into()),
                    "activate" => replica.activate(version(of(0))).map(|()| "ok".into()),
                    "exclude" => replica.exclude(version(of(0)), at(self.now)).map(|()| "ok".into()),
                    "collect" => replica.summary_if_version_matches(version(of(0))).map(|held| {
                        format!(
                            "adopted {}, {} mutations, {} bytes",
                            held.adopted, held.end.serial, held.end.length
                        )
                    }),
                    "restart" => {
                        let held = replica.summary();
                        let validation = ChunkValidation::default();
                        self.replica = Some(Replica::from_disk(
                            self.us,
                            CHUNK,
                            held,
                            CommitState::committed_if(self.clean_restart),
                            validation,
                        ));
                        Ok("ok".into())
                    }
                    _ => self.mutation(verb, words, number),
                }
            }
        }
    }

    fn answer(&mut self, words: &[&str], number: &dyn Fn(&str) -> u64) -> String {
        let find = |prefix: &str, default| {
            words.iter().find(|word| word.starts_with(prefix)).map_or(default, |word| number(word))
        };
        let denied = words.contains(&"denied").then_some(CHUNK);
        let answer = HeartbeatAnswer {
            leader: !words.contains(&"follower"),
            term: Term::from_raw(find("term", 1)),
            epoch: Epoch::from_raw(find("epoch", 1)),
            sent: at(find("@", self.now)),
            reported: ChangeNumber(find("reported", 9)),
            denied: denied.into_iter().collect(),
        };
        if self.fence.apply_heartbeat_answer(answer, at(self.now)) { "taken".into() } else { "void".into() }
    }

    fn store(&mut self, words: &[&str], number: &dyn Fn(&str) -> u64) -> Result<String, Error> {
        let ids = |word: &str| word.split(',').map(|id| server(number(id))).collect::<Vec<_>>();
        let members = ids(words[1]);
        let base = words.iter().position(|word| *word == "base").map(|i| ids(words[i + 1]));
        let grant = Grant {
            version: version(number(words[0])),
            members: members
                .iter()
                .map(|id| Peer { server: *id, address: format!("host:{}", id.raw()) })
                .collect(),
            base: base.unwrap_or_else(|| members.clone()),
            primary: members[0],
            writer: !words.contains(&"reader"),
            keeps_readers: words.contains(&"kept"),
            fresh: words.contains(&"fresh"),
            accepted: words.contains(&"accepted"),
            chunk_bytes: ChunkBytes::parse(4 * 65_536).unwrap(),
        };
        let here = self.replica.as_ref().map(|replica| replica.summary().version);
        let participation = Replica::decide_participation(self.us, CHUNK, here, &grant)?;
        if participation == Participation::AlreadyStored {
            self.replica.as_mut().unwrap().refuse_earlier_readers_unless_kept(&grant);
            return Ok("known".into());
        }
        let before = self.replica.as_ref().map(Replica::summary).unwrap_or_default();
        let held = match participation {
            Participation::Fresh => {
                ReplicaSummary { version: grant.version, adopted: grant.version, ..ReplicaSummary::default() }
            }
            Participation::Joiner => {
                ReplicaSummary { version: grant.version, partial: true, ..ReplicaSummary::default() }
            }
            Participation::Base | Participation::AlreadyStored => {
                ReplicaSummary { version: grant.version, ..before }
            }
        };
        let replica = self.replica.get_or_insert_with(|| {
            Replica::from_disk(self.us, CHUNK, held, CommitState::Unknown, ChunkValidation::default())
        });
        replica.on_version_stored(grant, participation, held, at(self.now));
        Ok(format!("{participation:?}"))
    }

    fn mutation(
        &mut self,
        verb: &str,
        words: &[&str],
        number: &dyn Fn(&str) -> u64,
    ) -> Result<String, Error> {
        let of = |i: usize| number(words[i]);
        let replica = self.replica.as_mut().unwrap();
        let here = replica.summary().version;
        match verb {
            // Syntax: append/write/sync rID [offset] LENGTH
            "append" | "write" | "sync" => {
                let id = RequestId { client: ClientId::from_raw(1), sequence: of(0) };
                let (kind, offset, length) = match verb {
                    "append" => (MutationKind::Append, 0, of(1) as u32),
                    "write" => (MutationKind::Write, of(1) as u32, of(2) as u32),
                    _ => (MutationKind::Sync, 0, 0),
                };
                let recorded = recorded(&self.recorded, id);
                let decision = replica.decide_request(
                    here,
                    Request { id, kind, offset, length, only_extends: false },
                    recorded,
                )?;
                if let Decision::Ordered(order) | Decision::Seal(order) = &decision {
                    replica.record_ordered(order);
                    self.recorded.extend(order.request.map(|id| (id, order.offset)));
                }
                Ok(match decision {
                    Decision::Ordered(order) => format!("{} at {}", order.serial, order.offset),
                    Decision::Known(outcome) => {
                        let committed = replica.primary().unwrap().committed_serial();
                        let done = outcome.serial <= committed;
                        format!("at {} {}", outcome.offset, if done { "acknowledged" } else { "not yet" })
                    }
                    Decision::Seal(order) => format!("seals with {}", order.serial),
                    Decision::Sealed(seal) => format!("next chunk once {seal} is committed"),
                })
            }
            "ack" => Ok(match replica.record_acknowledgement(here, serial(of(1)), server(of(0))) {
                Some(committed) => format!("committed {committed}"),
                None => "-".into(),
            }),
            "fail" | "judge" => Ok(failing(replica, verb, words, number)),
            // Syntax: apply v2 n1 OFFSET LENGTH [committed]
            "apply" => {
                let turn = replica.decide_when_to_apply(version(of(0)), serial(of(1)))?;
                replica.mark_committed(version(of(0)), serial(words.get(4).map_or(0, |word| number(word))));
                if turn == ApplyTurn::Now {
                    let (offset, length) = (of(2) as u32, of(3) as u32);
                    let order = OrderedMutation {
                        serial: serial(of(1)),
                        kind: MutationKind::Write,
                        offset,
                        length,
                        request: None,
                    };
                    replica.record_applied(&order);
                }
                Ok(format!("{turn:?}"))
            }
            // Syntax: read v1 OFFSET LENGTH [asked | MAX_AGE]
            "read" => {
                let asked = words.get(3) == Some(&"asked");
                let max_age = words
                    .get(3)
                    .and_then(|word| word.parse().ok())
                    .map_or(Duration::ZERO, Duration::from_secs);
                let (offset, length) = (of(1) as u32, of(2) as u32);
                let query = ReadQuery { version: version(of(0)), offset, length, asked, max_age };
                replica.decide_read(query, &self.fence, at(self.now)).map(|readable| match readable {
                    ReadDecision::Yes(position) => format!("up to {}", position.length),
                    ReadDecision::Ask(primary) => format!("asks {}", primary.server),
                    ReadDecision::Wait(serial) => format!("waits for {serial}"),
                })
            }
            "learn" => {
                replica.mark_committed(version(of(0)), serial(of(1)));
                Ok("ok".into())
            }
            "committed" => {
                let position = replica.committed_position(version(of(0)), &self.fence, at(self.now));
                position.map(|position| format!("{} bytes", position.length))
            }
            "outcome" => {
                let id = RequestId { client: ClientId::from_raw(1), sequence: of(0) };
                let recorded = recorded(&self.recorded, id);
                let (outcome, seal) = replica.request_outcome(here, id, recorded)?;
                Ok(format!("{:?}, sealed {seal:?}", outcome.map(|outcome| outcome.offset)))
            }
            _ => panic!("no such line: {verb}"),
        }
    }
}

/// Runs the line `fail sID [silent]`, which notes a failure, or `judge`. Returns the verdict if there is one.
fn failing(replica: &mut Replica, verb: &str, words: &[&str], number: &dyn Fn(&str) -> u64) -> String {
    let here = replica.summary().version;
    if verb == "fail" {
        let silent = words.get(1).is_some();
        replica.record_member_failure(here, FailedMember { server: server(number(words[0])), silent });
    }
    replica.take_failure_error_once(here).map_or("-".into(), |verdict| verdict.to_string())
}

/// Imitates the store's answer about a request.
fn recorded(all: &std::collections::BTreeMap<RequestId, u32>, id: RequestId) -> StoredRequest {
    StoredRequest { offset: all.get(&id).copied(), given_up: id.sequence == GIVEN_UP, entry_count: all.len() }
}

/// Runs a script at one server and compares the result of each line.
fn check(bench: &mut Bench, script: &str, expected: &Expect) {
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    let outcomes: Vec<_> = lines.map(|line| format!("{line} -> {}", bench.run(line))).collect();
    expected.assert_eq(&outcomes.join("\n"));
}

/// Server 1, active primary at v1 of a fresh chunk with members 1 and 2, validated at 1001 ms.
fn primary() -> Bench {
    let mut bench = Bench::new(1);
    for line in ["store v1 s1,s2 fresh", "activate v1", "wait 1", "answer @1001"] {
        bench.run(line);
    }
    bench
}

/// Server 2, a secondary at v1 of a fresh chunk with members 1 and 2, validated at 1001 ms.
fn member() -> Bench {
    let mut bench = Bench::new(2);
    for line in ["store v1 s1,s2 fresh", "wait 1", "answer @1001"] {
        bench.run(line);
    }
    bench
}
