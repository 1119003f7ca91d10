//! The processes and the spans of all groups. These calls need no leader of a volume, so they use no session.

use std::time::Duration;

use futures::future::join_all;
use gfs_transport::trace;
use gfs_types::id::TraceId;
use gfs_types::time::to_millis;
use gfs_types::volume::Volume;
use gfs_types::{Result, pb};

use super::{SHORT_TIMEOUT, Scope, Selection};
use crate::admin::diagnosis::{ServerProcess, list_processes};
use crate::admin::traces::TrailNotes;

impl Scope {
    #[gfs_transport::boxed]
    pub(crate) async fn processes(&self) -> Result<Vec<ServerProcess>> {
        let mut processes = list_processes(&self.root.masters.channel).await?;
        if let Selection::One(_) = self.groups {
            processes.retain(|process| !process.is_master());
        }
        let mut asked = Vec::new();
        for volume in self.volumes_with_processes().await {
            asked.push(self.masters_of(volume));
        }
        let masters = join_all(asked).await.into_iter().flatten();
        let first_chunkserver = processes.iter().take_while(|process| process.is_master()).count();
        let chunkservers = processes.split_off(first_chunkserver);
        processes.extend(masters.chain(chunkservers));
        Ok(processes)
    }

    async fn masters_of(&self, volume: Volume) -> Vec<ServerProcess> {
        let listed = async { list_processes(&self.root.masters.channel.to_volume(&volume)?).await };
        let masters: Vec<ServerProcess> = match listed.await {
            Ok(listed) => listed.into_iter().filter(ServerProcess::is_master).collect(),
            Err(_) => volume.masters.iter().cloned().map(ServerProcess::silent_master).collect(),
        };
        masters.into_iter().map(|master| master.in_volume(&volume)).collect()
    }

    /// The volumes of this scope. If the list can't be fetched, the known one has to do.
    async fn volumes_with_processes(&self) -> Vec<Volume> {
        if let Selection::One(volume) = &self.groups {
            return vec![volume.clone()];
        }
        if self.has_volumes() {
            tokio::time::timeout(SHORT_TIMEOUT, self.volumes()).await.ok();
        }
        self.other_volumes()
    }

    pub(crate) async fn slow_calls(&self, age: Duration) -> Result<TrailNotes> {
        let age_ms = to_millis(age).max(1);
        self.collect_notes(pb::CallsRequest { age_ms, ..Default::default() }).await
    }

    pub(crate) async fn calls_of_trails(&self, trails: &[TraceId]) -> Result<TrailNotes> {
        if trails.is_empty() {
            return Ok(TrailNotes::default());
        }
        let trails = trails.iter().map(|trail| trail.raw()).collect();
        self.collect_notes(pb::CallsRequest { trails, ..Default::default() }).await
    }

    #[gfs_transport::boxed]
    async fn collect_notes(&self, request: pb::CallsRequest) -> Result<TrailNotes> {
        let collect = async {
            let volumes = self.volumes_with_processes().await;
            self.root.masters.collect_notes(request, volumes).await
        };
        trace::scope(None, collect).await
    }
}
