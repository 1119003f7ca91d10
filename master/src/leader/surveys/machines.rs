//! Finds the machines without which some chunks can't be read. Placement knows only racks, so that happens if a machine has several
//! chunkservers and no rack of its own. It also happens to files with one replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::machines::{DependentChunks, machine_of};
use gfs_proto::Result;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_raft::ChangedChunks;
use gfs_state::Chunk;
use gfs_state::lookup::chunk_rows::ChunkRows;
use gfs_state::lookup::read;
use parking_lot::Mutex;
use tokio::sync::broadcast::{self, error::TryRecvError};

use crate::leader::shared::context::Context;

const STEP_CHUNKS: usize = 1000;
/// After a pass the leader rests this many times as long as the pass took, but at least `REST_MIN`.
const REST_FACTOR: u32 = 9;
const REST_MIN: Duration = Duration::from_secs(2);

pub(crate) type ChunksByMachine = BTreeMap<String, DependentChunks>;

#[derive(Default)]
pub(crate) struct MachineSurvey(Mutex<State>);

#[derive(Default)]
struct State {
    pass: Option<Pass>,
    rests_until: Moment,
    last: Option<ChunksByMachine>,
    basis: Option<Basis>,
}

/// What the latest pass has counted. There is no further one until that changes.
struct Basis {
    machines: BTreeMap<ServerId, String>,
    changes: broadcast::Receiver<ChangedChunks>,
}

impl Basis {
    fn is_current(&mut self, machines: &BTreeMap<ServerId, String>) -> bool {
        self.machines == *machines && matches!(self.changes.try_recv(), Err(TryRecvError::Empty))
    }
}

struct Pass {
    began: Moment,
    machines: BTreeMap<ServerId, String>,
    next: ChunkHandle,
    found: ChunksByMachine,
}

impl MachineSurvey {
    pub(crate) fn forget(&self) {
        *self.0.lock() = State::default();
    }

    /// `None` until the first pass has ended.
    pub(crate) fn last_result(&self) -> Option<ChunksByMachine> {
        self.0.lock().last.clone()
    }

    pub(crate) fn advance(&self, context: &Context) -> Result<()> {
        let (mut state, now) = (self.0.lock(), context.clock.moment());
        if now < state.rests_until {
            return Ok(());
        }
        let mut pass = match state.pass.take() {
            Some(pass) => pass,
            None => {
                let servers =
                    read::servers(&*context.log.view())?.into_iter().filter(|row| !row.is_forgotten());
                let machines = servers.map(|row| (row.server, machine_of(&row.address).to_owned())).collect();
                if state.last.is_some()
                    && state.basis.as_mut().is_some_and(|basis| basis.is_current(&machines))
                {
                    state.rests_until = now.plus(REST_MIN);
                    return Ok(());
                }
                let changes = context.log.subscribe_to_changed_chunks();
                state.basis = Some(Basis { machines: machines.clone(), changes });
                Pass { began: now, machines, next: ChunkHandle::default(), found: ChunksByMachine::new() }
            }
        };
        let view = context.log.view();
        let machines = pass.machines.values().collect::<BTreeSet<_>>().len();
        let mut next = None;
        if machines == 1 {
            let chunks = DependentChunks { all: read::counters(&*view)?.chunks, misplaced: 0 };
            pass.found.extend(pass.machines.values().next().map(|only| (only.clone(), chunks)));
        } else {
            let mut rows = ChunkRows::default();
            next = rows.read_page(&*view, pass.next, STEP_CHUNKS)?;
            rows.as_slice().iter().for_each(|chunk| pass.count(chunk));
        }
        match next {
            Some(next) => state.pass = Some(Pass { next, ..pass }),
            None => {
                state.rests_until = now.plus(now.since(pass.began).saturating_mul(REST_FACTOR).max(REST_MIN));
                state.last = Some(pass.found);
            }
        }
        Ok(())
    }
}

impl Pass {
    fn count(&mut self, chunk: &Chunk) {
        let (holders, needed): (Vec<ServerId>, usize) = match chunk.coded() {
            Some(coded) => {
                (coded.shards.iter().map(|(_, server)| *server).collect(), coded.code.data().into())
            }
            None => (chunk.members.clone(), 1),
        };
        let machines: Vec<&String> = holders.iter().filter_map(|server| self.machines.get(server)).collect();
        for machine in machines.iter().copied().collect::<BTreeSet<_>>() {
            if machines.iter().filter(|other| **other != machine).count() < needed {
                let found = self.found.entry(machine.clone()).or_default();
                found.all += 1;
                found.misplaced += u64::from(machines.len() > needed);
            }
        }
    }
}
