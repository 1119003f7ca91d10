//! Calls for operators.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gfs_transport::outcome::mark_in_doubt;
use gfs_types::Error as Cause;
use gfs_types::disk::ServerDisks;
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, MasterId, ServerId};
use gfs_types::overview::{ClusterOverview, FindingChange, TrafficCurve};
use gfs_types::pb::{
    CheckChunksReply, CheckStatus, CheckedChunk, ClusterStatusReply, Explanation, LeaderReply, MasterMember,
    ProcessReport, ServerStatus, SpaceUsage, StateComparison, SurveyCursor, SurveyReply,
};

use super::{Code, CodingEstimate, File, Invitation, Result, Token, TraceId, Volume, run_change, run_read};
use crate::admin::access::{AccessChange, AccessStatus, User};
use crate::admin::all_groups::Scope;
use crate::admin::chunk_checks::ChunkPieces;
use crate::admin::chunkservers::{ListedServer, StopCheck};
use crate::admin::cluster_status::{ClusterDetails, MisplacedChunk};
use crate::admin::compare_replicas::{Comparison, ReplicaBytes};
use crate::admin::diagnosis::ServerProcess;
use crate::admin::masters_and_backup::Backup;
use crate::admin::orphans::Orphan;
use crate::admin::overview::Span;
use crate::admin::traces::TrailNotes;
use crate::state::core::Core;
use crate::values::entry::{Chunk, Server, StoredChunk};

/// The calls for operators of a cluster. [`Gfs::admin`](super::Gfs::admin) returns them.
///
/// Each call names the [kinds](super::ErrorKind) of its errors. All can fail with `Unavailable`, and with
/// `PermissionDenied` for those who are no administrators. `Unsupported` means that the masters are too old for the call.
///
/// The calls cover all [volumes](Volume), and fail with `Unavailable` if they need one that is silent; the error names it.
/// A change of access, of a chunkserver or of a setting returns when every volume has it. After such an error, the root
/// group keeps trying to pass the change on.
#[derive(Clone, Debug)]
pub struct Admin {
    scope: Scope,
}

/// Runs an operator's change. It has no request id, so after any error it is reported as possibly made.
async fn run_admin_change<T>(path: &str, call: impl Future<Output = Result<T, Cause>> + Send) -> Result<T> {
    run_change(path, async { call.await.inspect_err(|_| mark_in_doubt()) }).await
}

