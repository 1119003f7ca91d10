//! One chunk's replica: what it holds, its role, and what it may do and answer (docs/develop/protocol.md).
//!
//! Pure: no disk, network, clock or randomness. The caller (`crate::state::chunk`) asks this module first, does what
//! it says, and reports the result, all under the chunk's lock. `Guard NAME` marks the line that keeps a rule of
//! protocol.md.
//!
//! May use: nothing beside it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod commit_progress;
mod fence;
mod grant;
mod offer;
mod primary;

#[cfg(test)]
mod tests;

use std::time::Duration;

use gfs_proto::Error;
use gfs_proto::id::{ChunkHandle, ChunkVersion, RequestId, Serial, ServerId};
use gfs_proto::link::Peer;
use gfs_proto::pb::MutationKind;
use gfs_proto::time::{Moment, VALIDITY};

pub(crate) use commit_progress::{AppliedMutation, ChunkPosition, CommitProgress, CommitState};
pub(crate) use fence::{ANSWER_OVERDUE, ChangeNumber, ChunkValidation, Denied, Fence, HeartbeatAnswer};
pub(crate) use grant::{Candidate, Grant, Participation, ReplicaSummary, Step, most_advanced_member};
pub(crate) use offer::Offer;
pub(crate) use primary::{
    Decision, FailedMember, OrderedMutation, Outcome, Primary, REQUESTS_MAX, Request, StoredRequest,
};

/// Maximum number of mutations that wait at a member for earlier ones. A member also applies at most this
/// many mutations before it learns that some of them are committed.
const AHEAD_MAX: u64 = 2 * primary::OPEN_MAX as u64;

/// The role of this replica in the grant of its version.
#[derive(Debug)]
enum Role {
    /// A secondary, or no member at all; also the state after a restart.
    None,
    /// The primary of a grant that is not confirmed yet, while it makes all members adopt the same content.
    Collecting,
    /// The primary after all members have the same content, waiting for the leader to confirm the grant.
    Reconciled,
    /// The active primary: orders mutations and knows what is committed.
    Active(Primary),
}

/// What a member does with an ordered mutation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ApplyTurn {
    /// Apply the mutation: it is the next one.
    Now,
    /// The mutation was applied before: answer when it is durable.
    Repeated,
    /// Wait until the mutation with this serial is applied.
    After(Serial),
}

/// Whether a read may be answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReadDecision {
    /// Yes, up to this committed position.
    Yes(ChunkPosition),
    /// Ask the active primary first what is committed.
    Ask(Peer),
    /// Wait until the mutation with this serial is committed: it changes bytes of the range.
    Wait(Serial),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadQuery {
    /// The version that the reader knows.
    pub(crate) version: ChunkVersion,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// Whether the active primary has just been asked what is committed.
    pub(crate) asked: bool,
    /// The replica may serve the read if a leader has validated it within this time.
    pub(crate) max_age: Duration,
}

/// One chunk's replica on this server.
#[derive(Debug)]
pub(crate) struct Replica {
    us: ServerId,
    handle: ChunkHandle,
    summary: ReplicaSummary,
    role: Role,
    /// The grant of `summary.version`, if it was received since the last restart.
    grant: Option<Grant>,
    progress: CommitProgress,
    validation: ChunkValidation,
    /// The oldest chunk version that a read request may name and still be served.
    readable_from: ChunkVersion,
    /// At the primary: the source of the content that all members adopt at this version.
    source: Option<ContentSource>,
    /// This server was the active primary until it stored a new version, and has adopted nothing since. So it still knows that
    /// none of its uncommitted mutations was acknowledged or read.
    was_primary: bool,
    /// Ends when the replica gets another content.
    offer: Option<Offer>,
}

/// Identifies the content that all members adopt, by the source replica's last adopted version and its number of
/// mutations since. A replica that adopted the same version and has at least as many mutations has all this content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ContentSource {
    /// The version whose content the replica had adopted.
    pub(crate) adopted: ChunkVersion,
    /// The last mutation that the replica had applied.
    pub(crate) serial: Serial,
}

impl Replica {
    /// For the replicas that a new server has before it gets its id.
    pub(crate) fn set_own_id(&mut self, us: ServerId) {
        self.us = us;
    }

