//! Calls about chunks. The id of a file or chunk names its group, and a survey or a list of orphans goes through the groups in
//! the order of their ids.

use std::sync::Arc;

use gfs_types::coding::Code;
use gfs_types::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};
use gfs_types::volume::{Group, Volume};
use gfs_types::{Result, pb};

use super::{Scope, Selection, nothing};
use crate::admin::chunk_checks::ChunkPieces;
use crate::admin::cluster_status::MisplacedChunk;
use crate::admin::orphans::Orphan;
use crate::state::core::Core;
use crate::values::address::At;

/// In a survey: all files of the group.
const WHOLE_GROUP: EntryId = EntryId::from_raw(0);

impl Scope {
    forward! {
        check_chunks(file: EntryId, first: u32) -> pb::CheckChunksReply => ask_owner(file.raw());
        explain(file: EntryId, first: u32) -> pb::Explanation => ask_owner(file.raw());
        misplaced_chunks(file: EntryId) -> Vec<MisplacedChunk> => ask_owner(file.raw());
        accept_replica(handle: ChunkHandle, version: ChunkVersion, server: ServerId, given_up: &[ServerId]) -> ChunkVersion
            => ask_owner(handle.raw());
        release_orphans_even_locked() -> () => ask_all merge nothing;
        release_orphans() -> () => ask_all merge nothing;
    }

    pub(crate) async fn inspect_chunk(&self, handle: ChunkHandle) -> Result<pb::CheckedChunk> {
        Ok(self.inspect_pieces(handle).await?.chunk)
    }

    pub(crate) async fn inspect_pieces(&self, handle: ChunkHandle) -> Result<ChunkPieces> {
        let request = pb::InspectChunkRequest { handle: handle.raw(), only_reports: false };
        self.ask_owner(handle.raw(), |core| async move { core.masters.chunk_pieces(request).await }).await
    }

    pub(crate) async fn reported_pieces(&self, handle: ChunkHandle) -> Result<ChunkPieces> {
        let request = pb::InspectChunkRequest { handle: handle.raw(), only_reports: true };
        self.ask_owner(handle.raw(), |core| async move { core.masters.chunk_pieces(request).await }).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn survey(
        &self,
        directory: EntryId,
        after: Option<pb::SurveyCursor>,
    ) -> Result<pb::SurveyReply> {
        let is_whole = directory == WHOLE_GROUP || directory == EntryId::ROOT;
        if is_whole && matches!(self.groups, Selection::One(_)) {
            return self.ask_first(|core| async move { core.masters.survey(WHOLE_GROUP, after).await }).await;
        }
        let place = after.map_or(0, |after| after.file).max(directory.raw());
        let top = if Group::of_id(place) == Group::of_id(directory.raw()) { directory } else { WHOLE_GROUP };
        let survey = |core: Arc<Core>| async move {
            let top = if core.group.is_root() { directory } else { top };
            core.masters.survey(top, after).await
        };
        let mut page = match Group::ROOT.owns(place) {
            true => self.ask_root(survey).await?,
            false => self.ask_owner(place, survey).await?,
        };
        if page.next.is_none() {
            let below = self.volumes_below(directory).await?;
            let next = below.iter().map(|volume| volume.group.ids().start).find(|start| *start > place);
            page.next = next.map(|file| pb::SurveyCursor { file, index: 0 });
        }
        Ok(page)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn estimate_coding(&self, entry: EntryId, code: Code) -> Result<pb::CodingEstimate> {
        let estimate = |entry: EntryId| {
            move |core: Arc<Core>| async move { core.masters.estimate_coding(entry, code).await }
        };
        let mut sum = match entry == EntryId::ROOT {
            true => self.ask_first(estimate(WHOLE_GROUP)).await?,
            false => self.ask_owner(entry.raw(), estimate(entry)).await?,
        };
        for volume in self.volumes_below(entry).await? {
            sum = sum.plus(self.ask_volume(&volume, estimate(WHOLE_GROUP)).await?);
        }
        Ok(sum)
    }

    /// The volumes of this scope that lie below a directory, by number.
    #[gfs_transport::boxed]
    async fn volumes_below(&self, directory: EntryId) -> Result<Vec<Volume>> {
        let mut volumes = self.other_volumes();
        if volumes.is_empty() || directory == WHOLE_GROUP || directory == EntryId::ROOT {
            return Ok(volumes);
        }
        if !Group::ROOT.owns(directory.raw()) {
            return Ok(Vec::new());
        }
        let at = Some(At::from(directory).to_request_address(true)?);
        let request = pb::UsageRequest { at, freshness: None, knows_volumes: true };
        let below = self.root.masters.ask_upgraded_leader(rpc!(files.usage(request))).await?.volumes;
        volumes.retain(|volume| below.contains(&volume.group.number()));
        Ok(volumes)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn orphans(&self, after: ChunkHandle) -> Result<Vec<Orphan>> {
        let mut page = self.ask_first(|core| async move { core.masters.orphans(after).await }).await?;
        for volume in self.other_volumes() {
            if page.is_empty() && volume.group.ids().end > after.raw() {
                page =
                    self.ask_volume(&volume, |core| async move { core.masters.orphans(after).await }).await?;
            }
        }
        Ok(page)
    }
}
