//! The cluster versions, and what each of them allows.

/// The newest cluster version that this release knows. A master that finds an unknown command in the log
/// has to stop, so commands of a cluster version above 0 are proposed only after [`RaiseLevel`](super::Command::RaiseLevel).
///
/// - 0: tags 1 to 25
/// - 1: tags 26 to 33 and 40
/// - 2: tags 50 to 70. From this cluster version on, entries have attributes, and directories store the number and
///   size of the entries below them
/// - 3: tag 71
/// - 4: tags 72 to 79
/// - 5: tag 80. From this cluster version on, files get the date of the command, not the state's clock
/// - 6: tag 81
/// - 7: tags 82 to 85
/// - 8: tag 86
/// - 9: the changes of access from tag 12 on, and new results of older commands (see the constants below)
/// - 10: tags 87 to 92. While deletions are stopped, the commands that delete for good are refused
/// - 11: tags 93 to 95. The end of a session that has locks changes their rows
/// - 12: tags 96 to 100. Paths and ids that lead to another group are refused
/// - 13: tags 101 to 113. Directories can have versions, object locks and events. Tokens can be confined, or only for backups
/// - 14: no new tags. Each new leader waits before its first commit
/// - 15: no new tags. `NoteWrites` has new results for files of unknown length
/// - 16: tags 114 to 117. Deletions record what undoing them needs. Old versions follow `chmod` and inner quotas. Each
///   restore begins a new incarnation
/// - 17: tag 120. Chunks remember that they were shared. Large snapshots freeze nothing. The trash has an index of
///   paths
/// - 18: tag 130. An undeleted hard link that changes the mode of its file gives events for the other names.
///   The search for leases before the cut of a snapshot takes steps. Tokens can expire
/// - 19: no new tags. The search before the cut of a snapshot lists the leases that it finds. `Release` frees the quota
///   of an expired file
/// - 20: tags 131 and 132. Directories can have an erasure code, and chunks can have shards
/// - 21: tags 133 to 135. Final reports, replication changes, grants, snapshots and `ReplaceLost` check more
/// - 22: tags 136 and 137, and the changes of access from tag 15 on. Commands end share links, and close what enters a
///   private directory. `Hold` refuses an unfinished snapshot
/// - 23: tag 138. The earlier paths of a file begin at its directory with versions. No writer gets a chunk that a
///   running snapshot needs
/// - 24: tag 139. The chunks that a truncation has frozen and cut off are collected at once
/// - 25: no new tags. Snapshots keep hard links and raise the goals of their chunks, and large ones follow renames. `ReplaceLost`
///   spares chunks that were granted since the restore. Each restore skips ids of chunkservers. Each skip of ids has its
///   own range of handles
/// - 26: no new tags. Chunkservers fill holes without their log, and new shards have XXH3 hashes
pub const LEVEL: u32 = 26;

/// From this cluster version on, chunkservers store what older ones could not recover or read: see the list above.
pub const DATA_PATH_LEVEL: u32 = 26;

/// From this cluster version on, a snapshot keeps hard links and raises the goals of its chunks, and a large one finds its source
/// and its target's directory by their ids. For a large one, the version at its beginning counts.
pub const SNAPSHOT_IDS_LEVEL: u32 = 25;
/// From this cluster version on, each restore skips ids of chunkservers, and no orphan replaces a chunk that clients may have
/// written since.
pub const RESTORE_CHECKS_LEVEL: u32 = 25;

/// From this cluster version on, one command can prepare or confirm the grants of many chunks.
pub const GRANT_STEPS_LEVEL: u32 = 24;
/// From this cluster version on, the space that a truncation cuts off is freed at once.
pub const FREED_TAILS_LEVEL: u32 = 24;

/// From this cluster version on, a file or an old version can be copied by its id.
pub const FILE_COPIES_LEVEL: u32 = 23;

/// From this cluster version on, there are share links, private directories and disabled users.
pub const SHARING_LEVEL: u32 = 22;

/// From this cluster version on, commands check what the leader has seen, a revocation records the length of its chunk, and an
/// append across the border of a chunk is one command.
pub const PRECONDITIONS_LEVEL: u32 = 21;

pub use gfs_proto::coding::CODING_LEVEL;

/// From this cluster version on, an expired file stops counting for quotas when its last holder releases it.
pub const RELEASED_QUOTA_LEVEL: u32 = 19;

/// From this cluster version on, the search before the cut of a large snapshot lists leases instead of stopping at them.
pub const CUT_LEASES_LEVEL: u32 = 19;