    /// A replica as the store has it; it is not the primary. `commit` says whether all of its content is known to be
    /// committed. After a restart, that is so if the stored commit mark covers the last mutation.
    pub(crate) fn from_disk(
        us: ServerId,
        handle: ChunkHandle,
        held: ReplicaSummary,
        commit: CommitState,
        validation: ChunkValidation,
    ) -> Self {
        Self {
            us,
            handle,
            summary: held,
            // Guard primary_survives_restart: after a restart a server is not the primary any more.
            role: Role::None,
            grant: None,
            // Guard restart_is_clean: content beyond the commit mark is not known to be committed.
            progress: CommitProgress::starting_at(held.end, commit),
            validation,
            readable_from: held.version,
            source: None,
            was_primary: false,
            offer: None,
        }
    }

    /// Replaces any earlier offer.
    pub(crate) fn begin_offer(&mut self, id: u64, now: Moment) {
        self.offer = Some(Offer::new(id, now));
    }

    pub(crate) fn offer(&self) -> Option<&Offer> {
        self.offer.as_ref()
    }

    pub(crate) fn summary(&self) -> ReplicaSummary {
        ReplicaSummary { end: self.progress.applied_position(), ..self.summary }
    }

    /// The grant of the version held, if it was received since the last restart.
    pub(crate) fn grant(&self) -> Option<&Grant> {
        self.grant.as_ref()
    }

    pub(crate) fn first_change(&self) -> ChangeNumber {
        self.validation.first_change
    }

    /// Whether this replica may be replaced by `stored`, which was made from the disk. Like a restart, that ends its role.
    pub(crate) fn can_be_replaced_by(&self, stored: &Self, fence: &Fence) -> bool {
        let is_committed = self.progress.is_all_committed();
        self.summary() == stored.summary() && is_committed == stored.progress.is_all_committed() && (is_committed || self.grant.is_none())
// Guard exclusion_forgotten: `stored` knows of no exclusion, and of no answer that came too early.
&& self.summary.version > self.validation.excluded && fence.has_passed(&self.validation)
    }

    /// How much is known to be committed.
    pub(crate) fn progress(&self) -> &CommitProgress {
        &self.progress
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        match &self.role {
            Role::Active(primary) => Some(primary),
            Role::None | Role::Collecting | Role::Reconciled => None,
        }
    }

    /// Whether nothing beyond the position that this replica knows to be committed was acknowledged or read.
    pub(crate) fn knows_commit(&self) -> bool {
        self.primary().is_some() || self.was_primary
    }

    fn version_mismatch_error(&self, asked: ChunkVersion) -> Error {
        Error::VersionMismatch { handle: self.handle, asked, here: self.summary.version }
    }

    fn check_version(&self, asked: ChunkVersion) -> Result<(), Error> {
        if asked == self.summary.version { Ok(()) } else { Err(self.version_mismatch_error(asked)) }
    }

    pub(crate) fn primary_at(&self, version: ChunkVersion) -> Result<&Primary, Error> {
        let primary = self.primary().filter(|_| version == self.summary.version);
        primary.ok_or_else(|| self.not_primary_error(version))
    }

    fn primary_mut(&mut self, version: ChunkVersion) -> Option<&mut Primary> {
        let Role::Active(primary) = &mut self.role else { return None };
        (self.summary.version == version).then_some(primary)
    }

    fn not_primary_error(&self, version: ChunkVersion) -> Error {
        Error::NotPrimary { handle: self.handle, version }
    }

    fn not_validated_error(&self) -> Error {
        Error::NotValidated { handle: self.handle, damaged: false }
    }

    // ---- grants ----

    /// Grant step 2, before the disk is changed: decides how this server takes part, given the version that
    /// it holds (if any).
    pub(crate) fn decide_participation(
        us: ServerId,
        handle: ChunkHandle,
        held: Option<ChunkVersion>,
        grant: &Grant,
    ) -> Result<Participation, Error> {
        if grant.members.iter().all(|member| member.server != us) || grant.primary().is_none() {
            return Err(Error::bad_argument(format!(
                "the master sent an invalid list of replicas for chunk {handle}: the list does not include this chunkserver, or it names no primary replica"
            )));
        }
        match held {
            // Guard version_reuse, the chunkserver's part: a version never goes back (trap T50).
            Some(here) if here > grant.version => {
                Err(Error::VersionMismatch { handle, asked: grant.version, here })
            }
            Some(here) if here == grant.version => Ok(Participation::AlreadyStored),
            Some(_) | None if grant.fresh => Ok(Participation::Fresh),
            Some(_) if grant.base.contains(&us) => Ok(Participation::Base),
            // The leader believes that this server has the content, but it has nothing.
            None if grant.base.contains(&us) => Err(Error::NoSuchChunk { handle }),
            // Guard partial_forgotten: a joiner drops its content and is partial until it has adopted.
            Some(_) | None => Ok(Participation::Joiner),
        }
    }

