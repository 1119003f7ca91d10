//! Reconciliation: all members of a prepared grant adopt the same content (docs/develop/protocol.md, Grant 3 and 4).
//! A new replica is filled in the same way.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use futures::stream::{StreamExt, TryStreamExt};
use gfs_proto::access::{Caller, Mode, current_call, secured_error};
use gfs_proto::batches::GrantStep;
use gfs_proto::blocks::{BadBlocks, BlockSet};
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial, ServerId};
use gfs_proto::link::{Peer, Range, ReadReply};
use gfs_proto::net::blocking;
use gfs_proto::size::{BLOCK_BYTES, PAYLOAD_BYTES_MAX};
use gfs_proto::{Error, Result, Retry, fault, pb};
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::Instrument;

use crate::replica::{ChunkPosition, ContentSource, Grant, ReplicaSummary, Step};
use crate::requests::block_sources::{BlockSources, MemberContent};
use crate::state::change_journal::Change;
use crate::state::chunk::{Chunk, State, summary_of};
use crate::state::server::{Chunkserver, PEER_TIMEOUT};
use crate::state::upkeep::{mark_committed, schedule_commit_mark};
use crate::store::{Adoption, Content, KnownBlocks, Origin, ReadFrom};

/// Timeout for a member's answer about what it holds.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The same if the member verifies its replica first.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for adoption by one member, which may copy a whole chunk over a slow link.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(100);
const _: () = assert!(ADOPT_TIMEOUT.as_millis() < PEER_TIMEOUT.as_millis());
/// How many times a busy or unreachable member is asked again, and the pause before each time.
const REPEATS_MAX: u32 = 3;
const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// Size of the pieces in which content is fetched, in bytes, and how many pieces are fetched at once.
const FETCH_BYTES: u32 = 1 << 20;
const _: () = assert!(FETCH_BYTES <= PAYLOAD_BYTES_MAX);
const FETCHES: usize = 4;
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the primary chooses the sources of its blocks. Once one has failed, all members verify their replicas.
const CHOICES_MAX: usize = 3;

/// What a member holds.
type Description = (ReplicaSummary, Content, BadBlocks);

/// Where an adoption gets the bytes that it lacks.
#[derive(Clone, Copy)]
struct FetchPlan<'a> {
    /// As in [`BlockSources`].
    donors: &'a [(&'a Peer, BlockSet)],
    known: &'a KnownBlocks,
    /// 0 means no limit.
    bytes_per_second: u64,
}

/// The content that the primary has adopted.
struct Agreed {
    content: Content,
    /// The version that its source had adopted; `NONE` if that is unknown.
    origin: ChunkVersion,
    gaps: BlockSet,
}

/// Grant steps 3 and 4, at the primary: returns when every member has adopted. A repeated order waits for
/// the reconciliation that the first order started.
pub(crate) async fn reconcile(
    server: &Arc<Chunkserver>,
    request: pb::ReconcileRequest,
) -> Result<pb::ReconcileReply> {
    server.check_order_and_note_term(request.head.clone())?;
    let chunk = server.chunk_for_request(ChunkHandle::from_raw(request.handle))?;
    let end = start_or_join_reconciliation(server, &chunk, &request).await?;
    let source =
        chunk.with_state_inline(|state| Ok::<_, Error>(state.replica(chunk.handle)?.content_source()))?;
    Ok(pb::ReconcileReply {
        length: end.length,
        sealed: end.sealed,
        source_version: source.map_or(0, |source| source.adopted.raw()),
        source_serial: source.map_or(0, |source| source.serial.raw()),
    })
}