/// From this cluster version on, a token can expire.
pub const EXPIRY_LEVEL: u32 = 18;

/// From this cluster version on, one command examines a limited number of leases before the cut of a large snapshot.
pub const CUT_SEARCH_LEVEL: u32 = 18;

/// From this cluster version on, one command can change the attributes of many entries.
pub const CHANGE_ALL_LEVEL: u32 = 18;

/// From this cluster version on, watchers learn that undeleting a hard link has changed the mode of its file.
pub const RESTORED_LINK_EVENTS_LEVEL: u32 = 18;

/// From this cluster version on, a chunk that a snapshot has shared is copied before it is written, also when the snapshot is gone.
pub const ONCE_SHARED_LEVEL: u32 = 17;

/// From this cluster version on, a large snapshot shows its source as it was at one moment, and freezes nothing.
pub const CUT_LEVEL: u32 = 17;

/// From this cluster version on, chunkservers let a copy on write share the file of its source.
pub const SHARED_FILES_LEVEL: u32 = 17;

/// From this cluster version on, the trash has an index of paths, and a total size.
pub const TRASH_INDEX_LEVEL: u32 = 17;

/// From this cluster version on, a removal can be undone with its versions and hard links, and nothing that is restored
/// reaches more users than before.
pub const UNDO_LEVEL: u32 = 16;

/// From this cluster version on, restored masters complete their files before clients use them, and stop former masters.
pub const INCARNATIONS_LEVEL: u32 = 16;
/// From this cluster version on, a snapshot ignores reports from before it was made. Also, a report of data in a chunk
/// whose point is unknown raises the file's change counter, even if the length stays the same.
pub const LATE_REPORTS_LEVEL: u32 = 15;
/// From this cluster version on, the leader answers lookups without a round if a majority has just confirmed it.
pub const CONFIRMATIONS_LEVEL: u32 = 14;
/// From this cluster version on, a directory can keep old versions, and have an object lock.
pub const VERSIONS_LEVEL: u32 = 13;
/// From this cluster version on, changes below a directory can leave events.
pub const EVENTS_LEVEL: u32 = 13;
/// From this cluster version on, a token can be confined to a directory, or to backups.
pub const CONFINEMENT_LEVEL: u32 = 13;
/// From this cluster version on, a cluster can have volumes.
pub const VOLUMES_LEVEL: u32 = 12;
/// From this cluster version on, sessions can lock files.
pub const LOCKS_LEVEL: u32 = 11;
/// From this cluster version on, the masters compare their states, and know the date of the last backup.
pub const CHECKS_LEVEL: u32 = 10;
/// From this cluster version on, deleted entries remember the directories that were above them, whose modes and quotas
/// then apply to users.
pub const USER_TRASH_LEVEL: u32 = 9;
/// From this cluster version on, a write removes what S3 gateways have stored about the content of the file.
pub const OBJECT_RECORDS_LEVEL: u32 = 9;
/// From this cluster version on, users confirm a new CA, invitations can be ended, and a cluster with several masters
/// is prepared through a temporary CA.
pub const KEY_CHANGES_LEVEL: u32 = 9;
/// From this cluster version on, users may take the lock for an append across the border of a chunk.
pub const BORDER_LOCKS_LEVEL: u32 = 9;
/// From this cluster version on, one command can make many files, and chunkservers keep small replicas in packs.
pub const GROUPS_LEVEL: u32 = 8;
/// From this cluster version on, a cluster can have keys and users.
pub const ACCESS_LEVEL: u32 = 7;
/// From this cluster version on, a move can have a condition on its source.
pub const MOVE_IF_LEVEL: u32 = 6;
/// From this cluster version on, the times of files follow the masters' clocks.
pub const DATES_LEVEL: u32 = 5;
/// From this cluster version on, a chunk that is lost after a restore from a backup can be replaced by a newer copy of
/// it.
pub const COPIES_LEVEL: u32 = 5;
/// From this cluster version on, sessions can get directory delegations.
pub const CLAIMS_LEVEL: u32 = 4;
/// From this cluster version on, files and directories have attributes.
pub const ATTRIBUTES_LEVEL: u32 = 2;

/// Refuses the cluster version of a later release. A master that went on would break the rules of that version.
pub fn check_cluster_version_is_known(level: u32) -> Result<(), String> {
    if level <= LEVEL {
        return Ok(());
    }
    Err(format!(
        "the cluster has version {level}, and this release supports only versions up to {LEVEL}: start this master with the newer release"
    ))
}
