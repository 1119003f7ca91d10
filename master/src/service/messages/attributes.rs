//! Converts between the messages of the service `Files` and our own types.

use gfs_proto::coding::Code;
use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::time::UnixMs;
use gfs_proto::versions::RetentionMode;
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::{file_versions, permissions, read};
use gfs_state::metadata::extended_attributes;
use gfs_state::schema::address::Address;
use gfs_state::schema::attributes::{Changes, Condition, to_nanoseconds};
use gfs_state::schema::coding_rule::CodingRule;
use gfs_state::schema::command::{KindFilter, UNDO_LEVEL};
use gfs_state::schema::file_versions::{DefaultRetention, ObjectLock, Retention};
use gfs_state::{Entry, EntryKind, Rejected, View};

use super::convert;

/// Largest number of extended attributes that a lookup returns with an entry.
const EXTENDED_NAMES_MAX: usize = 4;
/// Longest extended attribute that a directory listing returns. It is short, because one message holds
/// thousands of entries.
pub(crate) const PAGED_VALUE_BYTES_MAX: usize = 1024;
/// A page of a listing with details ends when its extended attributes exceed this size.
const PAGED_DETAILS_BYTES_MAX: usize = 1 << 20;

pub(crate) fn parse_address(at: Option<&pb::Address>) -> Result<Address> {
    let at = at.ok_or_else(|| Error::bad_argument("the request does not name a file or directory"))?;
    Ok(Address { base: EntryId::from_raw(at.base), path: convert::parse_path(&at.path)?, follow: at.follow })
}

pub(crate) fn parse_kind(request: &pb::MakeRequest) -> Result<EntryKind> {
    let number = request.device;
    Ok(match request.kind() {
        pb::FileKind::File => EntryKind::File {},
        pb::FileKind::Directory => EntryKind::Directory {},
        pb::FileKind::Symlink => EntryKind::Symlink { target: request.target.clone() },
        pb::FileKind::Fifo => EntryKind::Fifo {},
        pb::FileKind::Socket => EntryKind::Socket {},
        pb::FileKind::CharacterDevice => EntryKind::CharacterDevice { number },
        pb::FileKind::BlockDevice => EntryKind::BlockDevice { number },
        pb::FileKind::Unspecified => {
            return Err(Error::bad_argument("the file type in the request is missing or unknown"));
        }
    })
}

pub(crate) fn parse_changes(changes: Option<pb::Changes>) -> Result<Changes> {
    let changes = changes.unwrap_or_default();
    let rule = changes.coding.map(parse_coding_rule).transpose()?;
    Ok(Changes {
        mode: changes.mode,
        owner: changes.owner,
        group: changes.group,
        modified: changes.modified_ns,
        accessed: changes.accessed_ns,
        modified_now: changes.modified_now,
        accessed_now: changes.accessed_now,
        replication: changes.replication,
        trash_ms: changes.trash_ms,
        entries_max: changes.entries_max,
        bytes_max: changes.bytes_max,
        extended: changes.extended.into_iter().map(|one| (one.name, one.value.into())).collect(),
        retention: changes.retention.map(parse_retention),
        legal_hold: changes.legal_hold,
        coding: (rule.is_some() || changes.inherits_coding).then_some(rule),
        ..Changes::default()
    })
}

pub(crate) fn parse_code(raw: u32) -> Result<Code> {
    Code::from_raw(raw)
        .ok_or_else(|| Error::bad_argument("the request's erasure code is invalid: use one such as 4+2"))
}

fn parse_coding_rule(pb::CodingRule { code, after_ms, racks }: pb::CodingRule) -> Result<CodingRule> {
    if code == 0 {
        return Ok(CodingRule { code: None, after_ms: 0, racks: None });
    }
    let code = parse_code(code)?;
    if racks.is_some_and(|racks| racks > u32::from(code.parity())) {
        let most = code.parity();
        return Err(Error::bad_argument(format!(
            "the erasure code {code} can't survive the loss of as many racks as the setting `racks` asks for: choose at most racks={most}, or a code with more parity shards"
        )));
    }
    Ok(CodingRule { code: Some(code), after_ms, racks })
}