    /// Grant step 2, after the version is durable; `held` describes the replica on disk.
    pub(crate) fn on_version_stored(
        &mut self,
        grant: Grant,
        participation: Participation,
        held: ReplicaSummary,
        now: Moment,
    ) {
        assert!(held.version == grant.version);
        let counts = grant.accepts_as_source(self.us, &held);
        self.was_primary = self.knows_commit() && participation == Participation::Base;
        // Any role at the old version ends. Only the grant's primary gets a new one, if its replica is usable.
        self.role = match participation {
            _ if grant.primary != self.us || !counts => Role::None,
            // All members start empty, so their contents need not be compared.
            Participation::Fresh => Role::Reconciled,
            Participation::AlreadyStored | Participation::Base | Participation::Joiner => Role::Collecting,
        };
        let starts_empty = matches!(participation, Participation::Joiner | Participation::Fresh);
        if starts_empty {
            let commit = CommitState::committed_if(participation == Participation::Fresh);
            self.progress = CommitProgress::starting_at(held.end, commit);
            self.validation.void_until = Some(now);
            self.readable_from = grant.version;
            self.offer = None;
        }
        self.refuse_earlier_readers_unless_kept(&grant);
        self.summary = held;
        self.grant = Some(grant);
        self.source = None;
    }

    /// Grant step 2, also if it is repeated: a new leader may resume a grant in order to truncate the chunk.
    ///
    /// Reads that name an older version are normally still served, because the chunk is still the same part of the file.
    /// They are refused if copy on write or a truncation replaces it there (guard *copy_without_bump*; trap T15).
    pub(crate) fn refuse_earlier_readers_unless_kept(&mut self, grant: &Grant) {
        if !grant.writer && !grant.keeps_readers {
            self.readable_from = grant.version;
        }
    }

    /// Grant step 3, at the primary: returns the grant to reconcile, or `Done` if all members have adopted already.
    pub(crate) fn grant_to_reconcile(&self, version: ChunkVersion) -> Result<Step<Grant>, Error> {
        self.check_version(version)?;
        match (&self.role, &self.grant) {
            (Role::Reconciled | Role::Active(_), _) => Ok(Step::Done),
            (Role::Collecting, Some(grant)) => Ok(Step::Pending(grant.clone())),
            (Role::Collecting | Role::None, _) => Err(self.not_primary_error(version)),
        }
    }

    /// Grant step 3, at a member: describes this replica, so that the primary can compare it with the others. The
    /// content can't change after this, because mutations of older versions are refused.
    pub(crate) fn summary_if_version_matches(&self, version: ChunkVersion) -> Result<ReplicaSummary, Error> {
        self.check_version(version)?;
        Ok(self.summary())
    }

    /// Grant step 4, at a member: whether the member still has to adopt the content.
    pub(crate) fn adoption_status(&self, version: ChunkVersion) -> Result<Step<()>, Error> {
        self.check_version(version)?;
        // Guard adopt_twice: a member adopts only once per version, because a late duplicate would overwrite
        // later mutations.
        Ok(if self.summary.adopted == version { Step::Done } else { Step::Pending(()) })
    }

    /// Grant step 4: records that the adopted content is on the disk. `same` is true if the replica had it already.
    pub(crate) fn on_adopted(&mut self, held: ReplicaSummary, same: bool) {
        assert!(held.adopted == held.version && !held.partial);
        // Guard committed_before_confirm: adopted content doesn't count as committed before the primary is
        // active. The exception is content that was known to be committed before and has not changed.
        let known = same && self.progress.is_all_committed();
        // Guard former_primary_after_adopting: the new primary may commit more from now on.
        self.was_primary = false;
        // Guard offer_survives_adoption: the offer does not know which blocks the new content has changed.
        self.offer.take_if(|_| !same);
        self.summary = held;
        self.progress = CommitProgress::starting_at(held.end, CommitState::committed_if(known));
    }