async fn start_or_join_reconciliation(
    server: &Arc<Chunkserver>,
    chunk: &Arc<Chunk>,
    request: &pb::ReconcileRequest,
) -> Result<ChunkPosition> {
    let version = ChunkVersion::from_raw(request.version);
    // Guard left_out_unverified. Verify this replica at each repetition of the order, even if the members have
    // adopted already: the leader may confirm the grant long after the first verification.
    let lacks_blocks = request.verify
        && first_needed_gap(
            request,
            blocking(|| server.verify_replica(chunk.handle, ReadFrom::Cache))?.iter(),
        )
        .is_some();
    let running = chunk.with_state_inline(|state| {
        let replica = state.replica(chunk.handle)?;
        let grant = match replica.grant_to_reconcile(version)? {
            Step::Done if lacks_blocks => {
                return Err(give_up_version(state, chunk.handle, version));
            }
            Step::Done => return Ok(Err(replica.summary().end)),
            Step::Pending(grant) => grant,
        };
        let known = state.reconciling.as_ref().filter(|(at, _)| *at == version);
        // If a reconciliation of this version is still running, wait for it. If it has failed, start another.
        if let Some((_, running)) = known.filter(|(_, running)| running.borrow().is_none()) {
            return Ok(Ok(running.clone()));
        }
        let (done, running) = watch::channel(None);
        state.reconciling = Some((version, running.clone()));
        let server = server.clone();
        let chunk = chunk.clone();
        let request = request.clone();
        let span = tracing::debug_span!("reconcile", handle = %chunk.handle, %version);
        let work = async move {
            let result = reconcile_members(&server, &chunk, &grant, &request).await;
            if let Err(error) = &result {
                tracing::debug!(%error, "reconciliation failed");
            }
            done.send_replace(Some(result));
        };
        tokio::spawn(gfs_proto::trace::inherit(work.instrument(span)));
        Ok::<_, Error>(Ok(running))
    })?;
    let mut running = match running {
        Ok(running) => running,
        Err(end) => return Ok(end),
    };
    let result = running.wait_for(Option::is_some).await;
    let result = result.ok().and_then(|result| result.clone());
    result.unwrap_or_else(|| {
        Err(Error::unavailable(
            "the background task that synchronizes this chunk's replicas stopped before it finished",
        ))
    })
}

async fn reconcile_members(
    server: &Chunkserver,
    chunk: &Arc<Chunk>,
    grant: &Grant,
    order: &pb::ReconcileRequest,
) -> Result<ChunkPosition> {
    let us = server.identity()?.1;
    let version = grant.version;
    let adopted = chunk.with_state_inline(|state| state.replica(chunk.handle)?.adoption_status(version))?;
    let Agreed { content, origin, gaps } = match adopted {
        // An earlier attempt has already chosen the content.
        Step::Done => {
            let content = blocking(|| server.store.content(chunk.handle));
            let content = content.map_err(server.to_wire_error())?;
            Agreed { content, origin: ChunkVersion::NONE, gaps: BlockSet::default() }
        }
        Step::Pending(()) => choose_and_adopt(server, chunk, grant, order).await?,
    };
    // The other members fetch only from this server, and it adopts only once. So only a new version can repair it now.
    let check_own_blocks = |state: &mut State| {
        let lacks_blocks = server.store.condition(chunk.handle).bad.iter().any(|block| !gaps.contains(block));
        if lacks_blocks { Err(give_up_version(state, chunk.handle, version)) } else { Ok(()) }
    };
    chunk.with_state_inline(check_own_blocks)?;
    let others = grant.members.iter().filter(|member| member.server != us);
    let (committed, offer) = chunk.with_state_inline(|state| {
        let replica = state.replica(chunk.handle)?;
        Ok::<_, Error>((replica.has_adopted_committed_content(version), replica.offer().cloned()))
    })?;
    let request = pb::AdoptRequest {
        cluster: server.identity()?.0.to_string(),
        handle: chunk.handle.raw(),
        version: version.raw(),
        content: Some((&content).into()),
        primary: grant.primary().map(Into::into),
        origin: origin.raw(),
        copy_bytes_per_second: order.copy_bytes_per_second,
        gaps: gaps.bitmap().to_vec().into(),
        committed,
        offer: offer.as_ref().map_or(0, |offer| offer.id),
        overwritten: offer.map(|offer| offer.overwritten.bitmap().to_vec().into()).unwrap_or_default(),
        ..Default::default()
    };
    fault::try_reach("reconcile::before_adopts").await?;
    let adoptions = others.map(|member| order_adoption(server, chunk.handle, member, &request));
    // Guard adopt_in_place: a member answers only when it holds all of the content durably.
    let adopted = try_join_all(adoptions).await;
    fault::reach("reconcile::adopted").await;
    chunk.with_state_inline(|state| {
        check_own_blocks(state)?;
        adopted?;
        let replica = state.replica(chunk.handle)?;
        replica.mark_reconciled(version)?;
        let end = replica.summary().end;
        state.gaps = gaps.clone();
        Ok(end)
    })
}