pub(crate) fn describe_coding_rule(CodingRule { code, after_ms, racks }: CodingRule) -> pb::CodingRule {
    pb::CodingRule { code: code.map_or(0, Code::raw), after_ms, racks }
}

/// Like [`parse_changes`], for a file that may replace another one.
pub(crate) fn parse_changes_of_replacement(changes: Option<pb::Changes>, level: u32) -> Result<Changes> {
    let Some(asked) = changes.as_ref().filter(|_| level >= UNDO_LEVEL) else { return parse_changes(changes) };
    let pb::Changes { inherits_mode, inherits_owner, inherits_group, .. } = *asked;
    Ok(Changes { inherits_mode, inherits_owner, inherits_group, ..parse_changes(changes)? })
}

pub(crate) fn parse_retention(retention: pb::Retention) -> Retention {
    Retention {
        mode: RetentionMode::compliance_if(retention.is_compliance),
        until: UnixMs::from_raw(retention.until_ms),
    }
}

pub(crate) fn parse_object_lock(lock: pb::ObjectLock) -> Result<ObjectLock> {
    if lock.longest_ms == Some(0) {
        return Err(Error::bad_argument("longest-retention must be greater than 0"));
    }
    let mode = RetentionMode::compliance_if(lock.is_compliance);
    let default =
        lock.default_ms.map(|period_ms| DefaultRetention { mode, period_ms, is_in_years: lock.is_in_years });
    Ok(ObjectLock { default, longest_ms: lock.longest_ms.unwrap_or(0) })
}

pub(crate) fn describe_object_lock(lock: ObjectLock) -> pb::ObjectLock {
    pb::ObjectLock {
        default_ms: lock.default.map(|default| default.period_ms),
        is_compliance: lock.default.is_some_and(|default| default.mode == RetentionMode::Compliance),
        is_in_years: lock.default.is_some_and(|default| default.is_in_years),
        longest_ms: Some(lock.longest_ms),
    }
}

/// Converts a condition on an entry. Without a condition, any entry is accepted.
pub(crate) fn parse_condition(condition: Option<pb::Condition>) -> Condition {
    let condition = condition.unwrap_or_default();
    Condition { id: EntryId::from_raw(condition.id), change: condition.change }
}

/// Which kinds of entries a request may remove.
pub(crate) fn parse_removable_kinds(request: &pb::RemoveRequest) -> Result<KindFilter> {
    match (request.only_directory, request.only_file) {
        (true, true) => Err(Error::bad_argument("only_directory and only_file can't both be set")),
        (true, false) => Ok(KindFilter::Directory {}),
        (false, true) => Ok(KindFilter::File {}),
        (false, false) => Ok(KindFilter::Any {}),
    }
}

pub(crate) fn kind_to_message(kind: &EntryKind) -> pb::FileKind {
    match kind {
        EntryKind::File {} => pb::FileKind::File,
        EntryKind::Directory {} => pb::FileKind::Directory,
        EntryKind::Symlink { .. } => pb::FileKind::Symlink,
        EntryKind::Fifo {} => pb::FileKind::Fifo,
        EntryKind::Socket {} => pb::FileKind::Socket,
        EntryKind::CharacterDevice { .. } => pb::FileKind::CharacterDevice,
        EntryKind::BlockDevice { .. } => pb::FileKind::BlockDevice,
    }
}

/// An entry of `view` as clients see it.
pub(crate) fn describe_entry(view: &ReadView, entry: &Entry) -> Result<pb::Attributes, Rejected> {
    Ok(describe_for_actor(view, entry, is_settled(view, entry)?))
}

