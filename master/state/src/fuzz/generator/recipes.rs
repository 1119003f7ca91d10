//! How to make each command of the log from random values.

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ClusterId, EntryId, MasterId};
use gfs_proto::locks::ranges::{LockMode, Span};
use gfs_proto::locks::{LockKind, LockRange, LockTarget};
use gfs_proto::size::{CHUNK_BYTES_MIN, ChunkBytes};
use gfs_proto::time::UnixMs;
use gfs_state::lookup::{locks, read};
use gfs_state::schema::actor::{Actor, ActorKind};
use gfs_state::schema::checks::{Fault, Round};
use gfs_state::schema::command::{ATTRIBUTES_LEVEL, LEVEL};
use gfs_state::schema::locks::HolderInfo;
use gfs_state::{
    AttributeChange, Command, Entry, Framed, GrantStep, KindFilter, ServerDirectories, SmallFile,
    TruncatedCopy, WriteReport,
};

use super::pick::Pick;
use super::{Scope, frozen_ends, share_links, volumes};

/// How often a command is made, relative to the others, and the function that makes it.
type Recipe = (u64, fn(&mut Pick<'_, '_>) -> Command);

/// The commands of [`Scope::Modeled`].
const MODELED: &[Recipe] = &[
    (3, |pick| Command::OpenSession { nonce: [pick.dice.byte() & 3; 16] }),
    (2, |pick| Command::RenewSession { client: pick.client() }),
    (1, |pick| Command::CloseSession { client: pick.client() }),
    (1, |pick| Command::ExpireSessions { limit: pick.limit() }),
    (4, |pick| Command::Mkdir { path: pick.target_path(), parents: pick.coin() }),
    (5, |pick| Command::Create { path: pick.target_path(), replication: pick.count(3) }),
    (3, |pick| Command::Delete { path: pick.existing_path(), recursive: pick.coin() }),
    (4, |pick| Command::Rename {
        source: pick.existing_path(),
        target: pick.target_path(),
        replace: pick.coin(),
    }),
    (3, |pick| Command::Undelete { entry: pick.deleted_entry(), target: pick.target_path() }),
    (2, |pick| Command::Expedite { entry: pick.deleted_entry() }),
    (3, |pick| Command::CollectTrash { limit: pick.limit() }),
    (6, add_chunk),
    (8, prepare_grant),
    (10, confirm_grant),
    (2, extend_leases),
    (2, |pick| {
        let chunk = pick.chunk();
        let server = pick.one_of_servers(&chunk.members);
        Command::AcceptReplica { handle: chunk.handle, expected_version: chunk.version, server }
    }),
    (2, |_| Command::ReserveChunk {}),
    (6, copy_chunk),
    (5, |pick| Command::Snapshot { source: pick.existing_path(), target: pick.target_path() }),
    (3, |pick| Command::BeginSnapshot {
        source: pick.existing_path(),
        target: pick.target_path(),
        request: pick.request(),
    }),
    (1, build_snapshot),
    (1, |pick| Command::AbandonSnapshot { root: snapshot_root(pick), handle: pick.chunk().handle }),
    (3, |pick| match read::cluster_level(pick.view) {
        Ok(ATTRIBUTES_LEVEL..) => Command::Fill { limit: pick.limit() },
        Ok(_) | Err(_) => Command::RaiseLevel { level: ATTRIBUTES_LEVEL },
    }),
];

