//! Random operations, a crash at a random disk change, recovery. All acknowledged mutations must survive, and
//! none may survive in part.

use std::collections::BTreeMap;

use super::version as v;
use super::*;
use crate::store::files::Open;

/// Number of runs. The number of a run is its seed.
const SEEDS: u64 = 40;
const CHUNKS: u64 = 3;
const CRASHES: u64 = 4;
const STEPS: u64 = 60;

#[derive(Clone, PartialEq, Debug, Default)]
struct Held {
    bytes: Vec<u8>,
    requests: Requests,
    sealed: bool,
}

/// A state that a replica may have: its content after each serial, and which mutations must survive a crash.
#[derive(Clone, Debug)]
struct World {
    version: u64,
    adopted: u64,
    partial: bool,
    history: Vec<Held>,
    /// The last serial that survives a power cut.
    synced: usize,
    /// After a power cut, a replica whose last serial is lower than this one must be partial.
    replicated: usize,
    /// The last serial that survives the end of the process.
    kept: usize,
    /// A power cut may undo a mutation that was acknowledged.
    promised: bool,
}

impl World {
    fn new(version: u64, adopted: u64, held: Held) -> Self {
        let partial = adopted == 0;
        World {
            version,
            adopted,
            partial,
            history: vec![held],
            synced: 0,
            replicated: 0,
            kept: 0,
            promised: false,
        }
    }
    fn last(&self) -> &Held {
        self.history.last().unwrap()
    }
    /// Whether a recovered replica may have this state.
    fn allows(&self, state: &ReplicaState, held: &Held, powered: bool) -> bool {
        let serial = state.serial.raw() as usize;
        let lost_promise = !powered && self.promised;
        state.version.raw() == self.version
            && state.adopted.raw() == self.adopted
            && self.history.get(serial) == Some(held)
            && serial >= if powered { self.kept } else { self.synced }
            && (state.partial == self.partial || (state.partial && lost_promise))
            && (powered || serial >= self.replicated || state.partial)
            && state.commit_mark.is_none_or(|mark| mark <= state.serial)
            && !state.corrupt
    }
}