/// Chooses the content that all members will adopt, and adopts it.
/// Fails with [`Error::Corrupt`] or [`Error::Unreadable`] if no member can supply a block that somebody may still have.
async fn choose_and_adopt(
    server: &Chunkserver,
    chunk: &Chunk,
    grant: &Grant,
    order: &pb::ReconcileRequest,
) -> Result<Agreed> {
    let (handle, version, us) = (chunk.handle, grant.version, server.own_id());
    let mut failure = Error::NoReplica { handle };
    for _ in 0..CHOICES_MAX {
        let mut collected = collect_contents(server, chunk, grant, false).await?;
        if collected.iter().any(|one| !one.bad.is_empty()) {
            collected = collect_contents(server, chunk, grant, true).await?;
        }
        let sources = BlockSources::choose(grant, &collected).ok_or(Error::NoReplica { handle })?;
        let BlockSources { chosen, donors, gaps, is_gap_in_doubt } = &sources;
        // Guard gap_left_out: a member that this grant leaves out may have the block.
        if let Some(block) = first_needed_gap(order, gaps.iter()) {
            return Err(Error::Corrupt { handle, block });
        }
        // Guard gap_overwritten: a member with another content would replace its own bytes of the block.
        if let Some(block) = gaps.iter().next().filter(|_| *is_gap_in_doubt) {
            return Err(Error::Unreadable {
                handle,
                block,
                cause:
                    "no other replica is known to hold the same data, so the block can't be copied from one"
                        .into(),
            });
        }
        fault::try_reach("reconcile::agreed").await?;
        let agreed = ContentSource { adopted: chosen.held.adopted, serial: chosen.held.end.serial };
        chunk.with_state_inline(|state| {
            state.replica(handle)?.set_content_source(version, agreed);
            Ok::<_, Error>(())
        })?;
        let origin = if chosen.member.server == us { Origin::Own } else { Origin::Adopted(agreed.adopted) };
        let known = &KnownBlocks { gaps: gaps.clone(), ..KnownBlocks::default() };
        let plan = FetchPlan { donors, known, bytes_per_second: order.copy_bytes_per_second };
        match adopt_content(server, chunk, version, chosen.content.clone(), origin, plan).await {
            // A donor has found a bad block. If that goes on, a grant without the source may succeed.
            Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => {
                failure = Error::MemberFailed { handle, server: chosen.member.server };
            }
            adopted => {
                let content = chosen.content.clone();
                return adopted.map(|()| Agreed { content, origin: agreed.adopted, gaps: gaps.clone() });
            }
        }
    }
    Err(failure)
}

/// Asks every member what it holds. With `verify`, those of the base first verify their replicas.
async fn collect_contents(
    server: &Chunkserver,
    chunk: &Chunk,
    grant: &Grant,
    verify: bool,
) -> Result<Vec<MemberContent>> {
    let us = server.own_id();
    let collects = grant.members.iter().map(|member| async move {
        let verify = verify && grant.base.contains(&member.server);
        let answer = if member.server == us {
            // Let the requests to the others leave first.
            tokio::task::yield_now().await;
            describe_own_content(server, chunk, grant.version, verify)
        } else {
            ask_member_for_content(server, chunk.handle, grant.version, member, verify).await
        };
        let described = |(held, content, bad)| MemberContent { member: member.clone(), held, content, bad };
        (member.server, answer.map(described))
    });
    // All members must answer, joiners too: each has then stored the version, so that no mutation of an
    // older version can be applied any more.
    all_answers_or_blame(chunk.handle, us, join_all(collects).await)
}

