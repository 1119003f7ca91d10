//! The invariants that need only a row and a few of its neighbours, so that running masters can check them.
//!
//! A broken rule stops all deletions. So each must hold for all that any release has ever written, at every cluster
//! version.

use std::collections::BTreeSet;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ClientId, EntryId, ServerId};
use gfs_proto::size::REPLICATION_MAX;

use crate::lookup::read;
use crate::schema::codec::{Encodable, decode};
use crate::schema::file_versions::{self, Edition, EditionKey};
use crate::schema::format::{
    self, Chunk, CopyOrigin, Counters, Entry, Place, Session, StoredReply, TrashRecord, system,
};
use crate::schema::forms::CodedForm;
use crate::schema::table::{Table, View};

/// How a row breaks an invariant. The text is stored when an operator accepts the fault, so it should not change.
pub(crate) type Broken = &'static str;

const UNREADABLE: Broken = "the row can't be decoded";
const WRONG_KEY: Broken = "the row is stored under a wrong key";

/// Checks rows of one state.
pub struct Rules<'a> {
    view: &'a dyn View,
    counters: Option<Counters>,
}

fn require(holds: bool, broken: Broken) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(broken) }
}

fn decoded<T: Encodable>(value: &[u8]) -> Result<T, Broken> {
    decode(value).map_err(|_| UNREADABLE)
}

/// The number with which a key begins.
fn leading_number(key: &[u8]) -> Result<u64, Broken> {
    key.first_chunk().copied().map(u64::from_be_bytes).ok_or(WRONG_KEY)
}

fn check_forms(chunk: &Chunk) -> Result<(), Broken> {
    if let Some(coded) = chunk.coded() {
        check_shards(coded, &chunk.members, chunk.confirmed)?;
        require(chunk.lease.is_none(), "the chunk is coded and has a lease")?;
    }
    let read_only_grant = chunk.pending.as_ref().filter(|grant| !grant.writer && !grant.fresh);
    if let Some(coded) = chunk.pending_coded() {
        let grant = read_only_grant.ok_or("pending shards need a pending grant without a writer")?;
        check_shards(coded, &grant.members, grant.version)?;
    }
    require(
        chunk.history.restored_content.is_none() || read_only_grant.is_some(),
        "restored content needs a pending grant without a writer",
    )
}

fn check_shards(coded: &CodedForm, members: &[ServerId], version: ChunkVersion) -> Result<(), Broken> {
    require(coded.is_decodable(), "the grant names too few shards, or a wrong index")?;
    require(coded.servers() == members, "the members are not the servers of the shards")?;
    require(coded.source < version, "the shards are not older than their grant")
}

impl<'a> Rules<'a> {
    pub fn new(view: &'a dyn View) -> Self {
        Self { view, counters: read::counters(view).ok() }
    }

