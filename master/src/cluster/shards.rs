//! What the reports say about the shards of a chunk: which count, which can be taken back, and how safe the chunk is.

use std::collections::BTreeSet;

use gfs_plan::garbage::Membership;
use gfs_plan::margin::{LiveShard, Spread, equivalent_copies};
use gfs_proto::coding::{Code, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_state::{Chunk, CodedForm};

use super::bad_disks::DiskTrouble;
use super::server_table::ServerTable;
use super::{Cluster, ReportedReplica, Server, stored_handle};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReportedShard {
    pub(crate) index: ShardIndex,
    pub(crate) server: ServerId,
    pub(crate) report: ReportedReplica,
}

impl ReportedShard {
    pub(crate) fn place(&self) -> (ShardIndex, ServerId) {
        (self.index, self.server)
    }
    pub(super) fn is_named(&self, chunk: &Chunk) -> bool {
        chunk.coded().is_some_and(|form| form.names(self.index, self.server))
    }
    /// Whether the shard counts. It may have bad blocks.
    pub(super) fn is_current(&self, chunk: &Chunk) -> bool {
        self.is_named(chunk) && self.report.version >= chunk.confirmed && self.report.has_content()
    }
    /// Whether the shard should match its hash. Those of an earlier coding are below the source version.
    // Guard flag_ends_shard: a shard never changes, so it doesn't matter that it was left out, moved or restored.
    fn may_match(&self, form: &CodedForm) -> bool {
        let ReportedReplica { version, corrupt, damaged, hangs, .. } = self.report;
        form.code.contains(self.index) && version >= form.source && !corrupt && !damaged && !hangs
    }
}

/// The shards of a coded chunk, by what repair can do with them. No list has an index twice.
#[derive(Debug, Default)]
pub(crate) struct ShardCensus {
    /// The current shards on live servers.
    pub(crate) live: Vec<ReportedShard>,
    /// Shards on live servers that don't count, and can replace a missing or damaged one.
    pub(crate) spare: Vec<(ShardIndex, ServerId)>,
    /// Missing shards of which a live server has one with bad blocks. It can't be taken back, but its good blocks can be read.
    pub(crate) damaged_spare: Vec<(ShardIndex, ServerId)>,
    /// Missing shards that are probably on a silent server, which is expected back.
    pub(crate) away: Vec<(ShardIndex, ServerId)>,
}

impl ShardCensus {
    pub(crate) fn live_places(&self) -> Vec<(ShardIndex, ServerId)> {
        self.live.iter().map(ReportedShard::place).collect()
    }

    /// Whether there are spare shards, and a grant with them would have at least k.
    pub(crate) fn can_take_back(&self, form: &CodedForm) -> bool {
        !self.spare.is_empty() && self.places_with_spares().len() >= usize::from(form.code.data())
    }

    /// The shards from which another one can be made.
    pub(crate) fn sources(&self) -> Vec<(ShardIndex, ServerId)> {
        [self.places_with_spares(), self.damaged_spare.clone()].concat()
    }

    /// The shards that would count after the spare ones were taken back.
    fn places_with_spares(&self) -> Vec<(ShardIndex, ServerId)> {
        let mut places = self.live_places();
        places.retain(|(index, _)| self.spare.iter().all(|(spare, _)| spare != index));
        places.extend(&self.spare);
        places
    }
}

/// What a chunk's number of live replicas should be: its goal, or m + 1 if it is coded.
pub(crate) fn copies_goal(chunk: &Chunk) -> u32 {
    chunk.coded().map_or(chunk.goal, |form| u32::from(form.code.parity()) + 1)
}

/// How many servers a chunk needs: its goal, or k + m if it is coded.
pub(crate) fn servers_goal(chunk: &Chunk) -> u32 {
    chunk.coded().map_or(chunk.goal, |form| form.code.shards().into())
}

impl ServerTable {
    /// Adds the reported shards that the row names, unless `shards` has them.
    pub(super) fn add_named_shards(&self, chunk: Option<&Chunk>, shards: &mut Vec<ReportedShard>) {
        let Some((chunk, form)) = chunk.zip(chunk.and_then(Chunk::coded)) else { return };
        for &(index, server) in &form.shards {
            if shards.iter().all(|shard| shard.place() != (index, server)) {
                shards.extend(self.reported_shard(chunk.handle, index, server));
            }
        }
    }

    fn reported_shard(
        &self,
        handle: ChunkHandle,
        index: ShardIndex,
        server: ServerId,
    ) -> Option<ReportedShard> {
        let report = self.get(&server)?.replicas.get(stored_handle(handle, Some(index)))?;
        Some(ReportedShard { index, server, report })
    }

    /// The current shards on usable servers other than those in `avoid`. A server that is still reporting is assumed to
    /// have its shard.
    pub(crate) fn usable_shards(
        &self,
        chunk: &Chunk,
        avoid: &BTreeSet<ServerId>,
        now: Moment,
    ) -> Vec<(ShardIndex, ServerId)> {
        let is_usable = |&(index, id): &(ShardIndex, ServerId)| {
            let server = self.get(&id).filter(|server| server.is_usable(now) && !avoid.contains(&id));
            server.is_some_and(|server| {
                let shard = self.reported_shard(chunk.handle, index, id);
                shard.map_or(!server.has_full_report(), |shard| shard.is_current(chunk))
            })
        };
        chunk.coded().into_iter().flat_map(|form| &form.shards).copied().filter(is_usable).collect()
    }

    /// The margin plus one that a coded chunk has with these shards.
    pub(crate) fn copies_in_shards(&self, chunk: &Chunk, shards: &[(ShardIndex, ServerId)]) -> u32 {
        let live = |&(index, server): &(ShardIndex, ServerId)| LiveShard {
            server,
            bad_blocks: self.bad_blocks(server, stored_handle(chunk.handle, Some(index))),
        };
        chunk
            .coded()
            .map_or(0, |form| equivalent_copies(form.code, &shards.iter().map(live).collect::<Vec<_>>()))
    }

    /// The margin plus one that a coded chunk has when those of its silent servers are back for which `returns` holds.
    pub(super) fn copies_after_return(
        &self,
        chunk: &Chunk,
        census: &ShardCensus,
        returns: &dyn Fn(ServerId) -> bool,
    ) -> u32 {
        let mut places = census.live_places();
        places.extend(census.away.iter().filter(|(_, server)| returns(*server)));
        self.copies_in_shards(chunk, &places)
    }
}

impl Cluster {
    /// Whether any server has reported a shard since this master started.
    pub(crate) fn has_seen_shards(&self) -> bool {
        self.shard_indexes > 0
    }

    /// All reported shards of a chunk with these confirmed members, named or not, also on silent servers.
    pub(crate) fn shards_of(&self, handle: ChunkHandle, members: &[ServerId]) -> Vec<ReportedShard> {
        let mut shards = Vec::new();
        if !self.has_seen_shards() {
            return shards;
        }
        for server in self.strays.possible_holders(handle, members) {
            let Some(known) = self.servers.get(&server) else { continue };
            shards.extend(known.replicas.shards_of(handle).map(|(index, report)| ReportedShard {
                index,
                server,
                report,
            }));
        }
        shards
    }

    /// Like [`Self::shards_of`], with one lookup for each shard instead of one for each member and index. `chunk` must be what
    /// the state says now: the strays lead only to the shards that this row does not name.
    pub(super) fn shards_by_row(&self, handle: ChunkHandle, chunk: Option<&Chunk>) -> Vec<ReportedShard> {
        if !self.has_seen_shards() {
            return Vec::new();
        }
        let is_unexamined = |id: &ServerId| self.servers.get(id).is_some_and(|server| server.is_unexamined);
        let members = chunk.into_iter().flat_map(|chunk| &chunk.members);
        let unexamined: Vec<ServerId> = members.copied().filter(is_unexamined).collect();
        let mut shards = self.shards_of(handle, &unexamined);
        self.servers.add_named_shards(chunk, &mut shards);
        shards
    }

    fn reports_of_pieces(&self, chunk: &Chunk) -> impl Iterator<Item = ReportedReplica> + use<'_> {
        let shards = self.shards_of(chunk.handle, &chunk.members).into_iter().map(|shard| shard.report);
        self.replicas_of(chunk).map(|(.., replica)| replica).chain(shards)
    }

    pub(crate) fn has_any_piece(&self, chunk: &Chunk) -> bool {
        self.reports_of_pieces(chunk).next().is_some()
    }

    pub(crate) fn has_piece_newer_than_state(&self, chunk: &Chunk) -> bool {
        self.reports_of_pieces(chunk).any(|report| report.version > chunk.version)
    }

    /// Whether a chunk waits for the grant that follows a restore.
    pub(crate) fn is_restored(&self, handle: ChunkHandle) -> bool {
        self.restored.contains(&handle)
    }

    /// Whether live servers have reported all pieces of the confirmed form as whole, each on a server of its own.
    pub(crate) fn is_complete(&self, chunk: &Chunk, now: Moment) -> bool {
        self.count_servers_with_whole_piece(chunk, now) >= servers_goal(chunk).max(1)
    }

    fn count_servers_with_whole_piece(&self, chunk: &Chunk, now: Moment) -> u32 {
        let has_whole = |id: &&ServerId| {
            let Some(form) = chunk.coded() else { return self.has_whole_replica(chunk, **id, now) };
            let own = form.shards.iter().filter(|(_, server)| server == *id);
            self.servers.get(id).is_some_and(|server| server.is_alive(now) && server.has_full_report())
                && own
                    .filter_map(|&(index, server)| self.servers.reported_shard(chunk.handle, index, server))
                    .any(|shard| shard.is_current(chunk) && !shard.report.damaged)
        };
        u32::try_from(chunk.members.iter().filter(has_whole).count()).unwrap_or(u32::MAX)
    }

    /// [`Self::membership_of`] for a shard, and for a replica of a chunk that has shards.
    pub(super) fn membership_among_shards(
        &self,
        id: ServerId,
        stored: ChunkHandle,
        chunk: &Chunk,
        now: Moment,
    ) -> Membership {
        if chunk.names_piece(id, stored.shard_index()) {
            return Membership::Member;
        }
        if self.has_piece_newer_than_state(chunk) {
            return Membership::NewerThanState;
        }
        Membership::Outsider {
            pending: chunk.pending.is_some(),
            confirmed: chunk.confirmed != ChunkVersion::NONE,
            good_elsewhere: self.count_servers_with_whole_piece(chunk, now),
            goal: servers_goal(chunk),
        }
    }

    /// `chunk` must be what the state says now.
    pub(crate) fn shard_census(&self, chunk: &Chunk, form: &CodedForm, now: Moment) -> ShardCensus {
        self.sort_shards(chunk, form, &self.shards_by_row(chunk.handle, Some(chunk)), now)
    }

    fn sort_shards(
        &self,
        chunk: &Chunk,
        form: &CodedForm,
        shards: &[ReportedShard],
        now: Moment,
    ) -> ShardCensus {
        let mut census = ShardCensus::default();
        // Guard moved_shard_ignored: shards count by index, so a server may have several.
        for index in form.code.indexes() {
            let of_index = || shards.iter().filter(move |shard| shard.index == index);
            let live =
                of_index().find(|shard| shard.is_current(chunk) && self.servers.is_alive(shard.server, now));
            census.live.extend(live);
            if live.is_some_and(|shard| !shard.report.damaged) {
                continue;
            }
            let holders = || of_index().filter(|shard| shard.may_match(form)).map(|shard| shard.server);
            let spare = holders().filter(|server| self.servers.is_alive(*server, now)).min_by_key(|server| {
                (!form.names(index, *server), self.plans.is_draining(*server), chunk.members.contains(server))
            });
            census.spare.extend(spare.map(|server| (index, server)));
            let damaged = of_index().find(|it| {
                it.report.damaged && it.report.version >= form.source && self.servers.is_alive(it.server, now)
            });
            census
                .damaged_spare
                .extend(damaged.filter(|_| live.is_none() && spare.is_none()).map(ReportedShard::place));
            let unreported =
                form.holder(index).filter(|id| !self.servers.get(id).is_some_and(Server::has_full_report));
            let away = holders()
                .chain(unreported)
                .find(|id| !self.servers.is_alive(*id, now) && self.plans.is_expected_back(*id));
            census.away.extend(away.filter(|_| live.is_none()).map(|server| (index, server)));
        }
        census
    }

    /// Updates the lists that repair works from. `shards` must have all reported shards that no newer piece outdates.
    pub(super) fn update_coded_chunk(
        &mut self,
        chunk: &Chunk,
        form: &CodedForm,
        shards: &[ReportedShard],
        now: Moment,
    ) {
        let is_live =
            |shard: &&ReportedShard| shard.is_current(chunk) && self.servers.is_alive(shard.server, now);
        let is_leaving = shards.iter().filter(|shard| shard.report.leaving).any(|shard| is_live(&shard));
        let whole = shards.iter().filter(is_live).filter(|shard| !shard.report.damaged).count();
        let (mut is_misplaced, mut is_repairable, mut has_gaps) = (false, false, false);
        self.plans.update_drain_membership(chunk.handle, Some(chunk));
        if whole == usize::from(form.code.shards()) && whole == chunk.members.len() {
            is_misplaced = self.racks.usable > 1 && self.is_in_too_few_racks(chunk, form.code);
            self.update_replica_count(
                chunk.handle,
                Some(chunk),
                copies_goal(chunk),
                &ShardCensus::default(),
                now,
            );
        } else {
            let census = self.sort_shards(chunk, form, shards, now);
            let live = self.servers.copies_in_shards(chunk, &census.live_places());
            is_repairable = census.can_take_back(form)
                || match live {
                    0 => self.servers.copies_in_shards(chunk, &census.sources()) > 0,
                    _ => whole < census.live.len(),
                };
            // A silent server may still close the gaps, and a grant would leave its shard out.
            has_gaps = live == 0
                && census.live.len() >= usize::from(form.code.data())
                && census.away.is_empty()
                && !self.is_restored(chunk.handle);
            if has_gaps {
                self.note_handed_over_shards(chunk.handle, &census.live);
            }
            self.update_replica_count(chunk.handle, Some(chunk), live, &census, now);
        }
        self.on_bad_disks.set(chunk.handle, DiskTrouble { is_repairable, is_leaving, has_gaps }, now);
        self.misplaced.set_misplaced(chunk.handle, is_misplaced.then_some(chunk), now);
    }

    /// Whether a more even spread would survive more lost racks. A chunk that survives none also counts if the racks only lack
    /// servers for that, so that a drain does not end this safety unnoticed.
    fn is_in_too_few_racks(&self, chunk: &Chunk, code: Code) -> bool {
        let racks =
            chunk.members.iter().map(|id| self.servers.get(id).map(Server::rack_key).unwrap_or_default());
        let survived = Spread::of(racks).survived_losses(code);
        // No placement survives more lost racks than the code has parity shards.
        if survived >= u32::from(code.parity()) {
            return false;
        }
        let has_enough_racks = self.racks.usable * usize::from(code.parity()) >= usize::from(code.shards());
        survived < self.racks.capacity.best_for(code).survived_losses(code).max(has_enough_racks.into())
    }
}