    /// Whether the content that this replica has adopted at `version` is known to be committed.
    pub(crate) fn has_adopted_committed_content(&self, version: ChunkVersion) -> bool {
        self.summary.adopted == version && self.progress.is_all_committed()
    }

    /// Grant step 3, at the primary: notes the source of the content that all members will adopt.
    pub(crate) fn set_content_source(&mut self, version: ChunkVersion, source: ContentSource) {
        if version == self.summary.version {
            self.source = Some(source);
        }
    }

    /// Where the content of this version comes from, if this server reconciled it.
    pub(crate) fn content_source(&self) -> Option<ContentSource> {
        self.source
    }

    /// Grant step 4, at the primary: every member has adopted.
    pub(crate) fn mark_reconciled(&mut self, version: ChunkVersion) -> Result<(), Error> {
        match self.role {
            Role::Collecting if self.summary.version == version && self.summary.adopted == version => {
                self.role = Role::Reconciled;
                let has_joiners = self.grant.as_ref().is_some_and(|it| it.members.len() > it.base.len());
                self.offer.take_if(|_| has_joiners);
                Ok(())
            }
            Role::Reconciled | Role::Active(_) if self.summary.version == version => Ok(()),
            Role::None | Role::Collecting | Role::Reconciled | Role::Active(_) => {
                Err(self.not_primary_error(version))
            }
        }
    }

    /// Grant step 6, after the confirm is committed: all content that this server holds is now committed, and
    /// the server becomes the active primary. A repeated call checks that the primary is still active.
    pub(crate) fn activate(&mut self, version: ChunkVersion) -> Result<(), Error> {
        self.check_version(version)?;
        match (&self.role, &self.grant) {
            // After a failure, the primary orders no more mutations at this version. The error names the
            // member that the next version must leave out.
            (Role::Active(primary), _) => primary.certain_failure_error(self.handle).map_or(Ok(()), Err),
            (Role::Reconciled, Some(grant)) => {
                self.role = Role::Active(Primary::new(self.us, grant, self.summary().end.sealed));
                self.progress.mark_committed(self.progress.applied_position().serial);
                Ok(())
            }
            // Guard late_activation: only a primary that reconciled this version since its last restart can
            // become active.
            (Role::None | Role::Collecting | Role::Reconciled, _) => Err(self.not_primary_error(version)),
        }
    }

    /// Records that this piece was made anew outside any grant, from content that is committed.
    pub(crate) fn on_remade(&mut self, held: ReplicaSummary, now: Moment) {
        if held.version > self.summary.version {
            self.readable_from = held.version;
            self.validation.void_until = Some(now);
        }
        self.offer = None;
        self.hold_without_role(held);
    }

    /// Records that a grant has named this shard. That is all of a grant for a shard, which has no primary.
    pub(crate) fn on_named(&mut self, held: ReplicaSummary, keeps_readers: bool) {
        if !keeps_readers {
            self.readable_from = held.version;
        }
        self.hold_without_role(held);
    }

    /// Records that the replica has kept its content in a bulk grant, which has no primary either.
    pub(crate) fn on_kept(&mut self, held: ReplicaSummary) {
        self.hold_without_role(held);
    }

    fn hold_without_role(&mut self, held: ReplicaSummary) {
        self.summary = held;
        self.role = Role::None;
        self.grant = None;
        self.source = None;
        self.was_primary = false;
        self.validation.is_draft = false;
        self.progress = CommitProgress::starting_at(held.end, CommitState::Committed);
    }

    /// Makes the active primary of this version refuse appends, as if the chunk were sealed.
    pub(crate) fn end_appends(&mut self, version: ChunkVersion) {
        if let Some(primary) = self.primary_mut(version) {
            primary.end_appends();
        }
    }

    /// Orders no more mutations until the next grant.
    pub(crate) fn end_lease(&mut self) {
        if self.primary().is_some() {
            self.role = Role::None;
        }
    }