fn describe_own_content(
    server: &Chunkserver,
    chunk: &Chunk,
    version: ChunkVersion,
    verify: bool,
) -> Result<Description> {
    if verify {
        blocking(|| server.verify_replica(chunk.handle, ReadFrom::Device))?;
    }
    chunk.with_state(|state| {
        let held = state.replica(chunk.handle)?.summary_if_version_matches(version)?;
        let content = server.store.content(chunk.handle).map_err(server.to_wire_error())?;
        Ok((held, content, server.store.condition(chunk.handle).bad))
    })
}

async fn ask_member_for_content(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    member: &Peer,
    verify: bool,
) -> Result<Description> {
    let cluster = server.identity()?.0.to_string();
    let request = pb::CollectRequest {
        cluster,
        server: member.server.raw(),
        handle: handle.raw(),
        version: version.raw(),
        verify,
    };
    let time_limit = if verify { VERIFY_TIMEOUT } else { COLLECT_TIMEOUT };
    let reply = call_member_with_retries(server, handle, member, time_limit, request).await?;
    parse_collect_reply(version, reply).ok_or(Error::MemberFailed { handle, server: member.server })
}

async fn order_adoption(
    server: &Chunkserver,
    handle: ChunkHandle,
    member: &Peer,
    request: &pb::AdoptRequest,
) -> Result<()> {
    let request = pb::AdoptRequest { server: member.server.raw(), ..request.clone() };
    let answer = call_member_with_retries(server, handle, member, ADOPT_TIMEOUT, request);
    answer.await.map(drop).map_err(|error| blame_if_unavailable(handle, member.server, error))
}

/// Calls a member, and repeats the call if it is busy or briefly unreachable.
/// Fails with [`Error::Unavailable`] if it does not answer, [`Error::VersionMismatch`] if it has stored a
/// newer version, else [`Error::MemberFailed`].
async fn call_member_with_retries<R: GrantStep>(
    server: &Chunkserver,
    handle: ChunkHandle,
    member: &Peer,
    time_limit: Duration,
    request: R,
) -> Result<R::Reply> {
    let mut repeats = 0;
    loop {
        let result = match timeout(time_limit, server.peer_client(member)?.call(request.clone())).await {
            Ok(result) => result,
            // Don't repeat after a timeout: any member that works answers within `time_limit`.
            Err(_) => return Err(Error::unavailable(format!("{} does not answer", member.address))),
        };
        match result {
            Err(error) if error.retry() == Retry::Later && repeats < REPEATS_MAX => {
                tracing::debug!(server = %member.server, %error, "asking a busy member again");
                repeats += 1;
                tokio::time::sleep(REPEAT_PAUSE).await;
            }
            Err(error @ (Error::VersionMismatch { .. } | Error::Unavailable { .. })) => {
                return Err(error);
            }
            Err(error) => {
                tracing::debug!(server = %member.server, %error, "member failed");
                return Err(Error::MemberFailed { handle, server: member.server });
            }
            Ok(reply) => return Ok(reply),
        }
    }
}

// ---- at the members ----

pub(super) fn check_caller_is_member(
    server: &Chunkserver,
    chunk: &Chunk,
    version: ChunkVersion,
) -> Result<()> {
    match current_call().caller {
        _ if server.gate.mode() != Mode::Closed => Ok(()),
        Caller::Server(server) => chunk.check_member(server.uuid, version),
        // The call was admitted while the cluster was still unsecured, and the cluster has been secured since.
        Caller::Stranger | Caller::Invited(_) | Caller::User(_) | Caller::Link(_) => {
            Err(Error::unavailable(secured_error()))
        }
    }
}

/// Grant step 3, at a member: describes the content that this server holds.
pub(crate) fn describe_content(
    server: &Chunkserver,
    request: &pb::CollectRequest,
) -> Result<pb::CollectReply> {
    server.check_recipient(&request.cluster, request.server)?;
    fault::at("reconcile::collect");
    let chunk = server.chunk_for_request(ChunkHandle::from_raw(request.handle))?;
    let version = ChunkVersion::from_raw(request.version);
    check_caller_is_member(server, &chunk, version)?;
    let (held, content, bad) = describe_own_content(server, &chunk, version, request.verify)?;
    let only_damaged = !held.partial && !bad.corrupt.is_empty();
    Ok(pb::CollectReply {
        content: Some((&content).into()),
        partial: held.partial || only_damaged,
        restored: held.restored,
        bad_blocks: bad.to_message(),
        only_damaged,
        adopted: held.adopted.raw(),
    })
}

