//! Founds a new group of masters with a single member, while no master runs. The state comes from a backup,
//! or from the directory of a surviving master.
//!
//! The new master gets a new id, so no former master is taken for a member. The new group uses only log indexes, terms
//! and ids that the former group can't have used, so clients and chunkservers never see a number twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use gfs_proto::id::{ClusterId, LogIndex, MasterId, Uuid};
use gfs_proto::time::{UnixMs, to_millis};
use gfs_proto::work::Workers;
use gfs_proto::{Environment, Error, Result};
use gfs_state::admin::access;
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::own_volume;
use gfs_state::schema::access::AccessChange;
use gfs_state::schema::command::ACCESS_LEVEL;
use gfs_state::{Command, Proposal};
use openraft::EntryPayload;
use openraft::storage::RaftLogReader as _;

use super::backup::BackupReader;
use crate::identity::{self, DataDir, MemberIdentity, directory_error};
use crate::new_keys::prepare_with_new_keys;
use crate::new_volume::RestoredVolume;
use crate::reports::cluster_version::BEFORE_FILES;
use crate::start::{drop_superseded_tail, log_owner};
use crate::storage::log::{LogReader, LogStore, next_index};
use crate::storage::state_machine::{Notifiers, StateMachine};
use crate::storage::store::StateStore;
use crate::storage::types::{
    EncodedProposal, Entry, LeaderId, LogId, LogLeader, MasterNode, Membership as Group, StoredMembership,
    Vote,
};
use crate::{Member, membership};

const LOG_TARGET: &str = "gfs_master::raft::admin::new_group";

/// Upper limit for the average log entries per millisecond. Estimates how many the restored state may lack.
const ENTRIES_PER_MS: u64 = 16;
/// Number of log entries that are read at a time.
const PIECE_ENTRIES: u64 = 1024;
/// How many of the masters that were registered last are told to stop. More than a group has members.
const FORMER_MASTERS_MAX: usize = 32;
const CACHE_BYTES: usize = 64 << 20;
/// Subdirectory of the data directory, for a state that is being restored.
const UNFINISHED: &str = "restoring";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FoundedGroup {
    /// The cluster's id, which stays the same.
    pub cluster: ClusterId,
    /// Id of the group's only master.
    pub master: MasterId,
    /// The new group has everything that was acknowledged before this date.
    pub date: UnixMs,
    /// Set if the group is a volume.
    pub volume: Option<RestoredVolume>,
}

fn restored_volume(state: &StateStore, cluster: ClusterId) -> Result<Option<RestoredVolume>> {
    Ok(own_volume(&state.view())?.map(|own| RestoredVolume {
        path: own.path,
        root_masters: own.root_masters,
        group: own.group,
        cluster,
        root_cluster: own.root_cluster,
    }))
}

/// Summary of a stopped master's data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoppedMaster {
    pub cluster: ClusterId,
    pub id: MasterId,
    /// All members of the group, as far as this master knows.
    pub members: Vec<Member>,
    /// Term and index of the master's last log entry. Among several stopped masters, the one with the highest
    /// pair has the newest state.
    pub last: (u64, LogIndex),
    /// Date of the last command in the log.
    pub date: UnixMs,
}

/// Who may use a restored cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoredAccess {
    AsInBackup,
    /// The cluster is secured. If the backup has no keys, it gets new ones, and its chunkservers need an invitation.
    Closed,
}

/// Creates the data directory of a new group's first master from a backup. Refuses a damaged backup and a directory in
/// use. After an error, the same directory can be used for another attempt.
#[gfs_proto::boxed]
pub async fn restore_with_access(
    backup: impl Read + Send + 'static,
    dir: &Path,
    address: &str,
    access: RestoredAccess,
    environment: &Environment,
) -> Result<FoundedGroup> {
    let dir = dir.to_owned();
    let address = address.to_owned();
    let environment = environment.clone();
    let workers = environment.workers.clone();
    workers.run(move || restore_blocking(backup, &dir, &address, access, &environment)).await?
}