/// One run: a simulated machine, and in `worlds` the states that each replica may have (`None`: no replica).
struct Run {
    seed: u64,
    /// Lent blocks, and the bytes that they had.
    lent: Vec<(FileRange, u32, Vec<u8>)>,
    random: SeededRandom,
    memory: MemoryFiles,
    files: Arc<dyn Files>,
    worlds: BTreeMap<u64, Vec<Option<World>>>,
    waiting: Vec<(u64, usize, Durability, Ticket)>,
    sequence: u64,
    /// Whether most writes are whole blocks in any order, which leave holes and fill them.
    writes_parts: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let (memory, files) = memory();
        let random = SeededRandom::new(seed);
        let worlds = (0..CHUNKS).map(|chunk| (chunk, vec![None])).collect();
        let (lent, waiting) = (Vec::new(), Vec::new());
        Run { seed, lent, random, memory, files, worlds, waiting, sequence: 0, writes_parts: false }
    }
    fn below(&self, bound: u64) -> u64 {
        self.random.below(bound)
    }
    fn world(&mut self, chunk: u64) -> Option<&mut World> {
        let worlds = self.worlds.get_mut(&chunk).unwrap();
        assert_eq!(worlds.len(), 1);
        worlds[0].as_mut()
    }

    fn run(&mut self) {
        for _ in 0..CRASHES {
            let store = open_in(&self.files, self.random.bits64()).unwrap();
            if self.seed % 2 == 1 {
                store.allow_packs().unwrap();
            }
            store.allow_fills();
            let ends_well = self.below(8) == 0;
            if !ends_well {
                self.memory.die_after(1 + self.below(150));
            }
            for _ in 0..STEPS {
                if let Err(error) = self.step(&store) {
                    assert!(self.memory.is_dead(), "seed {}: {error}", self.seed);
                    break;
                }
            }
            self.check_lent();
            if ends_well {
                store.close().unwrap();
                self.wait_for_tickets();
            }
            self.crash(store);
        }
    }

    fn wait_for_tickets(&mut self) {
        for (chunk, serial, durability, ticket) in std::mem::take(&mut self.waiting) {
            let done = ticket.wait().is_ok();
            self.note(chunk, serial, durability, done);
        }
    }
    fn note(&mut self, chunk: u64, serial: usize, durability: Durability, done: bool) {
        let worlds = self.worlds.get_mut(&chunk).unwrap();
        for world in worlds.iter_mut().flatten().filter(|_| done) {
            if world.history.len() > serial {
                world.kept = world.kept.max(serial);
                if durability >= Durability::Replicated {
                    world.replicated = world.replicated.max(serial);
                }
                if durability == Durability::Synced {
                    world.synced = world.synced.max(serial);
                }
            }
        }
    }

    /// Kills the process or cuts the power, and checks the recovered replicas.
    fn crash(&mut self, store: Store) {
        let mut powered = self.below(2) == 0;
        // Tickets may have completed before the process died.
        let before: Vec<_> = std::mem::take(&mut self.waiting);
        self.memory.die_after(0);
        drop(store);
        for (chunk, serial, durability, ticket) in before {
            let done = ticket.wait().is_ok();
            self.note(chunk, serial, durability, done);
        }
        if powered {
            self.memory.kill();
        } else {
            self.memory.cut_power(&self.random);
        }
        if self.below(4) == 0 {
            // Crash during the recovery.
            self.memory.die_after(1 + self.below(30));
            drop(open_in(&self.files, self.random.bits64()));
            if self.below(2) == 0 {
                self.memory.kill();
            } else {
                self.memory.cut_power(&self.random);
                powered = false;
            }
        }
        let store = open_in(&self.files, self.random.bits64())
            .unwrap_or_else(|error| panic!("seed {}: {error}", self.seed));
        for chunk in 0..CHUNKS {
            self.check(&store, chunk, powered);
        }
        drop(store);
        self.memory.kill();
    }

    fn check(&mut self, store: &Store, chunk: u64, powered: bool) {
        let found = store.state(handle(chunk)).ok();
        let worlds = self.worlds.remove(&chunk).unwrap();
        let Some(state) = found else {
            assert!(worlds.iter().any(Option::is_none), "seed {}: c{chunk} is gone", self.seed);
            self.worlds.insert(chunk, vec![None]);
            return;
        };
        let content = store.content(handle(chunk)).unwrap();
        let bytes = whole(store, handle(chunk))
            .unwrap_or_else(|error| panic!("seed {}: c{chunk} {state:?}: {error}", self.seed));
        let held = Held { bytes: bytes.to_vec(), requests: content.requests, sealed: content.sealed };
        let fits = worlds.iter().flatten().find(|world| world.allows(&state, &held, powered));
        let Some(world) = fits else {
            let known: Vec<_> = worlds
                .iter()
                .map(|world| {
                    world.as_ref().map(|w| {
                        let lengths: Vec<_> = w.history.iter().map(|held| held.bytes.len()).collect();
                        let at = w.history.iter().position(|other| *other == held);
                        (
                            w.version,
                            w.adopted,
                            w.partial,
                            w.synced,
                            w.replicated,
                            w.kept,
                            w.promised,
                            at,
                            lengths,
                        )
                    })
                })
                .collect();
            panic!(
                "seed {}: c{chunk} is {state:?} (powered {powered}), but one of these was expected: {known:?}",
                self.seed
            );
        };
        let mut world = world.clone();
        let serial = state.serial.raw() as usize;
        world.history.truncate(serial + 1);
        (world.synced, world.replicated, world.kept) = (serial, serial, serial);
        world.promised = false;
        world.partial = state.partial;
        self.worlds.insert(chunk, vec![Some(world)]);
    }

    fn step(&mut self, store: &Store) -> Result<()> {
        store.compact_packs();
        let chunk = self.below(CHUNKS);
        let Some(world) = self.world(chunk).cloned() else {
            let version = 1 + self.below(3);
            let fresh = self.below(2) == 0;
            let made = World::new(version, if fresh { version } else { 0 }, Held::default());
            let id = handle(chunk);
            return self.change(chunk, Some(made), || {
                if fresh {
                    store.create(id, v(version)).map(drop)
                } else {
                    store.store_version(id, v(version), Membership::Joiner).map(drop)
                }
            });
        };
        // Without holes, all further writes would be overwrites.
        let has_hole = || world.last().bytes.chunks(BLOCK_BYTES as usize).any(is_zero);
        let is_used_up = self.writes_parts && !world.last().bytes.is_empty() && !has_hole();
        match if is_used_up && self.below(2) == 0 { 0 } else { self.below(24) } {
            0 => {
                let gone = v(world.version);
                self.change(chunk, None, || store.delete(handle(chunk), gone).map(drop))
            }
            1 => self.regrant(store, chunk, world, Membership::Base),
            2 => self.regrant(store, chunk, world, Membership::Joiner),
            3 if !self.waiting.is_empty() => {
                self.wait_for_tickets();
                Ok(())
            }
            4 => {
                let read = whole(store, handle(chunk))?;
                assert!(
                    read == world.last().bytes,
                    "seed {}: c{chunk} has other bytes than expected",
                    self.seed
                );
                self.lend(store, chunk, &read);
                Ok(())
            }
            5 => store.set_commit_mark(
                handle(chunk),
                v(world.adopted),
                Serial::from_raw(world.history.len() as u64 - 1),
            ),
            _ if world.adopted != world.version || world.partial => self.adopt(store, chunk, world),
            _ => self.mutate(store, chunk, world),
        }
    }

    /// Lends a block, as a read that sends from the file does.
    fn lend(&mut self, store: &Store, chunk: u64, bytes: &[u8]) {
        let blocks = bytes.len() as u64 / u64::from(BLOCK_BYTES);
        if blocks == 0 {
            return;
        }
        let offset = self.below(blocks) as u32 * BLOCK_BYTES;
        if let Ok(range) = store.file_range(handle(chunk), offset, BLOCK_BYTES) {
            let bytes = bytes[offset as usize..][..BLOCK_BYTES as usize].to_vec();
            self.lent.push((range, offset, bytes));
        }
    }

    /// Checks that lent blocks have kept their bytes.
    fn check_lent(&mut self) {
        for (range, offset, before) in std::mem::take(&mut self.lent) {
            let mut now = vec![0; before.len()];
            let read = range.file.read_at(&mut now, offset.into()).is_ok_and(|read| read == now.len());
            // Reads fail if the machine has died.
            assert!(!read || now == before, "seed {}: lent blocks changed", self.seed);
        }
    }

    /// Replaces a replica. If that fails, the old or the new one may be there.
    fn change(&mut self, chunk: u64, new: Option<World>, act: impl FnOnce() -> Result<()>) -> Result<()> {
        self.wait_for_tickets();
        let result = act();
        let worlds = self.worlds.get_mut(&chunk).unwrap();
        if result.is_ok() {
            worlds.clear();
        }
        worlds.push(new);
        result
    }

    fn regrant(&mut self, store: &Store, chunk: u64, old: World, membership: Membership) -> Result<()> {
        let version = old.version + 1 + self.below(2);
        let new = match membership {
            Membership::Base => World { version, ..old },
            Membership::Joiner => World::new(version, 0, Held::default()),
        };
        self.change(chunk, Some(new), || store.store_version(handle(chunk), v(version), membership).map(drop))
    }

    fn adopt(&mut self, store: &Store, chunk: u64, old: World) -> Result<()> {
        if old.version == old.adopted {
            let next = old.clone();
            return self.regrant(store, chunk, next, Membership::Base);
        }
        let mut held = old.last().clone();
        match self.below(4) {
            0 => {}
            1 => held.bytes.extend(pattern(self.below(150_000) as usize, self.random.bits64())),
            2 => {
                let limit = if self.below(2) == 0 { 60_000 } else { 200_000 };
                held.bytes = pattern(self.below(limit) as usize, self.random.bits64()).to_vec();
            }
            _ => {
                // Give the content a different second half than this replica has.
                held.bytes.truncate(held.bytes.len() / 2);
                held.bytes.extend(pattern(self.below(100_000) as usize, self.random.bits64()));
            }
        }
        held.bytes.truncate(512 * 1024);
        let fits = |at: &Outcome| (at.offset + at.length) as usize <= held.bytes.len();
        let outcomes = held.requests.outcomes().filter(|(_, at)| fits(at));
        held.requests =
            Requests::new(outcomes.collect::<Vec<_>>(), held.requests.first_kept().collect::<Vec<_>>());
        let content = Content {
            length: held.bytes.len() as u32,
            block_crcs: held.bytes.chunks(BLOCK_BYTES as usize).map(crc32fast::hash).collect(),
            requests: held.requests.clone(),
            sealed: held.sealed,
            serial: Serial::from_raw(9),
        };
        let new = World::new(old.version, old.version, held.clone());
        let abandoned = self.below(4) == 0;
        let version = v(old.version);
        let act = || -> Result<()> {
            let mut adoption = store.begin_adoption(handle(chunk), version, content, Origin::Unknown)?;
            while let Some(range) = adoption.missing_ranges().first().cloned() {
                adoption.write(range.start, &held.bytes[range.start as usize..range.end as usize])?;
            }
            if abandoned {
                return Ok(());
            }
            adoption.commit().map(drop)
        };
        if abandoned { act() } else { self.change(chunk, Some(new), act) }
    }

    fn mutate(&mut self, store: &Store, chunk: u64, world: World) -> Result<()> {
        let mut held = world.last().clone();
        let length = held.bytes.len() as u64;
        let size = match self.below(4) {
            0 => self.below(100),
            1 => self.below(5_000),
            2 => self.below(70_000),
            _ => self.below(140_000),
        };
        let room = 512 * 1024;
        let durability =
            [Durability::Synced, Durability::Synced, Durability::Deferred, Durability::Replicated]
                [self.below(4) as usize];
        let (kind, offset) = match self.below(12) {
            0 => (MutationKind::Sync, length),
            1 if !held.sealed && self.below(8) == 0 => (MutationKind::Seal, length),
            2..=5 => (MutationKind::Write, self.below(length + 1)),
            6 => (MutationKind::Write, length + self.below(80_000)),
            _ if held.sealed => (MutationKind::Write, length),
            _ => (MutationKind::Append, length),
        };
        let part = 2 * u64::from(BLOCK_BYTES);
        let (kind, offset, size) = match self.writes_parts && self.below(8) > 0 {
            true => (MutationKind::Write, self.below(room / part) * part, part),
            false => (kind, offset, size),
        };
        let size = if matches!(kind, MutationKind::Seal | MutationKind::Sync) { 0 } else { size };
        let size = size.min(room.max(offset) - offset) as usize;
        if offset > room {
            return Ok(());
        }
        let data = pattern(size, self.random.bits64());
        self.sequence += 1;
        let id = (self.below(2) == 0).then(|| request(self.sequence)).flatten();
        let first_unacked = self.sequence.saturating_sub(self.below(20));
        let offset = if size == 0 { length as usize } else { offset as usize };
        if size > 0 {
            held.bytes.resize(held.bytes.len().max(offset + size), 0);
            held.bytes[offset..offset + size].copy_from_slice(&data);
        }
        if let Some(id) = id {
            held.requests.record(id, first_unacked, Outcome { offset: offset as u32, length: size as u32 });
        }
        held.sealed |= kind == MutationKind::Seal;
        let serial = world.history.len();
        let mutation = Mutation {
            version: v(world.version),
            serial: Serial::from_raw(serial as u64),
            kind,
            offset: offset as u32,
            data,
            block_crcs: Vec::new(),
            request: id,
            first_unacked,
            durability,
        };
        let result = store.apply(handle(chunk), &mutation);
        let world = self.world(chunk).unwrap();
        world.promised |= durability == Durability::Replicated;
        world.history.push(held);
        let ticket = result?;
        let durability = if kind == MutationKind::Sync { Durability::Synced } else { durability };
        self.waiting.push((chunk, serial, durability, ticket));
        Ok(())
    }
}