const OTHERS: &[Recipe] = &[
    (1, bootstrap),
    (2, open_user_session),
    (2, |pick| Command::RaiseLevel { level: pick.count(LEVEL + 1) }),
    (1, |pick| Command::Fill { limit: pick.limit() }),
    (1, |pick| Command::RegisterServer { uuid: pick.uuid(), address: pick.text(), rack: pick.text() }),
    (1, |pick| Command::ReadmitServer {
        server: pick.server(),
        uuid: pick.uuid(),
        address: pick.text(),
        rack: pick.text(),
    }),
    (1, |pick| Command::RegisterMaster { uuid: pick.uuid(), address: pick.text(), shadow: pick.coin() }),
    (1, |pick| {
        let directories = ServerDirectories { boot: [1; 16], directories: Vec::new() };
        Command::NoteDirectories { server: pick.server(), directories }
    }),
    (1, |pick| Command::PlanServer {
        server: pick.server(),
        drains: pick.coin().then(|| pick.coin()),
        maintenance_until: pick.coin().then(|| UnixMs::from_raw(pick.number(9))),
    }),
    (1, |pick| Command::SetMinReplicas { replicas: pick.count(4) }),
    (1, |pick| Command::SetLostAfter { lost_after_ms: pick.number(99) }),
    (1, |pick| Command::SetRepairRate { bytes_per_second: pick.number(99) }),
    (4, |pick| Command::ChangeAccess { change: access_change(pick) }),
    (1, |_| Command::SkipIds {}),
    (1, |_| Command::ReleaseSkipped {}),
    (2, command_of_checks),
    (12, |pick| Command::Make {
        at: pick.target_address(),
        kind: pick.kind(),
        parents: pick.coin(),
        changes: pick.changes(),
    }),
    (3, |pick| Command::CopyFile { file: pick.file(), target: pick.target_address() }),
    (7, |pick| Command::Link { at: pick.existing_address(), target: pick.target_address() }),
    (5, |pick| Command::Remove {
        at: pick.existing_address(),
        recursive: pick.coin(),
        only: match pick.dice.below(8) {
            6 => KindFilter::File {},
            7 => KindFilter::Directory {},
            _ => KindFilter::Any {},
        },
        forever: pick.coin(),
        condition: pick.condition(),
    }),
    (9, move_entry),
    (5, |pick| Command::Change {
        at: pick.existing_address(),
        condition: pick.condition(),
        changes: pick.changes(),
    }),
    (5, |pick| Command::SetExtended {
        at: pick.existing_address(),
        name: pick.text(),
        value: (!pick.one_in(4)).then(|| vec![7; [0, 1, 300, 40_000, 70_000][pick.dice.index(5)]]),
        must_be_new: pick.one_in(4),
        must_exist: pick.one_in(8),
    }),
    (3, |pick| Command::Hold { file: pick.file(), client: pick.client() }),
    (2, |pick| Command::Release { file: pick.file(), client: pick.client() }),
    (1, |pick| Command::FollowGoal { limit: pick.limit() }),
    (8, note_writes),
    (7, truncate),
    (3, frozen_ends::confirm_revocation),
    (3, |pick| {
        let commands = [prepare_grant(pick), frozen_ends::confirm_revocation(pick), prepare_grant(pick)];
        Command::GrantSteps { steps: commands.iter().filter_map(GrantStep::of).map(Framed).collect() }
    }),
    (6, frozen_ends::change_end),
    (3, |pick| {
        let (file, index, chunk) = pick.chunk_of_a_file();
        Command::ExpectWrites { file, index, handle: chunk.handle }
    }),
    (1, |pick| {
        let chunk = pick.chunk();
        Command::AcceptOlder { handle: chunk.handle, expected_version: chunk.version, server: pick.server() }
    }),
    (1, |pick| {
        let chunk = pick.chunk();
        let members = pick.servers();
        let primary = pick.one_of_servers(&members);
        let base = vec![primary];
        Command::PrepareOlder {
            handle: chunk.handle,
            expected_version: chunk.version,
            members,
            base,
            primary,
        }
    }),
    (1, open_drafts),
    (9, publish_draft),
    (2, |pick| Command::Claim {
        directory: pick.id_of_entry_that(Entry::is_directory),
        client: pick.client(),
        ids: pick.count(4),
    }),
    (1, |pick| Command::Unclaim {
        client: pick.client(),
        directories: (1..9).map(EntryId::from_raw).collect(),
    }),
    (2, |pick| {
        let (file, index, lost) = pick.chunk_of_a_file();
        // After `SkipIds`, this handle is a skipped one.
        let copy = ChunkHandle::from_raw(pick.number(9).wrapping_add(1000));
        // As the leader does, always set `is_last` for the last chunk.
        let is_last = pick.coin()
            || read::entry(pick.view, file)
                .is_ok_and(|entry| entry.chunk_count.checked_sub(1) == Some(index.raw()));
        Command::ReplaceLost { file, index, lost: lost.handle, copy, members: pick.servers(), is_last }
    }),
    (7, super::events::queue_command),
    (6, lock),
    (3, unlock),
    (1, |pick| {
        let ended = locks::summary(pick.view).map(|all| all.ended).unwrap_or_default();
        Command::FreeLocks { client: pick.usually_one_of(ended).unwrap_or_else(|| pick.client()) }
    }),
    (10, super::versions::any_command),
    (5, |pick| Command::PutBack {
        entry: pick.deleted_entry(),
        target: pick.target_path(),
        as_old_version: pick.one_in(3),
    }),
    (1, |pick| Command::BeginRemoval {
        directory: pick.id_of_entry_that(Entry::is_directory),
        client: pick.client(),
    }),
    (
        1,
        |pick| {
            if pick.coin() {
                Command::BeginIncarnation { former: Vec::new() }
            } else {
                Command::EndRestore {}
            }
        },
    ),
    (1, |_| Command::DropSavedRows { limit: 2 }),
    (2, |pick| {
        let part = |_| Framed(AttributeChange { at: pick.existing_address(), changes: pick.changes() });
        Command::ChangeAll { parts: (0..3).map(part).collect() }
    }),
    (6, super::forms::prepare_form),
    (1, super::forms::restore_form),
    (8, share_links::add_or_end),
    (1, volumes::change_list),
    (1, volumes::change_volume),
];