    /// Stops serving the chunk and ends this server's role, because a pending grant leaves this server out.
    pub(crate) fn exclude(&mut self, version: ChunkVersion, now: Moment) -> Result<(), Error> {
        if version <= self.summary.version {
            return Err(self.version_mismatch_error(version));
        }
        self.validation.void_until = Some(now);
        self.validation.excluded = self.validation.excluded.max(version);
        self.was_primary = false;
        self.role = Role::None;
        Ok(())
    }

    /// Ends this server's role as primary, as a restart would. No member is reported as failed, so the next grant may
    /// keep all members.
    pub(crate) fn resign(&mut self) {
        self.role = Role::None;
    }

    // ---- mutations, at the primary ----

    /// Decides what to do with a client's request. Changes nothing.
    pub(crate) fn decide_request(
        &self,
        version: ChunkVersion,
        request: Request,
        recorded: StoredRequest,
    ) -> Result<Decision, Error> {
        let primary = self.primary_at(version)?;
        primary.decide_request(self.handle, version, request, recorded, self.progress.applied_position())
    }

    /// Records that the primary itself has applied a mutation.
    pub(crate) fn record_ordered(&mut self, order: &OrderedMutation) {
        if let Role::Active(primary) = &mut self.role {
            primary.record_ordered(order, self.progress.applied_position().length);
            self.record_applied(order);
        }
    }

    /// Records that a member (maybe this server) has made a mutation as durable as requested. Returns the
    /// committed serial if it has changed.
    pub(crate) fn record_acknowledgement(
        &mut self,
        version: ChunkVersion,
        serial: Serial,
        server: ServerId,
    ) -> Option<Serial> {
        let committed = self.primary_mut(version)?.record_acknowledgement(serial, server)?;
        self.progress.mark_committed(committed);
        Some(committed)
    }

    /// Records that a member (maybe this server) failed a mutation. After that, nothing more is ordered or
    /// acknowledged at this version.
    pub(crate) fn record_member_failure(&mut self, version: ChunkVersion, failed: FailedMember) {
        if let Some(primary) = self.primary_mut(version) {
            primary.record_member_failure(failed);
        }
    }

    /// The error that says which member has stopped this primary's mutations, once that is certain. Returned once.
    pub(crate) fn take_failure_error_once(&mut self, version: ChunkVersion) -> Option<Error> {
        let handle = self.handle;
        self.primary_mut(version)?.take_failure_error_once(handle)
    }

    // ---- mutations, at a member ----

    /// Decides when to apply a mutation that the primary has ordered.
    pub(crate) fn decide_when_to_apply(
        &self,
        version: ChunkVersion,
        serial: Serial,
    ) -> Result<ApplyTurn, Error> {
        // Guard old_version_applied: only mutations of the stored version are applied, and only after the
        // replica has adopted at that version.
        if version != self.summary.version || self.summary.adopted != self.summary.version {
            return Err(self.version_mismatch_error(version));
        }
        if self.summary.partial || self.primary().is_some() {
            return Err(self.not_validated_error());
        }
        let last = self.progress.applied_position().serial;
        // Guard gap_applied: mutations are applied strictly in order, and wait if they arrive early (trap T41).
        if serial <= last {
            Ok(ApplyTurn::Repeated)
        } else if serial == last.next() {
            Ok(ApplyTurn::Now)
        } else if serial.raw() - last.raw() <= AHEAD_MAX {
            Ok(ApplyTurn::After(Serial::from_raw(serial.raw() - 1)))
        } else {
            Err(Error::Busy { what: format!("the write queue for {}", self.handle) })
        }
    }

    pub(crate) fn record_applied(&mut self, order: &OrderedMutation) {
        let before = self.progress.applied_position();
        if let Some(offer) = &mut self.offer {
            offer.record_write(order.offset, order.length, before.length);
        }
        let after = ChunkPosition {
            serial: order.serial,
            length: before.length.max(order.offset.saturating_add(order.length)),
            sealed: before.sealed || order.kind == MutationKind::Seal,
        };
        self.progress.record_applied(AppliedMutation { offset: order.offset, length: order.length, after });
    }

    /// Records that the active primary of a version has committed everything up to a serial.
    pub(crate) fn mark_committed(&mut self, version: ChunkVersion, committed: Serial) {
        if version == self.summary.version && self.summary.adopted == version {
            self.progress.mark_committed(committed);
        }
    }

    // ---- reading ----