fn restore_blocking(
    backup: impl Read,
    dir: &Path,
    address: &str,
    access: RestoredAccess,
    environment: &Environment,
) -> Result<FoundedGroup> {
    // Check the beginning of the backup before changing the directory: this finds most mistakes.
    let (reader, head) = BackupReader::open(backup)?;
    let cluster = ClusterId::from_hex(&head.cluster)
        .ok_or_else(|| Error::bad_argument("the backup is damaged: its cluster id is invalid"))?;
    if access == RestoredAccess::Closed && !head.volume.is_empty() {
        return Err(Error::bad_argument(
            "this is the backup of a volume (a metadata volume), whose masters get their keys from the cluster's main group of masters: use --invited instead of --secured",
        ));
    }
    let mut data_dir = DataDir::open(dir, &*environment.random)?;
    if data_dir.member().is_some() || data_dir.log_dir().exists() || data_dir.state_dir().exists() {
        return Err(directory_error(dir, "it belongs to a master already: choose an empty directory"));
    }
    let unfinished = dir.join(UNFINISHED);
    let cleared = match fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => fs::create_dir(&unfinished),
    };
    cleared
        .and_then(|()| gfs_proto::access::forget_credentials(dir))
        .map_err(|error| directory_error(dir, error))?;
    let log = unfinished.join("log");
    let state = unfinished.join("state");
    let restored = (|| {
        let checkpoint = reader.unpack(&head, unfinished.join("received"))?;
        let store =
            StateStore::open(&state, CACHE_BYTES, &environment.workers).map_err(Error::unavailable)?;
        store.install(checkpoint.meta(), &checkpoint).map_err(Error::unavailable)?;
        drop(checkpoint);
        let volume = restored_volume(&store, cluster)?;
        let new =
            FirstMaster { uuid: data_dir.uuid(), address, date: environment.clock.wall(), term: 0, access };
        let (master, vote) = found_group(&Arc::new(store), &new, &environment.workers)?;
        let member = MemberIdentity { cluster, id: master };
        LogStore::set_owner_and_vote(&log, &log_owner(member, data_dir.uuid()), &vote)
            .map_err(Error::unavailable)?;
        // Write the identity last: until then the directory belongs to no master, so no master starts with an
        // incomplete state.
        fs::rename(&state, data_dir.state_dir())
            .and_then(|()| fs::rename(&log, data_dir.log_dir()))
            .and_then(|()| crate::storage::store::sync_dir(dir))
            .map_err(|error| directory_error(dir, error))?;
        data_dir.become_member(member)?;
        data_dir.mark_started()?;
        Ok(FoundedGroup { cluster, master, date: UnixMs::from_raw(head.date_ms), volume })
    })();
    if let Err(error) = fs::remove_dir_all(&unfinished) {
        tracing::warn!(target: LOG_TARGET, path = %unfinished.display(), %error, "could not delete the temporary files of a restore");
    }
    restored
}

/// Reads the data directory of a master without changing its state. Fails if the master is running.
#[gfs_proto::boxed]
pub async fn inspect_directory(dir: &Path, environment: &Environment) -> Result<StoppedMaster> {
    Ok(OpenedDirectory::open(dir, environment).await?.survivor)
}