/// Grant step 4, at a member: answers when it holds the content durably.
pub(crate) async fn adopt(server: &Arc<Chunkserver>, request: pb::AdoptRequest) -> Result<()> {
    server.check_recipient(&request.cluster, request.server)?;
    let chunk = server.chunk_for_request(ChunkHandle::from_raw(request.handle))?;
    let version = ChunkVersion::from_raw(request.version);
    check_caller_is_member(server, &chunk, version)?;
    let origin = match ChunkVersion::from_raw(request.origin) {
        ChunkVersion::NONE => Origin::Unknown,
        adopted => Origin::Adopted(adopted),
    };
    let content =
        request.content.ok_or_else(|| Error::bad_argument("the request to synchronize a replica does not describe the content that the replica should have; this is a bug in the sender"))?;
    let primary = request
        .primary
        .ok_or_else(|| Error::bad_argument("the request to synchronize a replica names no primary replica to copy from; this is a bug in the sender"))?;
    let primary = Peer::from(&primary);
    let rate = request.copy_bytes_per_second;
    let committed = request.committed;
    let known = KnownBlocks {
        gaps: BlockSet::from_bitmap(&request.gaps),
        offer: request.offer,
        overwritten: BlockSet::from_bitmap(&request.overwritten),
    };
    // Runs as its own task, so that the copy continues if the caller gives up. When the caller repeats
    // the request, the work is already done.
    let (adopter, handle) = (server.clone(), chunk.handle);
    let work = async move {
        let content = Content::from(content);
        let donors = [(&primary, (0..).take(content.block_crcs.len()).collect())];
        let plan = FetchPlan { donors: &donors, known: &known, bytes_per_second: rate };
        adopt_content(&adopter, &chunk, version, content, origin, plan).await?;
        // With this knowledge the replica serves readers during the next repair, when no primary is active.
        if committed {
            mark_committed(&adopter, handle, version, Serial::default());
        }
        Ok(())
    };
    let work = tokio::spawn(gfs_proto::trace::inherit(work.in_current_span()));
    let done = async {
        work.await
            .unwrap_or_else(|_| Err(Error::unavailable("the resynchronization of the replica was aborted")))
    };
    server.wait_unless_disk_hangs(handle, done).await
}

/// Makes `content` this replica's content, durably. The bytes that may differ are fetched at a limited rate.
async fn adopt_content(
    server: &Chunkserver,
    chunk: &Chunk,
    version: ChunkVersion,
    content: Content,
    origin: Origin,
    plan: FetchPlan<'_>,
) -> Result<()> {
    let begin = |state: &mut State| {
        if state.replica(chunk.handle)?.adoption_status(version)? == Step::Done {
            return Ok(None);
        }
        // An adoption for an older version doesn't block this one, even if it still waits for its source.
        if state.adopting >= Some(version) {
            return Err(Error::Busy {
                what: format!(
                    "the replica of chunk {}, which is being resynchronized with the other replicas,",
                    chunk.handle
                ),
            });
        }
        let adoption =
            server.store.begin_adoption_with(chunk.handle, version, content, origin, plan.known.clone());
        let adoption = adoption.map_err(server.to_wire_error())?;
        state.adopting = Some(version);
        Ok(Some(adoption))
    };
    let begun = server.run_watching_for_disk_hang(chunk.handle, || chunk.with_state(begin))?;
    let Some(mut adoption) = begun else { return Ok(()) };
    let fetched = fetch_and_write_missing(server, chunk.handle, version, &mut adoption, plan).await;
    fault::reach("reconcile::fetched").await;
    let finish = |state: &mut State| {
        if state.adopting == Some(version) {
            state.adopting = None;
        }
        fetched?;
        // Check the version again, because a newer one may have been stored while the content was fetched.
        if state.replica(chunk.handle)?.adoption_status(version)? == Step::Done {
            return Ok(());
        }
        let same = adoption.already_has_content();
        let adopted = summary_of(&adoption.commit().map_err(server.to_wire_error())?);
        state.replica(chunk.handle)?.on_adopted(adopted, same);
        state.wake_waiters_and_drop_tickets();
        server.record_change(chunk.handle, Change::Changed);
        // An adoption clears the commit mark on the disk.
        schedule_commit_mark(server, chunk.handle);
        Ok(())
    };
    server.run_watching_for_disk_hang(chunk.handle, || chunk.with_state(finish))
}

