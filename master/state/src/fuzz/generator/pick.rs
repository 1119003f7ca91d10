//! Picks the fields of random commands: usually something that exists in the state, sometimes anything.

use gfs_fuzz::Dice;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ClientId, EntryId, RequestId, ServerId, Uuid};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_state::lookup::read;
use gfs_state::schema::codec::{Encodable, decode};
use gfs_state::schema::format::END;
use gfs_state::{Address, Changes, Chunk, Condition, Entry, EntryKind, Point, Session, Table, View};

/// Existing things are picked among this many first rows of their table.
const ROWS_MAX: usize = 100;

pub(super) struct Pick<'a, 'data> {
    pub(super) dice: &'a mut Dice<'data>,
    pub(super) view: &'a dyn View,
    pub(super) now: UnixMs,
    /// A sequence number that no request has had yet.
    pub(super) sequence: u64,
    pub(super) is_extreme: bool,
}

impl Pick<'_, '_> {
    pub(super) fn coin(&mut self) -> bool {
        self.dice.coin()
    }

    /// False once the dice are used up.
    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.dice.below(times) == times - 1
    }

    /// A number below `end`, unless it is an extreme one.
    pub(super) fn number(&mut self, end: u64) -> u64 {
        if self.is_extreme && self.one_in(8) { self.dice.number() } else { self.dice.below(end) }
    }

    /// Like [`Pick::number`], with 32 bits.
    pub(super) fn count(&mut self, end: u32) -> u32 {
        u32::try_from(self.number(end.into()) & u64::from(u32::MAX)).unwrap_or_default()
    }

    /// A limit for the steps of one command.
    pub(super) fn limit(&mut self) -> u32 {
        self.count(4).wrapping_add(1)
    }

    pub(super) fn soon(&mut self) -> UnixMs {
        UnixMs::from_raw(self.now.raw().saturating_add(self.number(200)))
    }

    pub(super) fn text(&mut self) -> String {
        if self.is_extreme {
            return String::from_utf8_lossy(self.dice.bytes(8)).into_owned();
        }
        ["a", "b", "c", ""][self.dice.index(4)].to_owned()
    }

    pub(super) fn uuid(&mut self) -> Uuid {
        Uuid::from_bytes([self.dice.byte() & 7; 16])
    }

    /// One of the items; sometimes `None` even if there are some.
    pub(super) fn usually_one_of<T>(&mut self, mut items: Vec<T>) -> Option<T> {
        let roll = usize::from(self.dice.byte());
        (roll < 232 && !items.is_empty()).then(|| items.swap_remove(roll % items.len()))
    }

    /// The first entries or sessions, without the rows that belong to them: those have longer keys.
    fn records<T: Encodable>(&self, table: Table) -> Vec<T> {
        let rows = self.view.scan(table, &[], &END, ROWS_MAX);
        rows.iter().filter(|(key, _)| key.len() == 8).filter_map(|(_, row)| decode(row).ok()).collect()
    }

    pub(super) fn entry_that(&mut self, is_wanted: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let entries = self.records(Table::Entry).into_iter().filter(is_wanted).collect();
        self.usually_one_of(entries)
    }

    pub(super) fn id_of_entry_that(&mut self, is_wanted: impl Fn(&Entry) -> bool) -> EntryId {
        self.entry_that(is_wanted).map_or_else(|| EntryId::from_raw(self.number(16)), |entry| entry.id)
    }

    pub(super) fn file(&mut self) -> EntryId {
        let is_any_kind = self.one_in(8);
        self.id_of_entry_that(|entry| is_any_kind || entry.is_file())
    }

    pub(super) fn deleted_entry(&mut self) -> EntryId {
        self.id_of_entry_that(|entry| entry.link_count() == 0)
    }

    fn with_random_name(&mut self, directory: &FilePath) -> FilePath {
        directory.join(["a", "b", "c", "é"][self.dice.index(4)]).unwrap_or_else(|_| FilePath::root())
    }

    fn path_of_entry_that(&mut self, is_wanted: impl Fn(&Entry) -> bool) -> FilePath {
        let path = self.entry_that(is_wanted).and_then(|entry| read::path_of(self.view, entry.id).ok()?);
        path.and_then(|path| FilePath::parse(&path).ok()).unwrap_or_else(|| self.random_path())
    }

    fn random_path(&mut self) -> FilePath {
        (0..self.dice.below(4)).fold(FilePath::root(), |path, _| self.with_random_name(&path))
    }

    pub(super) fn existing_path(&mut self) -> FilePath {
        self.path_of_entry_that(|entry| entry.parent().is_some())
    }

    /// A path for a new name, which may exist already.
    pub(super) fn target_path(&mut self) -> FilePath {
        match self.dice.below(8) {
            0..=4 => {
                let directory = self.path_of_entry_that(|entry| !entry.is_file());
                self.with_random_name(&directory)
            }
            5 => self.existing_path(),
            _ => self.random_path(),
        }
    }

    fn address_of(&mut self, path: FilePath) -> Address {
        match self.dice.below(16) {
            12 => Address { base: self.deleted_entry(), path: self.random_path(), follow: false },
            13 => Address { base: self.id_of_entry_that(|_| true), path: FilePath::root(), follow: false },
            14 | 15 => Address {
                base: self.id_of_entry_that(|_| true),
                path: self.random_path(),
                follow: self.coin(),
            },
            roll => Address { base: EntryId::default(), path, follow: roll % 2 == 1 },
        }
    }

    pub(super) fn existing_address(&mut self) -> Address {
        let path = self.existing_path();
        self.address_of(path)
    }

    pub(super) fn target_address(&mut self) -> Address {
        let path = self.target_path();
        self.address_of(path)
    }

    pub(super) fn kind(&mut self) -> EntryKind {
        let targets = ["a", "b", "../b", "/a/b", "./", "/", "..", "b/../c"];
        match self.dice.below(12) {
            0..=2 => EntryKind::File {},
            3..=5 => EntryKind::Directory {},
            6..=8 => EntryKind::Symlink { target: targets[self.dice.index(targets.len())].to_owned() },
            9 => EntryKind::Symlink { target: self.text() },
            10 => EntryKind::Fifo {},
            _ => EntryKind::BlockDevice { number: self.number(9) },
        }
    }

    pub(super) fn changes(&mut self) -> Changes {
        let mut changes = Changes::default();
        for _ in 0..self.dice.below(3) {
            match self.dice.below(13) {
                12 => changes.retention = Some(super::versions::retention(self)),
                0 => changes.mode = Some(self.count(256) << 6),
                1 => changes.owner = Some(self.count(3)),
                2 => changes.modified = Some(self.dice.number().cast_signed()),
                3 => changes.modified_now = true,
                4..=6 => changes.replication = Some(self.count(4)),
                7 | 8 => changes.trash_ms = Some(self.number(200).saturating_mul(10)),
                9 => changes.entries_max = Some(self.number(12)),
                10 => changes.bytes_max = Some(self.length(1 << 27)),
                _ => changes.extended = vec![(self.text(), vec![7])],
            }
        }
        changes
    }

    pub(super) fn condition(&mut self) -> Condition {
        if !self.one_in(8) {
            return Condition::default();
        }
        Condition {
            id: self.id_of_entry_that(|_| true),
            change: if self.coin() { 0 } else { self.number(99) },
        }
    }

    /// A length from 0 to `most`, unless it is an extreme one.
    pub(super) fn length(&mut self, most: u64) -> u64 {
        most.saturating_mul(self.number(9)) / 8
    }

    pub(super) fn chunk_bytes(&self) -> u64 {
        read::settings(self.view).map_or(1, |settings| settings.chunk_bytes.raw().into())
    }

    pub(super) fn client(&mut self) -> ClientId {
        let sessions: Vec<Session> = self.records(Table::Session);
        self.usually_one_of(sessions)
            .map_or_else(|| ClientId::from_raw(self.number(12)), |session| session.client)
    }

    pub(super) fn request(&mut self) -> RequestId {
        let sequence = match self.dice.below(8) {
            5 | 6 => self.sequence.saturating_sub(self.number(6)),
            7 if self.is_extreme => self.dice.number(),
            7 => self.dice.below(12),
            _ => self.sequence,
        };
        RequestId { client: self.client(), sequence }
    }

    pub(super) fn server(&mut self) -> ServerId {
        ServerId::from_raw(self.number(6))
    }

    /// Usually some of s1 to s4; sometimes none, unknown ones, or one twice.
    pub(super) fn servers(&mut self) -> Vec<ServerId> {
        if self.one_in(10) {
            return (0..self.dice.below(4)).map(|_| self.server()).collect();
        }
        let mask = 1 + self.dice.below(15);
        (1..=4).filter(|number| mask >> (number - 1) & 1 == 1).map(ServerId::from_raw).collect()
    }

    pub(super) fn one_of_servers(&mut self, servers: &[ServerId]) -> ServerId {
        self.usually_one_of(servers.to_vec()).unwrap_or_else(|| self.server())
    }

    /// Returns the chunk, sometimes with a wrong version or wrong members. Invents a chunk for `None`.
    fn distort(&mut self, chunk: Option<Chunk>) -> Chunk {
        let mut chunk = chunk.unwrap_or_else(|| Chunk {
            handle: ChunkHandle::from_raw(self.number(9)),
            file: EntryId::default(),
            goal: 1,
            references: 1,
            history: Default::default(),
            version: ChunkVersion::from_raw(1),
            confirmed: ChunkVersion::NONE,
            members: Vec::new(),
            pending: None,
            lease: None,
        });
        match self.dice.below(16) {
            14 => chunk.version = ChunkVersion::from_raw(self.number(5)),
            15 => chunk.members = self.servers(),
            _ => {}
        }
        chunk
    }

    /// Prefers a wanted chunk, but takes any other if there is none.
    pub(super) fn chunk_that(&mut self, is_wanted: impl Fn(&Chunk) -> bool) -> Chunk {
        let all: Vec<Chunk> = self.records(Table::Chunk);
        let wanted = all.iter().filter(|chunk| is_wanted(chunk)).cloned().collect();
        let chunk = self.usually_one_of(wanted).or_else(|| self.usually_one_of(all));
        self.distort(chunk)
    }

    pub(super) fn chunk(&mut self) -> Chunk {
        self.chunk_that(|_| true)
    }

    pub(super) fn chunk_at(&mut self, file: EntryId, index: ChunkIndex) -> Chunk {
        let found = read::file_chunks(self.view, file, index, 1).unwrap_or_default();
        let chunk = self.usually_one_of(found).map(|(_, chunk)| chunk);
        self.distort(chunk)
    }

    pub(super) fn chunk_of_a_file(&mut self) -> (EntryId, ChunkIndex, Chunk) {
        let places = read::chunks_of_files(self.view, Default::default(), ROWS_MAX).unwrap_or_default();
        let (file, index) = match self.usually_one_of(places) {
            Some((place, _)) => place,
            None => (self.file(), ChunkIndex::from_raw(self.count(3))),
        };
        (file, index, self.chunk_at(file, index))
    }

    pub(super) fn point_of(&mut self, chunk: &Chunk) -> Point {
        Point { version: chunk.confirmed, serial: self.number(4) }
    }

    /// The last handle that was assigned, if no chunk has it.
    pub(super) fn reserved_handle(&self) -> Option<ChunkHandle> {
        let last = ChunkHandle::from_raw(read::next_chunk_handle(self.view).ok()?.raw().checked_sub(1)?);
        (last.raw() > 0 && read::chunk(self.view, last).is_err()).then_some(last)
    }

    /// One of the last handles that were reserved for drafts, if there are any.
    pub(super) fn draft_handle(&mut self) -> Option<ChunkHandle> {
        let range = read::draft_ranges(self.view).ok()?.pop()?;
        Some(ChunkHandle::from_raw(range.from.raw().wrapping_add(self.number(5))))
    }
}