pub(super) fn any_command(pick: &mut Pick<'_, '_>, scope: Scope) -> Command {
    let others = if scope == Scope::Modeled { &[] } else { OTHERS };
    let recipes = || MODELED.iter().chain(others);
    let mut roll = pick.dice.below(recipes().map(|(weight, _)| weight).sum());
    for (weight, make) in recipes() {
        match roll.checked_sub(*weight) {
            Some(rest) => roll = rest,
            None => return make(pick),
        }
    }
    Command::ReserveChunk {}
}

pub(super) fn bootstrap(pick: &mut Pick<'_, '_>) -> Command {
    Command::Bootstrap {
        cluster: ClusterId::from_bytes([0xaa + (pick.dice.byte() & 1); 16]),
        chunk_bytes: ChunkBytes::try_from(CHUNK_BYTES_MIN).unwrap_or(ChunkBytes::DEFAULT),
        replication: pick.limit(),
        trash_ms: pick.dice.number(),
        session_ms: pick.dice.number(),
        master: MasterId::from_raw(pick.number(32)),
        uuid: pick.uuid(),
        address: pick.text(),
    }
}

/// Often one that has locks, so that sessions meet.
fn lock_target(pick: &mut Pick<'_, '_>) -> LockTarget {
    let locked = if pick.one_in(4) { Vec::new() } else { locks::targets(pick.view, 4).unwrap_or_default() };
    pick.usually_one_of(locked).unwrap_or_else(|| LockTarget {
        file: pick.file(),
        kind: if pick.coin() { LockKind::Flock } else { LockKind::Fcntl },
    })
}

fn lock_range(pick: &mut Pick<'_, '_>) -> LockRange {
    let start = pick.number(8);
    let span = Span::new(start, start.saturating_add(pick.number(6))).unwrap_or(Span::WHOLE);
    LockRange { span, mode: if pick.coin() { LockMode::Shared } else { LockMode::Exclusive } }
}

fn lock(pick: &mut Pick<'_, '_>) -> Command {
    let about = HolderInfo {
        name: pick.text(),
        process: String::new(),
        user: String::new(),
        keeps_unused: pick.coin(),
    };
    Command::Lock {
        client: pick.client(),
        target: lock_target(pick),
        range: lock_range(pick),
        widens: pick.one_in(4),
        about,
    }
}

fn unlock(pick: &mut Pick<'_, '_>) -> Command {
    let kept = |pick: &mut Pick<'_, '_>| {
        (lock_target(pick), (0..pick.dice.below(3)).map(|_| lock_range(pick)).collect())
    };
    Command::Unlock {
        client: pick.client(),
        kept: (0..pick.dice.below(3)).map(|_| kept(pick)).collect(),
        changes_mark: pick.one_in(4),
    }
}

/// Ends an alarm if there is one, so that the commands that delete get their turn.
fn command_of_checks(pick: &mut Pick<'_, '_>) -> Command {
    if gfs_state::alarm(pick.view).is_ok_and(|alarm| alarm.is_some()) {
        return Command::ResumeDeletions {};
    }
    match pick.dice.below(5) {
        0 => Command::Compare { with_cache: pick.coin() },
        1 => Command::NoteRound { round: Round::default(), was_flawless: pick.coin() },
        2 => {
            let fault =
                Fault { text: pick.text(), masters: Vec::new(), rule: pick.coin().then(|| pick.text()) };
            Command::StopDeletions { faults: vec![fault] }
        }
        3 => Command::NoteBackup {},
        _ => Command::SetBackupPeriod { period_ms: pick.number(99) },
    }
}

fn snapshot_root(pick: &Pick<'_, '_>) -> EntryId {
    read::running_snapshot(pick.view).ok().flatten().map(|build| build.root).unwrap_or_default()
}

pub(super) fn build_snapshot(pick: &mut Pick<'_, '_>) -> Command {
    Command::BuildSnapshot { root: snapshot_root(pick), limit: pick.limit() }
}