/// Like [`describe_entry`] for each entry. Most files have one chunk, and their rows are read in batches.
pub(crate) fn describe_entries(view: &ReadView, entries: &[Entry]) -> Result<Vec<pb::Attributes>, Rejected> {
    let is_small = |entry: &Entry| entry.is_file() && entry.chunk_count == 1 && entry.length().is_some();
    let small: Vec<EntryId> = entries.iter().filter(|&entry| is_small(entry)).map(|entry| entry.id).collect();
    let writable = write_tracking::files_with_writable_first_chunk(view, &small)?;
    let mut files = Vec::with_capacity(entries.len());
    for entry in entries {
        let settled = if is_small(entry) { !writable.contains(&entry.id) } else { is_settled(view, entry)? };
        files.push(describe_for_actor(view, entry, settled));
    }
    Ok(files)
}

fn describe_for_actor(view: &ReadView, entry: &Entry, settled: bool) -> pb::Attributes {
    let mut file = entry_to_attributes(entry, settled);
    // The paths may be private.
    if view.actor().is_none_or(|actor| actor.owns(entry) && actor.confinement.is_none()) {
        let describe = |(path, since): &(String, UnixMs)| pb::EarlierPath {
            path: file_versions::resolve_earlier_path(view, path).unwrap_or_default(),
            since_ns: to_nanoseconds(*since),
        };
        file.earlier_paths = entry.more.earlier_paths.iter().map(describe).collect();
    }
    file
}

/// The entry in the result of a command, as clients see it. `view` is a later state, in which others may have changed
/// or deleted the entry. The command has happened nevertheless, so this can't fail.
pub(crate) fn describe_committed_entry(view: &ReadView, entry: &Entry) -> pb::Attributes {
    let is_still_settled =
        |present: Entry| present.length() == entry.length() && is_settled(view, &present) == Ok(true);
    let settled = if entry.chunk_count == 0 {
        entry.length().is_some()
    } else {
        read::entry(view, entry.id).is_ok_and(is_still_settled)
    };
    entry_to_attributes(entry, settled)
}

/// Whether the length of an entry is exact. The entry must have been read from `view`.
fn is_settled(view: &ReadView, entry: &Entry) -> Result<bool, Rejected> {
    Ok(entry.length().is_some() && !write_tracking::may_have_unrecorded_growth(view, entry)?)
}

fn entry_to_attributes(entry: &Entry, settled: bool) -> pb::Attributes {
    let more = &entry.more;
    let replication = if entry.is_directory() { more.replication } else { entry.replication };
    let (target, device) = match &entry.kind {
        EntryKind::Symlink { target } => (target.clone(), 0),
        EntryKind::CharacterDevice { number } | EntryKind::BlockDevice { number } => (String::new(), *number),
        EntryKind::File {} | EntryKind::Directory {} | EntryKind::Fifo {} | EntryKind::Socket {} => {
            (String::new(), 0)
        }
    };
    pb::Attributes {
        id: entry.id.raw(),
        kind: kind_to_message(&entry.kind).into(),
        name: entry.name().to_owned(),
        parent: entry.parent().map(EntryId::raw).unwrap_or_default(),
        length: entry.length(),
        created_ns: to_nanoseconds(entry.created_at),
        modified_ns: entry.modified_ns(),
        changed_ns: entry.changed_ns(),
        accessed_ns: more.accessed,
        change: more.change,
        mode: entry.mode(),
        owner: more.owner,
        group: more.group,
        links: entry.link_count(),
        chunk_count: entry.chunk_count,
        replication: Some(replication).filter(|replicas| *replicas > 0),
        trash_ms: more.trash_ms,
        coding: more.coding.map(describe_coding_rule),
        target,
        device,
        settled,
        extended: Vec::new(),
        is_stub: entry.is_stub(),
        versioning: pb::Versioning::from(more.versioning).into(),
        lock: more.lock.map(describe_object_lock),
        has_version_id: more.has_version_id,
        is_old_version: entry.file_version_key().is_some(),
        is_immutable: more.is_immutable,
        retention: more.retention.map(|retention| pb::Retention {
            is_compliance: retention.mode == RetentionMode::Compliance,
            until_ms: retention.until.raw(),
        }),
        legal_hold: more.legal_hold,
        current_since_ns: more.current_since.map(to_nanoseconds),
        earlier_paths: Vec::new(),
        has_all_extended: more.extended == 0,
        written_ns: entry.is_file().then(|| to_nanoseconds(entry.modified_at)),
        first_chunk: 0,
    }
}

