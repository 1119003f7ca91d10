//! The older calls for operators.

use std::time::Duration;

use gfs_types::Result;
use gfs_types::id::{ChunkHandle, ChunkVersion, EntryId, MasterId, ServerId};
use gfs_types::pb::{
    CheckChunksReply, CheckedChunk, ClusterStatusReply, LeaderReply, MasterMember, ServerStatus,
    SurveyCursor, SurveyReply,
};

use crate::admin::all_groups::Scope;
use crate::admin::chunkservers::{ListedServer, StopCheck};
use crate::admin::cluster_status::{ClusterDetails, MisplacedChunk};
use crate::admin::masters_and_backup::Backup;
use crate::admin::orphans::Orphan;
use crate::state::handle::Client;

/// Methods that call the method of `Scope` with the same name.
macro_rules! wrappers {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("As [`Admin::", stringify!($name), "`](crate::fs::Admin::", stringify!($name), ").")]
        #[deprecated(note = "use the same call of `Gfs::admin`")]
        pub async fn $name(&self, $($argument: $type),*) -> Result<$output> {
            Scope::all(&self.core).$name($($argument),*).await
        }
    )*};
}

impl Client {
    wrappers! {
        disk_free() -> Vec<ServerStatus>;
        cluster_status() -> ClusterStatusReply;
        leader() -> LeaderReply;
        cluster_details() -> ClusterDetails;
        hold_version(hold: bool) -> u32;
        misplaced_chunks(file: EntryId) -> Vec<MisplacedChunk>;
        forget_server(server: ServerId, give_up: bool) -> ();
        list_servers() -> Vec<ListedServer>;
        drain_server(server: ServerId, cancel: bool) -> ();
        maintain_server(server: ServerId, duration: Duration) -> ();
        set_lost_after(time: Duration) -> ();
        set_repair_rate(bytes_per_second: u64) -> ();
        check_stop(servers: &[ServerId], enough: Option<u32>) -> StopCheck;
        check_chunks(file: EntryId, first: u32) -> CheckChunksReply;
        survey(directory: EntryId, after: Option<SurveyCursor>) -> SurveyReply;
        inspect_chunk(handle: ChunkHandle) -> CheckedChunk;
        set_min_replicas(replicas: u32) -> ();
        accept_replica(handle: ChunkHandle, version: ChunkVersion, server: ServerId, given_up: &[ServerId]) -> ChunkVersion;
        promote_master(master: MasterId) -> Vec<MasterMember>;
        remove_master(master: MasterId) -> Vec<MasterMember>;
        transfer_leader(master: Option<MasterId>) -> String;
        backup() -> Backup;
        orphans(after: ChunkHandle) -> Vec<Orphan>;
        release_orphans() -> ();
    }
}