fn add_chunk(pick: &mut Pick<'_, '_>) -> Command {
    let file = pick.file();
    let count = read::entry(pick.view, file).map_or(0, |entry| entry.chunk_count);
    let expected_count = if pick.one_in(8) { pick.count(3) } else { count };
    let members = pick.servers();
    Command::AddChunk { file, expected_count, primary: pick.one_of_servers(&members), members }
}

fn prepare_grant(pick: &mut Pick<'_, '_>) -> Command {
    // A copy can't be written at once, so it is worth more attempts.
    let copies = read::copies_with_origin(pick.view, 9).unwrap_or_default();
    let is_any = copies.is_empty() || pick.coin();
    let chunk =
        pick.chunk_that(|chunk| chunk.pending.is_none() && (is_any || copies.contains(&chunk.handle)));
    let fresh = (chunk.confirmed == ChunkVersion::NONE) ^ pick.one_in(16);
    let mut members = pick.servers();
    let mut base = if chunk.members.is_empty() { members.clone() } else { chunk.members };
    if !pick.one_in(8) {
        base.retain(|server| members.contains(server) || pick.coin());
        members.retain(|server| !base.contains(server));
        members.extend(&base);
    }
    let primary = pick.one_of_servers(&base);
    let writer = pick.one_in(3);
    Command::PrepareGrant {
        handle: chunk.handle,
        expected_version: chunk.version,
        members,
        base,
        primary,
        writer,
        fresh,
    }
}

fn confirm_grant(pick: &mut Pick<'_, '_>) -> Command {
    let chunk = pick.chunk_that(|chunk| chunk.pending.is_some());
    let lease_expires_at = pick.soon();
    if pick.one_in(4) {
        let sources = vec![pick.point_of(&chunk)];
        return Command::ConfirmUnasked {
            handle: chunk.handle,
            version: chunk.version,
            lease_expires_at,
            sources,
        };
    }
    Command::ConfirmGrant { handle: chunk.handle, version: chunk.version, lease_expires_at }
}

fn extend_leases(pick: &mut Pick<'_, '_>) -> Command {
    let chunks = (0..pick.dice.below(4)).map(|_| pick.chunk_that(|chunk| chunk.lease.is_some()));
    let leases = chunks.map(|chunk| (chunk.handle, chunk.version)).collect();
    Command::ExtendLeases { leases, expires_at: pick.soon() }
}

/// Reserves a handle first, if the copy would have none.
fn copy_chunk(pick: &mut Pick<'_, '_>) -> Command {
    let Some(reserved) = pick.reserved_handle() else { return Command::ReserveChunk {} };
    let copy = if pick.one_in(8) { ChunkHandle::from_raw(pick.number(12)) } else { reserved };
    let (file, index, old) = pick.chunk_of_a_file();
    Command::CopyChunk { file, index, old: old.handle, version: old.version, copy, members: old.members }
}

fn move_entry(pick: &mut Pick<'_, '_>) -> Command {
    let source = pick.existing_address();
    let target = pick.target_address();
    let replace = pick.coin();
    let condition = pick.condition();
    let length = pick.one_in(4).then(|| pick.length(pick.chunk_bytes()));
    let changes = pick.changes();
    if pick.one_in(4) {
        return Command::MoveIf {
            source,
            source_condition: pick.condition(),
            target,
            replace,
            condition,
            length,
            changes,
        };
    }
    Command::Move { source, target, replace, condition, length, changes }
}

fn note_writes(pick: &mut Pick<'_, '_>) -> Command {
    let chunk = pick.chunk_that(|chunk| chunk.confirmed > ChunkVersion::NONE);
    let length = if pick.one_in(4) { 0 } else { pick.length(2 * pick.chunk_bytes()) };
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    let writes = vec![WriteReport { handle: chunk.handle, point: pick.point_of(&chunk), length }];
    Command::NoteWrites { writes, is_final: pick.coin() }
}

/// Reserves a handle first, if the copy of the last chunk would have none.
pub(super) fn truncate(pick: &mut Pick<'_, '_>) -> Command {
    let Some(copy) = pick.reserved_handle() else { return Command::ReserveChunk {} };
    let file = pick.id_of_entry_that(|entry| entry.chunk_count > 0);
    let present = read::entry(pick.view, file).ok().and_then(|entry| entry.length()).unwrap_or_default();
    let length = pick.length(present).saturating_add(pick.one_in(16).into());
    let last = u32::try_from(length.saturating_sub(1) / pick.chunk_bytes()).unwrap_or(u32::MAX);
    let old = pick.chunk_at(file, ChunkIndex::from_raw(last));
    let cut = TruncatedCopy { old: old.handle, version: old.version, copy, members: old.members };
    Command::Truncate { file, length, cut: (!pick.one_in(4)).then_some(cut) }
}