/// Makes the master of this directory the only member of its group. The master keeps its state and gets a new id. Fails
/// like [`inspect_directory`]; after a disk error, the call can be repeated.
#[gfs_proto::boxed]
pub async fn recover_from_directory(dir: &Path, environment: &Environment) -> Result<FoundedGroup> {
    let OpenedDirectory { mut data_dir, state, mut reader, survivor, term } =
        OpenedDirectory::open(dir, environment).await?;
    let workers = environment.workers.clone();
    let machine = StateMachine::new(state.clone(), Notifiers::new(state.last_applied().0), workers.clone());
    // Apply the rest of the log: clients may have received acknowledgements for entries that this master has
    // not applied.
    let mut next = next_index(state.last_applied().0);
    loop {
        let entries = read_next_entries(&mut reader, next).await?;
        let Some(last) = entries.last().map(|entry| entry.log_id.index) else { break };
        next = last + 1;
        let items = entries.into_iter().map(|entry| (entry, None)).collect();
        machine.apply_batch(items).map_err(Error::unavailable)?;
    }
    drop((machine, reader));
    let uuid = Uuid::from_bytes(environment.random.bits128());
    let own = survivor.members.iter().find(|member| member.id == survivor.id);
    let address = own.map(|member| member.address.clone()).unwrap_or_default();
    let date = environment.clock.wall();
    let founding = move || {
        let (master, vote) = found_group(
            &state,
            &FirstMaster { uuid, address: &address, date, term, access: RestoredAccess::AsInBackup },
            &workers,
        )?;
        let volume = restored_volume(&state, survivor.cluster)?;
        drop(state);
        let member = MemberIdentity { cluster: survivor.cluster, id: master };
        LogStore::set_owner_and_vote(&data_dir.log_dir(), &log_owner(member, uuid), &vote)
            .map_err(Error::unavailable)?;
        data_dir.assign_new_identity(uuid, member)?;
        Ok(FoundedGroup { cluster: survivor.cluster, master, date: survivor.date, volume })
    };
    environment.workers.run(founding).await?
}

struct OpenedDirectory {
    survivor: StoppedMaster,
    /// The highest term in which this master has voted.
    term: u64,
    reader: LogReader,
    state: Arc<StateStore>,
    /// Dropped last: the directory stays locked until the stores are closed.
    data_dir: DataDir,
}

impl OpenedDirectory {
    async fn open(dir: &Path, environment: &Environment) -> Result<Self> {
        if !identity::has_started(dir) {
            return Err(directory_error(dir, "no master has ever run with this directory"));
        }
        let data_dir = DataDir::open(dir, &*environment.random)?;
        let member = data_dir.member().ok_or_else(|| directory_error(dir, "it belongs to no master"))?;
        let failed = |error: io::Error| directory_error(dir, error);
        // Read the owner from the log: after an interrupted recovery, it differs from `member` in the identity file.
        let owner = LogStore::owner(&data_dir.log_dir()).map_err(failed)?;
        let mut log = LogStore::reopen(&data_dir.log_dir(), &owner, &environment.workers).map_err(failed)?;
        let state =
            StateStore::open(&data_dir.state_dir(), CACHE_BYTES, &environment.workers).map_err(failed)?;
        let (applied, stored) = state.last_applied();
        drop_superseded_tail(&mut log, applied).await.map_err(failed)?;
        let last = log.shared().last_log_id().max(applied).ok_or_else(|| {
            directory_error(
                dir,
                "its Raft log and its metadata are both empty, so there is nothing to recover",
            )
        })?;
        let mut reader = LogReader::new(log.shared().clone());
        let vote = reader.read_vote().await.map_err(failed)?;
        let mut date = read::clock(&state.view())?;
        let mut group = stored.membership().clone();
        let mut next = next_index(applied);
        loop {
            let entries = read_next_entries(&mut reader, next).await?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            for entry in entries {
                match entry.payload {
                    EntryPayload::Membership(new) => group = new,
                    EntryPayload::Normal(operation) => {
                        let proposal = Proposal::decode(&operation.0);
                        date = date.max(proposal.map_or(date, |proposal| proposal.now));
                    }
                    EntryPayload::Blank => {}
                }
            }
        }
        let survivor = StoppedMaster {
            cluster: member.cluster,
            id: member.id,
            members: membership::members_of(&StoredMembership::new(None, group)),
            last: (last.leader_id.term, LogIndex::from_raw(last.index)),
            date,
        };
        let term = vote.map_or(0, |vote| vote.leader_id.term);
        Ok(Self { data_dir, state: Arc::new(state), reader, survivor, term })
    }
}