#[test]
fn acknowledged_content_survives_any_crash() {
    for seed in 0..SEEDS {
        Run::new(seed).run();
    }
}

#[test]
fn parts_in_any_order_survive_any_crash() {
    for seed in 0..SEEDS {
        Run { writes_parts: true, ..Run::new(seed) }.run();
    }
}

#[test]
fn blocks_lent_before_a_kill_survive_an_overwrite() {
    let (memory, files) = memory();
    let (old, new) = (pattern(BLOCK_BYTES as usize, 1), pattern(BLOCK_BYTES as usize, 2));
    let store = open_in(&files, 1).unwrap();
    store.create(handle(1), version(1)).unwrap();
    store.apply(handle(1), &append(1, old.clone())).unwrap().wait().unwrap();
    let _lent = store.file_range(handle(1), 0, BLOCK_BYTES).unwrap();
    memory.die_after(0);
    drop(store);
    memory.kill();
    // The files of the killed process can't be read. This one stands for the pages that its socket still holds.
    let being_sent = files.open(&chunk_path(&memory), Open::Existing).unwrap();

    let store = open_in(&files, 2).unwrap();
    store.apply(handle(1), &write(2, 0, new.clone())).unwrap().wait().unwrap();
    assert!(whole(&store, handle(1)).unwrap() == new, "the overwrite is missing");
    // Closing the store writes all bytes to the file.
    store.close().unwrap();
    let mut sent = vec![0; old.len()];
    being_sent.read_at(&mut sent, 0).unwrap();
    assert!(old == sent, "lent blocks changed");
}