/// Methods that call the method of `Scope` with the same name, or after `@root` that of the root group's `MasterGroup`.
macro_rules! calls {
    ($wrapper:ident: $($(#[$doc:meta])* $(@$root:ident)? $name:ident($($argument:ident: $type:ty),*) -> $output:ty, fails $errors:literal;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        #[doc = $errors]
        pub async fn $name(&self, $($argument: $type),*) -> Result<$output> {
            $wrapper("", self.scope$(.$root.masters)?.$name($($argument),*)).await
        }
    )*};
}

impl Admin {
    pub(super) fn new(core: &Arc<Core>) -> Self {
        Self { scope: Scope::all(core) }
    }

    /// The calls for one group of masters alone: the volume with this path, or the root group for `/`. Its status, checks,
    /// surveys, orphans and backup leave out the other groups. Users, chunkservers and the [overview](Admin::overview) stay
    /// those of the whole cluster.
    ///
    /// # Errors
    /// [`NotFound`](super::ErrorKind::NotFound) if no volume has this path.
    pub async fn of_volume(&self, path: &str) -> Result<Self> {
        Ok(Self { scope: run_read("", self.scope.of_volume(path)).await? })
    }
    /// The volumes, by path. Unlike [`Gfs::volumes`](super::Gfs::volumes), this always asks the masters.
    ///
    /// # Errors
    /// [`Unavailable`](super::ErrorKind::Unavailable) if no master of the root group answers.
    pub async fn volumes(&self) -> Result<Vec<Volume>> {
        Ok(run_read("", self.scope.volumes()).await?.into_iter().map(Volume::from).collect())
    }
    /// The volumes that chunkservers know and the root group does not, because it was restored from an older backup.
    /// [`Admin::attach_volume`] lists them again.
    ///
    /// # Errors
    /// [`Unavailable`](super::ErrorKind::Unavailable) if no master of the root group answers.
    pub async fn unlisted_volumes(&self) -> Result<Vec<Volume>> {
        Ok(run_read("", self.scope.unlisted_volumes()).await?.into_iter().map(Volume::from).collect())
    }

    /// Ends the session of a holder of locks, as [`Gfs::locks`](super::Gfs::locks) lists it. The holder loses all its locks and
    /// its unsaved writes. The locks pass on after some seconds, when none of its writes can land any more.
    ///
    /// # Errors
    /// [`NotFound`](super::ErrorKind::NotFound) if the session has no locks.
    pub async fn end_lock_holder(&self, session: u64) -> Result<()> {
        run_admin_change("", self.scope.end_lock_holder(session)).await
    }

    /// The chunks of a file and the servers of their replicas.
    ///
    /// # Errors
    /// [`NotFound`](super::ErrorKind::NotFound) if the file is deleted.
    pub async fn chunks(&self, file: &File) -> Result<Vec<Chunk>> {
        run_read(file.path(), file.inner.chunks()).await
    }
    /// Like [`Self::chunks`], with the erasure code of each chunk.
    ///
    /// # Errors
    /// [`NotFound`](super::ErrorKind::NotFound) if the file is deleted.
    pub async fn stored_chunks(&self, file: &File) -> Result<Vec<StoredChunk>> {
        run_read(file.path(), file.inner.stored_chunks()).await
    }
    /// Reads all live replicas of a chunk and compares them. Differences that come from a write in progress are not
    /// reported. Errors of replicas are in the result.
    ///
    /// # Errors
    /// [`NotFound`](super::ErrorKind::NotFound) if there is no such chunk.
    pub async fn compare_replicas(&self, file: &File, index: ChunkIndex) -> Result<Comparison> {
        run_read(file.path(), file.inner.compare_replicas(index)).await
    }
    /// Reads from one server's replica of a chunk, at most 16 MiB. The server reads its disk and verifies the checksums.
    ///
    /// # Errors
    /// [`Damaged`](super::ErrorKind::Damaged), [`Unavailable`](super::ErrorKind::Unavailable). No other server is tried.
    pub async fn read_replica(
        &self,
        chunk: &Chunk,
        server: &Server,
        offset: u32,
        length: u32,
    ) -> Result<ReplicaBytes> {
        let read = |core: Arc<Core>| async move { core.read_replica(chunk, server, offset, length).await };
        run_read("", self.scope.ask_owner(chunk.handle.raw(), read)).await
    }

    calls! { run_read:
        /// The leader and all masters, from the first master that knows a leader.
        leader() -> LeaderReply, fails "`Unavailable` at once if no master knows a leader.";
        /// What is wrong with the cluster and what to do about it, with its servers, space and traffic. If no leader answers
        /// within a few seconds, that is the only failed health check. All tokens may call this, and the next two.
        @root overview() -> ClusterOverview, fails "`PermissionDenied` without a valid token.";
        /// The bytes and calls of clients over the last hour or day.
        @root traffic(span: Span) -> TrafficCurve, fails "`Unsupported`.";
        /// When health checks began and ceased to fail within the last `age`, the oldest first.
        @root finding_changes(age: Duration) -> Vec<FindingChange>, fails "`Unsupported`.";
        /// The paths of the directories whose quotas have refused a change lately, and still would.
        full_quotas() -> Vec<String>, fails "`Unsupported`.";
        /// What the space of the chunkservers is used for. A large cluster answers with its last count, and begins a new one.
        space_usage() -> SpaceUsage, fails "`Unsupported`.";
        /// The spans of the slowest and the failed calls that ended within `age`, at most an hour. Monitors may call
        /// this, and the next one.
        slow_calls(age: Duration) -> TrailNotes, fails "`Unsupported`.";
        /// All spans that are left of these traces.
        calls_of_trails(trails: &[TraceId]) -> TrailNotes, fails "`InvalidInput` for more than 64 traces; `Unsupported`.";
        /// The state of the cluster as the leader sees it.
        cluster_status() -> ClusterStatusReply, fails "`Unavailable`.";
        /// The state of the cluster with its disks, silent masters and misplaced chunks. Older masters report only the
        /// status.
        cluster_details() -> ClusterDetails, fails "`Unavailable`.";
        /// The same, but a volume that is silent for a few seconds is no error. The counts then lack it, `status.counted`
        /// is false, and [`ClusterDetails::volumes`] says why.
        partial_cluster_details() -> ClusterDetails, fails "`Unavailable` if the root group is silent.";
        /// The chunkservers with their used and free space. All groups share them, so only one is asked, and `chunks`
        /// counts only its replicas.
        disk_free() -> Vec<ServerStatus>, fails "`Unavailable`.";
        /// All chunkservers, with their drains and maintenance. While a volume is silent, the progress of drains is unknown.
        list_servers() -> Vec<ListedServer>, fails "`Unsupported`.";
        /// The disks of all chunkservers, with their errors, latency and scrubbers, as of the last heartbeats.
        list_disks() -> Vec<ServerDisks>, fails "`Unavailable` if the root group is silent.";
        /// Which files would lose needed replicas if these chunkservers were stopped. With `Some(n)`, `n` remaining
        /// replicas of a chunk are enough. With `None`, each file needs its full replication.
        check_stop(servers: &[ServerId], enough: Option<u32>) -> StopCheck,
            fails "`NotFound`; `Unavailable` while the leader still counts replicas; `Unsupported`.";
        /// As [`check_stop`](Self::check_stop), if only one of these chunkservers is stopped at a time. Masters before
        /// 0.13.0 answer as if all were stopped together.
        check_stop_each(servers: &[ServerId], enough: Option<u32>) -> StopCheck,
            fails "`NotFound`; `Unavailable` while the leader still counts replicas; `Unsupported`.";
        /// Checks a page of a file's chunks from index `first` on, and returns those with a problem.
        check_chunks(file: EntryId, first: u32) -> CheckChunksReply, fails "`NotFound`.";
        /// Checks a page of the chunks below a directory, and returns those that are not healthy or are in too few racks.
        /// `after` is where the previous page ended.
        survey(directory: EntryId, after: Option<SurveyCursor>) -> SurveyReply, fails "`NotFound`, `Unsupported`.";
        /// What an erasure code would save on a file, or on the files and old versions below a directory.
        estimate_coding(entry: EntryId, code: Code) -> CodingEstimate,
            fails "`NotFound`; `Unavailable` while the leader still counts replicas; `Unsupported`.";
        /// Where a page of a file's chunks is, from index `first` on, and what repair does about each. Everybody who may read
        /// the file may call this.
        explain(file: EntryId, first: u32) -> Explanation, fails "`NotFound`, `Unsupported`.";
        /// The processes of all masters, shadows and chunkservers, running or not. This and the calls that take a process
        /// need one master that answers, but no leader.
        processes() -> Vec<ServerProcess>, fails "`Unsupported`.";
        /// The release of a server and its log filter.
        @root log_filter(process: &ServerProcess) -> ProcessReport, fails "`Unavailable` if the server is silent or too old.";
        /// The same with settings, metrics and the last log lines.
        @root describe_process(process: &ServerProcess) -> ProcessReport, fails "`Unavailable` if the server is silent or too old.";
        /// A chunk, with the state that each of its servers reports.
        inspect_chunk(handle: ChunkHandle) -> CheckedChunk, fails "`NotFound` or `Unavailable` if there is no such chunk.";
        /// Like [`Admin::inspect_chunk`], and tells which entries are shards.
        inspect_pieces(handle: ChunkHandle) -> ChunkPieces, fails "`NotFound` or `Unavailable` if there is no such chunk.";
        /// Like [`Admin::inspect_pieces`], but only with what the leader knows. It does not wait for silent chunkservers.
        reported_pieces(handle: ChunkHandle) -> ChunkPieces, fails "`NotFound` or `Unavailable` if there is no such chunk.";
        /// The chunks of a file whose replicas are in fewer racks than they could be. The leader moves them.
        misplaced_chunks(file: EntryId) -> Vec<MisplacedChunk>, fails "`NotFound`.";
        /// A page of orphans with handles above `after`; empty if there are no more. Orphans are chunks that belong to
        /// no file because the masters were restored from a backup.
        orphans(after: ChunkHandle) -> Vec<Orphan>, fails "`Unavailable`.";
        /// Backs up names, attributes and the chunks of each file, but no file data. The backup has everything that was
        /// acknowledged before the call. Each group of masters has its own: with volumes, call this on [`Admin::of_volume`]
        /// for `/`, and then for each of the [`Admin::volumes`].
        backup() -> Backup, fails "`InvalidInput` for a whole cluster that has volumes; `Unsupported`.";
        /// Whether the masters have found their states unsound and stopped all deletions, when they last compared them,
        /// and when the last backup was made. All tokens may call this.
        check_status() -> CheckStatus, fails "`Unsupported`.";
        /// Lets the masters compare all their rows now, and waits for the end. A fault stops all deletions.
        compare_states() -> StateComparison, fails "`Unsupported`.";
        /// The same, and calls `progress` with the number of rows that are compared so far.
        compare_states_with_progress(progress: &(dyn Fn(u64) + Sync)) -> StateComparison, fails "`Unsupported`.";
        /// Whom the cluster lets in, and who still comes without credentials.
        @root access_status() -> AccessStatus, fails "`Unsupported`.";
        /// Issues an HTTPS certificate for these host names and addresses. Returns it and its CA's certificate,
        /// in DER. `public_key` is an uncompressed P-256 point. Gateways may call this, too.
        @root certify_https(public_key: &[u8], names: &[String]) -> Vec<Vec<u8>>,
            fails "`InvalidInput` for a bad name, or if the cluster has no keys; `Unsupported`.";
        /// Waits until every volume has the present users, keys and settings of the root group.
        await_volumes() -> (), fails "`Unavailable`, with the name of a volume that lacks them.";
        /// All users, by name.
        @root list_users() -> Vec<User>, fails "`Unsupported`.";
    }
    calls! { run_admin_change:
        /// Lets the other chunkservers take over the replicas of this one, which gets no new ones. The masters go on
        /// without the client; [`Admin::list_servers`] shows the progress. With `cancel` the drain ends.
        drain_server(server: ServerId, cancel: bool) -> (),
            fails "`NotFound`; `InvalidInput` if too few chunkservers are left; `Unsupported`.";
        /// Moves the replicas of one disk to the server's other disks, or else to other servers. The disk gets no new
        /// ones, also after a restart. [`Admin::list_disks`] shows the progress.
        drain_disk(server: ServerId, directory: &str) -> (),
            fails "`NotFound`; `InvalidInput` if the server is silent, the disk does not work, or nothing can take its \
                   replicas; `Unsupported`, also if the chunkserver is too old.";
        /// Lets a disk get new replicas again: ends its drain, and forgets that it was failing.
        undrain_disk(server: ServerId, directory: &str) -> (),
            fails "`NotFound`; `InvalidInput` if the server is silent or the disk does not work; `Unsupported`.";
        /// Begins to verify every byte of one disk, or of all working disks of a server, at full speed. Returns their
        /// directories. [`Admin::list_disks`] shows the progress.
        scrub_disks(server: ServerId, directory: Option<&str>) -> Vec<String>,
            fails "`NotFound`; `InvalidInput` if the server is silent or the disk does not work; `Unsupported`.";
        /// Allows a chunkserver to be silent for this long from now on, without its replicas being replaced. Zero ends
        /// the maintenance.
        maintain_server(server: ServerId, duration: Duration) -> (),
            fails "`NotFound`; `InvalidInput` for more than 30 days; `Unsupported`.";
        /// Removes a lost chunkserver from the lists. If it returns after all, it gets its old id. With `give_up` it is
        /// removed even if it may have the last replica of some chunks, which are then lost.
        forget_server(server: ServerId, give_up: bool) -> (),
            fails "`NotFound`; `InvalidInput` if the server is alive or still needed.";
        /// Sets how long a chunkserver may be silent before its replicas are replaced; 10 seconds by default. The last
        /// replica of a chunk is copied at once.
        set_lost_after(time: Duration) -> (),
            fails "`InvalidInput` for less than 5 seconds or more than 30 days; `Unsupported`.";
        /// Sets how many bytes per second each chunkserver may send, and receive, to replace and move replicas; 100 MB
        /// by default. A copy for which a client waits is not limited.
        set_repair_rate(bytes_per_second: u64) -> (), fails "`InvalidInput` for less than 1 MB; `Unsupported`.";
        /// Stops everything that deletes replicas or expired trash, or lets it go on.
        set_deletions(allowed: bool) -> (),
            fails "`InvalidInput` while a master that differs from the others is a member; `Unsupported`.";
        /// Sets how often a backup is expected; zero expects none. By default, every two days once there is one.
        set_backup_period(period: Duration) -> (), fails "`InvalidInput` for more than ten years; `Unsupported`.";
        /// Tells the masters that a [backup](Admin::backup) has just been stored safely.
        note_backup() -> (), fails "`Unsupported`.";
        /// Sets the minimum number of live replicas for writing to a chunk; 2 by default. A file's lower
        /// replication wins.
        set_min_replicas(replicas: u32) -> (), fails "`InvalidInput`.";
        /// Accepts the replica on `server` as the content of a chunk of which no replica is known to be complete. Data
        /// that only other replicas have is lost for good. Nothing is accepted if the chunk has a newer version than
        /// `version`. `given_up` are servers that are down and will not come back. Returns the new version.
        accept_replica(handle: ChunkHandle, version: ChunkVersion, server: ServerId, given_up: &[ServerId]) -> ChunkVersion,
            fails "`InvalidInput` if no decision is needed.";
        /// Adds `filter`, such as `debug` or `gfs_master::leader=debug`, to the log filter of a server, for at most a day. It
        /// replaces an earlier addition; an empty one ends it.
        @root change_log_filter(process: &ServerProcess, filter: &str, duration: Duration) -> ProcessReport,
            fails "`InvalidInput`; `Unavailable` if the server is silent or too old.";
        /// Makes the chunkservers delete all orphans. Servers that are down delete theirs later.
        release_orphans() -> (), fails "`Protected` while a directory has an object lock.";
        /// Like [`Admin::release_orphans`], although orphans may be all that is left of locked files.
        release_orphans_even_locked() -> (), fails "`Unsupported`.";
        /// Gives a shadow a vote, and returns the new group.
        promote_master(master: MasterId) -> Vec<MasterMember>,
            fails "`NotFound`; `InvalidInput` if the shadow is silent or far behind; `Unsupported`.";
        /// Removes a master or shadow from the group for good, and returns the new group. Its process stops.
        remove_master(master: MasterId) -> Vec<MasterMember>,
            fails "`NotFound`; `InvalidInput` if too few of the other masters answer; `Unsupported`.";
        /// Makes another master the leader, and returns its address. With `None`, the most up-to-date one is chosen.
        transfer_leader(master: Option<MasterId>) -> String,
            fails "`NotFound`; `InvalidInput` if the master can't lead, or there is no other one; `Unsupported`.";
        /// Keeps the cluster version from rising, or lets it rise, and returns the version. A cluster whose
        /// version has risen can't go back to older releases. To keep that option, call this before the last
        /// master is upgraded.
        hold_version(hold: bool) -> u32,
            fails "`Unsupported` if all masters are too old; `Unavailable` if a silent master may still hold the version.";
        /// Gives an unsecured cluster its keys, and lets these chunkservers fetch a certificate. To prove its right,
        /// the caller first creates the file that [`proof_path`](gfs_types::access::proof_path) names for the
        /// random bytes `proof`, in a master's data directory.
        @root prepare_access(proof: &[u8], servers: &[ServerId]) -> (),
            fails "`PermissionDenied` without that file; `Unsupported`.";
        /// Secures the cluster, makes it unsecured, or changes how it is protected.
        change_access(change: AccessChange) -> (),
            fails "`InvalidInput` if the cluster has no keys, or somebody would be locked out; `Unsupported`.";
        /// Makes a user, and returns its token. The cluster keeps only a hash of it.
        add_user(user: &User) -> Token,
            fails "`AlreadyExists`; `InvalidInput` for a bad name; `NotFound` or `WrongType` for its directory; `Unsupported`.";
        /// Makes a user, replacing any user with this name and revoking the old token. Returns the new token, also
        /// while a volume is silent. [`Admin::await_volumes`] says whether the old one has ended in all volumes.
        replace_user(user: &User) -> Token,
            fails "`InvalidInput` for a bad name; `NotFound` or `WrongType` for its directory; `Unsupported`.";
        /// Sets when a user's token expires, also if it has expired; `None` for never. The token stays the same, so its
        /// connections and locks are not interrupted.
        renew_user(name: &str, expires: Option<SystemTime>) -> (), fails "`NotFound`; `Unsupported`.";
        /// Changes all of a user but its kind. Its token stays; its sessions and locks end if its ids or its directory change.
        update_user(user: &User) -> (), fails "`NotFound`; `InvalidInput` for another kind; `Unsupported`.";
        /// Refuses a user's token and S3 keys until it is enabled. Its sessions and share links end for good.
        disable_user(name: &str) -> (), fails "`NotFound`; `InvalidInput` for the caller's own user; `Unsupported`.";
        /// Accepts the token and the S3 keys of a disabled user again.
        enable_user(name: &str) -> (), fails "`NotFound`; `Unsupported`.";
        /// Removes a user and revokes its token. The user's files stay.
        remove_user(name: &str) -> (), fails "`NotFound`; `Unsupported`.";
        /// An invitation for masters and shadows, and how long it lasts.
        @root invite_master() -> (Invitation, Duration), fails "`InvalidInput` if the cluster has no keys; `Unsupported`.";
        /// An invitation for chunkservers, and how long it lasts.
        @root invite_chunkserver() -> (Invitation, Duration),
            fails "`InvalidInput` if the cluster has no keys; `Unsupported`.";
        /// Refuses the key of a chunkserver for good, for example after its theft.
        revoke_server(server: ServerId) -> (), fails "`NotFound`; `Unsupported`.";
        /// Removes an empty volume with its directory. With `lost`, gives it up with all its files: then it stays among the
        /// [`Admin::volumes`] for about twelve minutes, until none of its masters can serve any more.
        remove_volume(path: &str, lost: bool) -> (),
            fails "`NotFound`; `InvalidInput` while it has entries, trash or chunks; `Unsupported`.";
        /// Lists a running volume that the root group does not know, or not at these addresses. Without `masters`, the
        /// addresses are those that the chunkservers know.
        attach_volume(path: &str, masters: &[String]) -> (),
            fails "`InvalidInput` if these are not its masters; `NotEmpty` or `AlreadyExists` if the path is taken; `Unsupported`.";
    }
}