async fn fetch_and_write_missing(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    adoption: &mut Adoption,
    plan: FetchPlan<'_>,
) -> Result<()> {
    let missing = adoption.missing_ranges();
    let length = missing.last().map_or(0, |last| last.end);
    // This replica's own blocks are missing only if it has another content, or has just failed to read them.
    let (us, has_content) = (server.own_id(), adoption.already_has_content());
    let donor_of = |offset: u32| {
        let mut donors = plan.donors.iter().filter(|(peer, _)| peer.server != us || !has_content);
        donors.find(|(_, blocks)| blocks.contains(offset / BLOCK_BYTES)).map(|(peer, _)| *peer)
    };
    let mut pieces: Vec<(&Peer, Range)> = Vec::new();
    for range in missing {
        for offset in range.clone().step_by(BLOCK_BYTES as usize) {
            let peer = donor_of(offset).ok_or(Error::Corrupt { handle, block: offset / BLOCK_BYTES })?;
            let length = (range.end - offset).min(BLOCK_BYTES);
            match pieces.last_mut() {
                Some((from, last))
                    if from.server == peer.server
                        && last.offset + last.length == offset
                        && last.length < FETCH_BYTES =>
                {
                    last.length += length;
                }
                Some(_) | None => pieces.push((peer, Range { handle, version, offset, length })),
            }
        }
    }
    // What a prefetch has left is little, and writers may be waiting for it.
    let rate = if adoption.is_prefetched() { 0 } else { plan.bytes_per_second };
    let fetches = futures::stream::iter(0..pieces.len()).map(|index| {
        let (peer, range) = &pieces[index];
        async move {
            if peer.server == us {
                let own = blocking(|| server.store.read(handle, range.offset, range.length));
                return Ok((range.offset, own.map_err(server.to_wire_error())?.data));
            }
            let throttle = &server.shared.throttle;
            let delay = throttle.reserve_slot_and_get_delay(range.length, length, rate, server.now());
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok::<_, Error>((range.offset, fetch_piece(server, peer, range).await?))
        }
    });
    let mut fetches = fetches.buffered(FETCHES);
    while let Some((offset, bytes)) = fetches.try_next().await? {
        metrics::counter!("gfs_repaired_bytes_total").increment(bytes.len() as u64);
        let write = || blocking(|| adoption.write(offset, &bytes));
        server.run_watching_for_disk_hang(handle, write).map_err(server.to_wire_error())?;
    }
    Ok(())
}

/// Repeats if the source is busy or briefly unreachable. Waits as long as the source shows signs of life.
pub(super) async fn fetch_with_retries(
    server: &Chunkserver,
    source: &Peer,
    range: &Range,
) -> Result<ReadReply> {
    for _ in 0..REPEATS_MAX {
        match server.links.fetch(source, range, FETCH_TIMEOUT).await {
            Err(error) if error.retry() == Retry::Later => tokio::time::sleep(REPEAT_PAUSE).await,
            result => return result,
        }
    }
    server.links.fetch(source, range, FETCH_TIMEOUT).await
}