/// Reads the next log entries from index `from` on. The result is empty at the end of the log.
async fn read_next_entries(reader: &mut LogReader, from: u64) -> Result<Vec<Entry>> {
    let entries = reader.limited_get_log_entries(from, from.saturating_add(PIECE_ENTRIES)).await;
    let entries = entries.map_err(Error::unavailable)?;
    match entries.first() {
        Some(first) if first.log_id.index != from => Err(Error::unavailable(
            "the log is damaged: it lacks entries that have not been applied to this master's metadata yet",
        )),
        Some(_) | None => Ok(entries),
    }
}

/// The first master of a new group.
struct FirstMaster<'a> {
    uuid: Uuid,
    address: &'a str,
    date: UnixMs,
    /// The highest term that the master has voted in. The new group uses a higher one.
    term: u64,
    access: RestoredAccess,
}

/// Adds a new master to the state and makes it the only member, durably. Returns the master's id, and the
/// vote that makes it the leader.
fn found_group(
    store: &Arc<StateStore>,
    new: &FirstMaster<'_>,
    workers: &Workers,
) -> Result<(MasterId, Vote)> {
    let (last, _) = store.last_applied();
    let last = last.ok_or_else(|| {
        Error::bad_argument(
            "can't create a group of masters: the backup or data directory contains no metadata",
        )
    })?;
    let clock = read::clock(&store.view())?;
    let level = read::cluster_level(&store.view())?;
    let term = last.leader_id.term.max(new.term) + 1;
    // Skip the indexes of entries that may be lost: clients refuse an index that is lower than one they have seen.
    let lost = to_millis(new.date.since(clock)).saturating_mul(ENTRIES_PER_MS);
    let mut index = last
        .index
        .checked_add(lost)
        .ok_or_else(|| Error::bad_argument("this machine's clock is far in the future: correct it"))?;
    let machine = StateMachine::new(store.clone(), Notifiers::new(Some(last)), workers.clone());
    let mut append = |payload| {
        index += 1;
        let entry = Entry { log_id: LogId::new(LogLeader::new(term), index), payload };
        machine.apply_batch(vec![(entry, None)]).map_err(Error::unavailable)
    };
    let command = |command| {
        EntryPayload::Normal(EncodedProposal(Proposal::internal(new.date, command).encode().into()))
    };
    if level < BEFORE_FILES {
        append(command(Command::RaiseLevel { level: BEFORE_FILES }))?;
    }
    append(command(Command::SkipIds {}))?;
    // Guard session_outlives_restore: a session of the backup may have got locks and answers since.
    for client in read::first_sessions(&store.view(), usize::MAX)? {
        append(command(Command::CloseSession { client }))?;
    }
    let mut former: Vec<_> =
        read::masters(&store.view())?.into_iter().map(|row| (row.master, row.address)).collect();
    former.drain(..former.len().saturating_sub(FORMER_MASTERS_MAX));
    append(command(Command::BeginIncarnation { former }))?;
    if new.access == RestoredAccess::Closed {
        let open_metrics = access::settings(&store.view())?.is_some_and(|settings| settings.open_metrics);
        append(command(Command::RaiseLevel { level: ACCESS_LEVEL }))?;
        append(command(Command::ChangeAccess { change: prepare_with_new_keys(true, Vec::new())? }))?;
        append(command(Command::ChangeAccess {
            change: AccessChange::SetClosed { is_closed: true, open_metrics },
        }))?;
    }
    let address = new.address.to_owned();
    append(command(Command::RegisterMaster { uuid: new.uuid, address: address.clone(), shadow: false }))?;
    let known = read::masters(&store.view())?.into_iter().find(|known| known.uuid == new.uuid);
    let master = known.ok_or_else(|| Error::bad_argument(format!("invalid address {address:?}")))?.master;
    let nodes = BTreeMap::from([(master.raw(), MasterNode { address, shadow: false })]);
    let group = Group::new(vec![BTreeSet::from([master.raw()])], nodes).map_err(Error::internal)?;
    append(EntryPayload::Membership(group))?;
    // Build a checkpoint, because so far the changes are only in memory.
    store.build_checkpoint().map_err(Error::unavailable)?;
    Ok((master, Vote { leader_id: LeaderId { term, voted_for: master.raw() }, committed: true }))
}