    pub fn check(&self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Broken> {
        match table {
            Table::System => self.check_system_row(key, value),
            Table::Entry if key.len() == 8 => self.check_entry(key, &decoded(value)?),
            Table::Entry => self.check_row_of_entry(key, value),
            Table::Name => self.check_name(key, decoded(value)?),
            Table::FileChunk => self.check_chunk_of_file(key, decoded(value)?),
            Table::Chunk => self.check_chunk(key, &decoded(value)?),
            Table::Session => self.check_session_row(key, value),
            Table::Trash => self.check_trash_row(key, &decoded(value)?),
        }
    }

    fn has(&self, table: Table, key: &[u8]) -> bool {
        self.view.get(table, key).is_some()
    }

    fn entry(&self, id: EntryId, missing: Broken) -> Result<Entry, Broken> {
        read::entry(self.view, id).map_err(|_| missing)
    }

    fn check_entry(&self, key: &[u8], entry: &Entry) -> Result<(), Broken> {
        require(key == format::entry_key(entry.id), WRONG_KEY)?;
        let is_assigned = self.counters.as_ref().is_some_and(|counters| entry.id < counters.next_entry);
        require(is_assigned || entry.is_stub(), "the entry's id was never assigned")?;
        match &entry.place {
            Place::Root {} => {
                require(entry.id == EntryId::ROOT && entry.is_directory(), "the entry has no directory")?;
            }
            Place::In { parent, name } => self.check_is_named(entry.id, *parent, name)?,
            Place::Edition { at } => {
                let is_kept =
                    self.file_version(at).is_some_and(|file_version| file_version.file == Some(entry.id));
                require(is_kept, "the old version is not among those of its directory")?;
            }
            Place::Trash { collect_at } => {
                let is_listed = self.has(Table::Trash, &format::trash_key(*collect_at, entry.id));
                require(is_listed, "the deleted entry is not in the trash")?;
            }
        }
        // Each row of a chunk vouches for the one before it.
        let Some(last) = entry.chunk_count.checked_sub(1).map(ChunkIndex::from_raw) else { return Ok(()) };
        let has_last = self.has(Table::FileChunk, &format::file_chunk_key(entry.id, last));
        require(has_last, "the file lacks its last chunk")
    }

    fn check_is_named(&self, entry: EntryId, parent: EntryId, name: &str) -> Result<(), Broken> {
        let named = read::child_id(self.view, parent, name);
        require(named == Ok(Some(entry)), "the entry's name does not lead to it")?;
        let no_directory = "the entry has no directory";
        require(self.entry(parent, no_directory)?.is_directory(), no_directory)
    }

    /// Sums, extended attributes, further names, holders, delegations and file versions.
    fn check_row_of_entry(&self, key: &[u8], value: &[u8]) -> Result<(), Broken> {
        let id = EntryId::from_raw(leading_number(key)?);
        require(self.has(Table::Entry, &format::entry_key(id)), "the row belongs to no entry")?;
        let rest = key.get(9..).unwrap_or_default();
        match key.get(8) {
            Some(&file_versions::FILE_VERSIONS) => {
                return self.check_file_version(&EditionKey::parse(key).ok_or(WRONG_KEY)?, &decoded(value)?);
            }
            Some(&file_versions::NULL_FILE_VERSIONS) => {
                let key = std::str::from_utf8(rest).map_err(|_| WRONG_KEY)?.to_owned();
                let found = self.file_version(&EditionKey { top: id, key, order: decoded(value)? });
                return require(
                    found.is_some_and(|file_version| file_version.is_null),
                    "the null version does not exist",
                );
            }
            Some(&file_versions::MARKERS) => {
                let found = self.file_version(&EditionKey {
                    top: id,
                    key: decoded(value)?,
                    order: leading_number(rest)?,
                });
                return require(
                    found.is_some_and(|file_version| file_version.file.is_none()),
                    "the delete marker does not exist",
                );
            }
            Some(_) | None => {}
        }
        if !key.starts_with(&format::link_key_range(id).0) {
            return Ok(());
        }
        let (parent, name) = format::parse_link_key(key).ok_or(WRONG_KEY)?;
        self.check_is_named(id, parent, name)
    }

    fn file_version(&self, at: &EditionKey) -> Option<Edition> {
        read::row(self.view, Table::Entry, &at.row_key()).ok().flatten()
    }

    fn check_file_version(&self, at: &EditionKey, file_version: &Edition) -> Result<(), Broken> {
        let null = read::row(self.view, Table::Entry, &file_versions::null_key(at.top, &at.key));
        require(
            file_version.is_null == (null == Ok(Some(at.order))),
            "the null version is not found by its id",
        )?;
        let Some(file) = file_version.file else {
            let is_found = self.has(Table::Entry, &file_versions::marker_key(at.top, at.order));
            return require(is_found, "the delete marker is not found by its id");
        };
        let file = self.entry(file, "the old version has no file")?;
        require(file.file_version_key() == Some(at), "the file of the old version is elsewhere")
    }

    fn check_name(&self, key: &[u8], id: EntryId) -> Result<(), Broken> {
        let directory = EntryId::from_raw(leading_number(key)?);
        let name = format::parse_name_key(key).ok_or(WRONG_KEY)?;
        let entry = self.entry(id, "the name leads to no entry")?;
        let is_its_name = (entry.parent() == Some(directory) && entry.name() == name)
            || self.has(Table::Entry, &format::link_key(id, directory, name));
        require(is_its_name, "the name leads to an entry with another name")
    }

    fn check_chunk_of_file(&self, key: &[u8], handle: ChunkHandle) -> Result<(), Broken> {
        let (file, index) = format::parse_file_chunk_key(key).ok_or(WRONG_KEY)?;
        require(self.has(Table::Chunk, &format::chunk_key(handle)), "the file's chunk does not exist")?;
        let entry = self.entry(file, "the chunk belongs to no file")?;
        require(index.raw() < entry.chunk_count, "the chunk lies past the end of its file")?;
        let Some(before) = index.raw().checked_sub(1).map(ChunkIndex::from_raw) else { return Ok(()) };
        let has_before = self.has(Table::FileChunk, &format::file_chunk_key(file, before));
        require(has_before, "the file lacks the chunk before this one")
    }

    fn check_chunk(&self, key: &[u8], chunk: &Chunk) -> Result<(), Broken> {
        require(key == format::chunk_key(chunk.handle), WRONG_KEY)?;
        let is_assigned = self.counters.as_ref().is_some_and(|counters| chunk.handle < counters.next_chunk);
        require(is_assigned, "the chunk's handle was never assigned")?;
        require(chunk.references > 0, "the chunk has no references")?;
        let never = chunk.confirmed == ChunkVersion::NONE;
        require(
            chunk.confirmed <= chunk.version && chunk.version > ChunkVersion::NONE,
            "the version is 0, or lower than the confirmed version",
        )?;
        require(
            chunk.pending.is_some() == (chunk.version != chunk.confirmed),
            "a grant must be pending if and only if the version is not confirmed",
        )?;
        require(
            chunk.members.is_empty() == never,
            "a chunk must have members if and only if it was confirmed",
        )?;
        require(
            self.are_distinct_servers(&chunk.members),
            "a member is unknown or named twice, or there are too many members",
        )?;
        let is_leased_to_member =
            chunk.lease.as_ref().is_none_or(|lease| chunk.members.contains(&lease.primary));
        require(is_leased_to_member, "the lease holder is no member")?;
        check_forms(chunk)?;
        self.check_pending_grant(chunk)
    }

    fn check_pending_grant(&self, chunk: &Chunk) -> Result<(), Broken> {
        let Some(grant) = &chunk.pending else { return Ok(()) };
        let within = |some: &[ServerId], all: &[ServerId]| some.iter().all(|server| all.contains(server));
        let never = chunk.confirmed == ChunkVersion::NONE;
        let is_listed = self.has(Table::System, &system::pending_grant_key(chunk.handle));
        require(is_listed, "the pending grant is not on the list")?;
        require(grant.version == chunk.version, "the pending grant has a wrong version")?;
        require(
            grant.fresh == never,
            "members must start empty if and only if the chunk was never confirmed",
        )?;
        require(
            self.are_distinct_servers(&grant.members),
            "a member of the pending grant is unknown or named twice, or there are too many",
        )?;
        require(
            self.are_distinct_servers(&grant.base) && within(&grant.base, &grant.members),
            "the base names a server twice, or one that is no member",
        )?;
        // Former members can be in the base only if the grant allows no mutations. Any server can decode shards.
        require(
            never || within(&grant.base, &chunk.members) || !grant.writer || chunk.coded().is_some(),
            "the base has a server that is not a confirmed member",
        )?;
        require(grant.base.contains(&grant.primary), "the primary is not in the base")?;
        require(chunk.lease.is_none(), "the chunk has a lease and a pending grant")
    }

    fn are_distinct_servers(&self, servers: &[ServerId]) -> bool {
        servers.len() <= REPLICATION_MAX as usize
            && servers.iter().collect::<BTreeSet<_>>().len() == servers.len()
            && servers.iter().all(|server| self.has(Table::System, &system::server_key(*server)))
    }

    fn check_session_row(&self, key: &[u8], value: &[u8]) -> Result<(), Broken> {
        let client = ClientId::from_raw(leading_number(key)?);
        if key != format::session_key(client) {
            decoded::<StoredReply>(value)?;
            return require(
                self.has(Table::Session, &format::session_key(client)),
                "the reply has no session",
            );
        }
        let session: Session = decoded(value)?;
        require(session.client == client, WRONG_KEY)?;
        let will_expire = self.has(Table::System, &system::session_expiry_key(session.expires_at, client));
        require(will_expire, "the session is not on the list of expiry times")
    }

    fn check_trash_row(&self, key: &[u8], trashed: &TrashRecord) -> Result<(), Broken> {
        require(key == format::trash_key(trashed.collect_at, trashed.entry), WRONG_KEY)?;
        let entry = self.entry(trashed.entry, "the deleted entry does not exist")?;
        let is_deleted = entry.place == Place::Trash { collect_at: trashed.collect_at };
        require(is_deleted, "the trash has an entry that is elsewhere")
    }

    fn check_system_row(&self, key: &[u8], value: &[u8]) -> Result<(), Broken> {
        match key.split_first() {
            Some((&system::PENDING, handle)) => {
                let chunk = read::chunk(self.view, ChunkHandle::from_raw(leading_number(handle)?));
                require(chunk.is_ok_and(|chunk| chunk.pending.is_some()), "the listed grant is not pending")
            }
            Some((&system::ORIGINS, copy)) => {
                let origin: CopyOrigin = decoded(value)?;
                let exist =
                    self.has(Table::Chunk, copy) && self.has(Table::Chunk, &format::chunk_key(origin.handle));
                require(exist, "the copy or the chunk that it was made from does not exist")
            }
            Some((&system::SESSION_ENDS, _)) => {
                let (expires_at, client) = system::parse_session_expiry_key(key).ok_or(WRONG_KEY)?;
                let session = read::session(self.view, client);
                require(
                    session.is_ok_and(|session| session.expires_at == expires_at),
                    "no session ends at this time",
                )
            }
            Some(_) | None => Ok(()),
        }
    }
}