/// Fetches one piece of the content. Writers may be waiting, so a slow source counts as failed.
async fn fetch_piece(server: &Chunkserver, source: &Peer, range: &Range) -> Result<Bytes> {
    let silent = || Err(Error::unavailable(format!("{} does not answer", source.address)));
    let fetched = timeout(FETCH_TIMEOUT, fetch_with_retries(server, source, range)).await;
    let fetched = fetched.unwrap_or_else(|_| silent()).map(|reply| reply.bytes);
    fetched.map_err(|error| {
        if matches!(error, Error::Corrupt { .. } | Error::Unreadable { .. } | Error::VersionMismatch { .. }) {
            return error;
        }
        // The error must name the source, or the caller would blame this server.
        tracing::debug!(server = %source.server, %error, "fetching content failed");
        Error::MemberFailed { handle: range.handle, server: source.server }
    })
}

/// Converts a member's description of its replica. `None` if the `content` field is missing, which must not be
/// taken for an empty chunk.
pub(crate) fn parse_collect_reply(version: ChunkVersion, reply: pb::CollectReply) -> Option<Description> {
    let content: Content = reply.content?.into();
    let held = ReplicaSummary {
        version,
        adopted: ChunkVersion::from_raw(reply.adopted),
        end: ChunkPosition { serial: content.serial, length: content.length, sealed: content.sealed },
        partial: reply.partial && !reply.only_damaged,
        restored: reply.restored,
    };
    Some((held, content, reply.bad_blocks.as_ref().map(BadBlocks::from).unwrap_or_default()))
}

/// The first of these blocks that a member outside the grant may have.
fn first_needed_gap(order: &pb::ReconcileRequest, mut gaps: impl Iterator<Item = u32>) -> Option<u32> {
    let lost = BlockSet::from_bitmap(&order.lost_blocks);
    gaps.find(|block| !order.allows_gaps && !lost.contains(*block))
}

/// Ends this server's role at a version, as a restart would. The leader then prepares a new grant with the same members.
fn give_up_version(state: &mut State, handle: ChunkHandle, version: ChunkVersion) -> Error {
    super::write::resign(state, version);
    Error::NotPrimary { handle, version }
}

/// Turns the answers of all members into one result.
/// Fails with [`Error::CutOff`] if there are several other members and none answered: this server may be the one
/// that is cut off (guard `one_accused`). Otherwise fails with the first error, if there is one.
fn all_answers_or_blame<T>(
    handle: ChunkHandle,
    us: ServerId,
    answers: Vec<(ServerId, Result<T>)>,
) -> Result<Vec<T>> {
    let others = || answers.iter().filter(|(server, _)| *server != us);
    if others().count() > 1 && others().all(|(_, answer)| matches!(answer, Err(Error::Unavailable { .. }))) {
        return Err(Error::CutOff { handle });
    }
    let results = answers.into_iter().map(|(server, answer)| match answer {
        Err(error) if server != us => Err(blame_if_unavailable(handle, server, error)),
        own => own,
    });
    results.collect()
}

/// Replaces [`Error::Unavailable`] by [`Error::MemberFailed`], which names the server that did not answer.
fn blame_if_unavailable(handle: ChunkHandle, server: ServerId, error: Error) -> Error {
    if matches!(error, Error::Unavailable { .. }) { Error::MemberFailed { handle, server } } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::upkeep::server_on;

    #[test]
    fn answer_without_content_is_not_empty_content() {
        let version = ChunkVersion::from_raw(2);
        let silent = pb::CollectReply { adopted: 1, ..Default::default() };
        assert!(parse_collect_reply(version, silent.clone()).is_none());
        let empty = pb::CollectReply { content: Some(pb::Content::default()), ..silent };
        assert_eq!(parse_collect_reply(version, empty).unwrap().1, Content::default());
    }

    #[tokio::test]
    async fn failed_fetch_blames_the_source() {
        let (_files, server) = server_on(&["/a"]);
        // Nothing listens at this address.
        let source = Peer { server: ServerId::from_raw(2), address: "127.0.0.1:1".into() };
        let handle = ChunkHandle::from_raw(7);
        let range = Range { handle, version: ChunkVersion::from_raw(2), offset: 0, length: 10 };
        let failed = Error::MemberFailed { handle, server: source.server };
        assert_eq!(fetch_piece(&server, &source, &range).await, Err(failed));
    }
}