fn open_drafts(pick: &mut Pick<'_, '_>) -> Command {
    let ranges = read::draft_ranges(pick.view).unwrap_or_default();
    let given_up = ranges.iter().filter(|_| pick.coin()).map(|range| range.from).collect();
    Command::OpenDrafts { count: pick.count(8), given_up }
}

/// Reserves handles first, if there are none for drafts.
fn publish_draft(pick: &mut Pick<'_, '_>) -> Command {
    let Some(handle) = pick.draft_handle() else { return open_drafts(pick) };
    let length = pick.length(pick.chunk_bytes());
    let members = if length == 0 { Vec::new() } else { pick.servers() };
    let at = pick.target_address();
    let changes = pick.changes();
    match pick.dice.below(6) {
        0 => Command::Publish {
            at,
            replace: pick.coin(),
            condition: pick.condition(),
            length,
            handle,
            members,
            changes,
        },
        1 => {
            let file = pick.id_of_entry_that(|entry| entry.is_file() && entry.chunk_count == 0);
            Command::PublishInto { file, length, handle, members }
        }
        2 => {
            let first = SmallFile { at, id: None, length, handle, members, changes };
            let handle = pick.draft_handle().unwrap_or(handle);
            let second = SmallFile { at: pick.target_address(), handle, ..first.clone() };
            Command::PublishAll { files: vec![Framed(first), Framed(second)] }
        }
        _ => {
            // After `Claim`, the last id is a reserved one.
            let next = read::counters(pick.view).map_or(0, |counters| counters.next_entry.raw());
            Command::Add {
                at,
                entry: EntryId::from_raw(next.wrapping_sub(1)),
                length,
                handle,
                members,
                changes,
            }
        }
    }
}

fn access_change(pick: &mut Pick<'_, '_>) -> gfs_state::schema::access::AccessChange {
    use gfs_proto::access::Fingerprint;
    use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey};

    use gfs_state::schema::access::{AccessChange, KeyProof, SecretBytes};

    let few = pick.number(4).to_le_bytes()[0];
    let hash = Fingerprint([few; 32]);
    let authority = CertificateAuthority { certificate: vec![few], key: PrivateKey(vec![few]) };
    let pass_root = SecretBytes(vec![few]);
    let name = format!("user-{}", pick.number(3));
    match pick.number(19) {
        0..=2 => {
            AccessChange::Prepare { authority, pass_root, is_closed: pick.coin(), servers: vec![pick.uuid()] }
        }
        3 => AccessChange::SetClosed { is_closed: pick.coin(), open_metrics: pick.coin() },
        4 => AccessChange::SetPlainData { is_plain: pick.coin() },
        5 => AccessChange::RaisePassEpoch { by: pick.number(4) },
        6 => AccessChange::AddAuthority { authority },
        7 => AccessChange::DropOldAuthority { pass_root },
        8 | 9 => {
            AccessChange::PutUser { user: share_links::any_user(pick), token: hash, replace: pick.coin() }
        }
        10 if few == 3 => AccessChange::RenewUser { name, expires: Some(UnixMs::from_raw(1)) },
        10 => AccessChange::RemoveUser { name },
        11 => AccessChange::Invite { secret: hash, for_masters: pick.coin() },
        12 => AccessChange::NoteKey { uuid: pick.uuid(), key: hash, proof: KeyProof::Invitation {} },
        13 => AccessChange::ConfirmAuthority { token: hash, authority: authority.fingerprint() },
        14 => AccessChange::EndInvitations {},
        15 => AccessChange::UpdateUser { user: share_links::any_user(pick) },
        16 => AccessChange::SetDisabled { name, is_disabled: pick.coin() },
        17 => AccessChange::SetShareLinks { is_on: pick.coin() },
        _ => AccessChange::Revoke { uuid: pick.uuid() },
    }
}

fn open_user_session(pick: &mut Pick<'_, '_>) -> Command {
    let token = pick.dice.below(4);
    // User 0 owns the entries that have no owner.
    let (kind, uid) = match token {
        0 => (ActorKind::User {}, 0),
        1 => (ActorKind::User {}, 1000),
        2 => (ActorKind::Host {}, 0),
        _ => (ActorKind::HostWithRoot {}, 0),
    };
    let actor = Actor { token, kind, uid, gid: uid, groups: vec![1], confinement: None };
    Command::OpenUserSession { nonce: [pick.dice.byte() & 7; 16], actor }
}