pub(crate) fn check_extended_names(names: &[String]) -> Result<&[String]> {
    if names.len() > EXTENDED_NAMES_MAX {
        return Err(Error::bad_argument(format!(
            "one lookup can ask for at most {EXTENDED_NAMES_MAX} extended attributes"
        )));
    }
    Ok(names)
}

/// An entry as clients see it, with the extended attributes in `names`. Omits attributes that the entry
/// lacks or the caller may not read, and values longer than `bytes_max`.
pub(crate) fn describe_with_extended(
    view: &ReadView,
    entry: &Entry,
    names: &[String],
    bytes_max: usize,
) -> Result<pb::Attributes, Rejected> {
    let mut file = describe_entry(view, entry)?;
    add_extended(view, entry, names, bytes_max, &mut file)?;
    Ok(file)
}

/// Adds the extended attributes of [`describe_with_extended`] to the description of an entry.
pub(crate) fn add_extended(
    view: &ReadView,
    entry: &Entry,
    names: &[String],
    bytes_max: usize,
    file: &mut pb::Attributes,
) -> Result<(), Rejected> {
    if names.is_empty()
        || entry.more.extended == 0
        || permissions::check_read_extended(view, entry, "").is_err()
    {
        return Ok(());
    }
    for name in names.iter().filter(|name| permissions::is_attribute_visible(view, name)) {
        let value = extended_attributes::find(view, entry.id, name)?.filter(|value| value.len() <= bytes_max);
        file.extended.extend(value.map(|value| pb::Extended { name: name.clone(), value: value.into() }));
    }
    Ok(())
}

/// Adds the details to the descriptions in a page of a listing. Returns how many entries fit into the page.
pub(crate) fn add_details(
    view: &ReadView,
    entries: &[Entry],
    files: &mut [pb::Attributes],
) -> Result<usize, Rejected> {
    let mut bytes = 0;
    for (count, (entry, file)) in entries.iter().zip(files).enumerate() {
        if bytes > PAGED_DETAILS_BYTES_MAX {
            return Ok(count);
        }
        if entry.chunk_count > 0 {
            file.first_chunk = read::file_chunk(view, entry.id, ChunkIndex::default())?.raw();
        }
        if entry.more.extended > 0 && permissions::check_read_extended(view, entry, "").is_ok() {
            let all = extended_attributes::list(view, entry.id)?.into_iter();
            let visible = all.filter(|(name, _)| permissions::is_attribute_visible(view, name));
            file.extended = visible.map(|(name, value)| pb::Extended { name, value: value.into() }).collect();
            file.has_all_extended = true;
            bytes += file.extended.iter().map(|one| one.name.len() + one.value.len()).sum::<usize>();
        }
    }
    Ok(entries.len())
}

/// Whether an entry meets the conditions of a search, apart from those on its name.
pub(crate) fn matches_search(search: &pb::FindRequest, entry: &Entry) -> bool {
    let modified = entry.modified_ns();
    let is_long_enough = |least: u64| entry.length().is_some_and(|length| length >= least);
    let is_short_enough = |most: u64| entry.length().is_some_and(|length| length <= most);
    (search.kinds.is_empty() || search.kinds.contains(&kind_to_message(&entry.kind).into()))
        && search.length_min.is_none_or(is_long_enough)
        && search.length_max.is_none_or(is_short_enough)
        && search.modified_min_ns.is_none_or(|first| modified >= first)
        && search.modified_max_ns.is_none_or(|last| modified <= last)
}