    /// Whether this replica may serve reads at all at this moment.
    pub(crate) fn check_validated(&self, fence: &Fence, now: Moment) -> Result<(), Error> {
        self.check_validated_within(VALIDITY, fence, now)
    }
    /// Like [`Replica::check_validated`], but the leader's last validation may be up to `age` old.
    fn check_validated_within(&self, age: Duration, fence: &Fence, now: Moment) -> Result<(), Error> {
        // Guard whole_replica_refused: bad blocks are no reason, because each block is verified when it is read.
        let whole = !self.summary.partial;
        let version = self.summary.version;
        let is_allowed = fence.allows_read(now, age, self.handle, &self.validation, version)
            || (self.is_known_as_confirmed() && fence.allows_early_read(now, age, &self.validation, version));
        if whole && is_allowed { Ok(()) } else { Err(self.not_validated_error()) }
    }

    /// Whether a read proves that the masters have confirmed this replica, without a heartbeat answer that says so.
    // Guard early_before_confirm: a primary is activated after the confirm, and readers learn of a draft after its publish.
    fn is_known_as_confirmed(&self) -> bool {
        // Late duplicates of a chunk's first orders can make an empty primary again after its replica was deleted.
        let has_data = self.progress.committed_position().is_some_and(|end| end.length > 0);
        (self.primary().is_some() && has_data) || (self.validation.is_draft && self.grant.is_none())
    }

    pub(crate) fn mark_as_draft(&mut self) {
        self.validation.is_draft = true;
    }

    /// Whether the leader's last heartbeat answer validates this replica.
    pub(crate) fn is_covered_by_answer(&self, fence: &Fence, now: Moment) -> bool {
        fence.allows_read(now, VALIDITY, self.handle, &self.validation, self.summary.version)
    }

    /// Decides whether a read may be answered. The caller has to read the bytes before it releases the chunk's lock.
    pub(crate) fn decide_read(
        &self,
        query: ReadQuery,
        fence: &Fence,
        now: Moment,
    ) -> Result<ReadDecision, Error> {
        if query.version < self.readable_from || query.version > self.summary.version {
            return Err(self.version_mismatch_error(query.version));
        }
        // Guard unfenced_primary_reads: the primary too serves reads only while it is validated.
        self.check_validated_within(query.max_age.max(VALIDITY), fence, now)?;
        let progress = &self.progress;
        let committed = progress.committed_position();
        // Guard dirty_read: while mutations that touch the range are in flight, only the primary knows what
        // is committed.
        let current = self.knows_commit() || query.asked || progress.is_all_committed();
        match committed {
            Some(position) if !current && progress.is_range_committed(query.offset, query.length) => {
                Ok(ReadDecision::Yes(position))
            }
            Some(position) if current => {
                match progress.last_uncommitted_overwrite(query.offset, query.length) {
                    Some(serial) => Ok(ReadDecision::Wait(serial)),
                    None => Ok(ReadDecision::Yes(position)),
                }
            }
            Some(_) | None => match self.other_primary() {
                Some(primary) if !query.asked => Ok(ReadDecision::Ask(primary.clone())),
                Some(_) | None => Err(self.not_validated_error()),
            },
        }
    }

    /// The primary of this replica's grant, unless that is this server.
    pub(crate) fn other_primary(&self) -> Option<&Peer> {
        self.grant.as_ref().and_then(Grant::primary).filter(|primary| primary.server != self.us)
    }

    /// The active primary tells another replica what is committed.
    pub(crate) fn committed_position(
        &self,
        version: ChunkVersion,
        fence: &Fence,
        now: Moment,
    ) -> Result<ChunkPosition, Error> {
        self.primary_at(version)?;
        // Guard unfenced_primary_reads: the asking secondary serves reads from this answer, so it counts as a read.
        self.check_validated(fence, now)?;
        self.progress.committed_position().ok_or_else(|| self.not_primary_error(version))
    }

    /// The result of a request (`None` if it was not applied), and the serial of the seal (`None` if the
    /// chunk is not sealed). Only the active primary knows them.
    pub(crate) fn request_outcome(
        &self,
        version: ChunkVersion,
        id: RequestId,
        recorded: StoredRequest,
    ) -> Result<(Option<Outcome>, Option<Serial>), Error> {
        let primary = self.primary_at(version)?;
        Ok((primary.request_outcome(id, recorded)?, primary.seal_serial()))
    }
}
