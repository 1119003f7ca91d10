//! Mutations: the primary orders and forwards them, the members apply them in that order (GFS §3.1 steps 4 to 7).

use std::time::Duration;

use futures::future::{Shared, join, join_all};
use gfs_proto::frame::{Head, Kind as FrameKind, Payload};
use gfs_proto::id::{ChunkHandle, ChunkVersion, RequestId, Serial, ServerId};
use gfs_proto::link::{Peer, SIGN_OF_LIFE_PERIOD};
use gfs_proto::pb::MutationKind;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, Retry, fault, pb};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::read::report_if_bad_block;
use crate::data::{ApplyRequest, WriteRequest};
use crate::replica::{
    ApplyTurn, ChunkPosition, Decision, FailedMember, OrderedMutation, Outcome, Request, StoredRequest,
};
use crate::requests::trace;
use crate::state::chunk::{Chunk, State};
use crate::state::server::Chunkserver;
use crate::state::upkeep::{report_failed_member, schedule_commit_mark};
use crate::store::{Durability, FIRST_RESERVED_CLIENT, Mutation, RequestStatus, Ticket};

/// How long a member may be silent during a mutation before it counts as failed. A member of an older release
/// gives no signs of life, and has to apply the mutation within this time.
const FORWARD_TIMEOUT: Duration = SIGN_OF_LIFE_PERIOD.saturating_mul(3);
/// A member that keeps answering "busy" for this long counts as failed.
const BUSY_MAX: Duration = Duration::from_secs(30);
/// How many times a mutation is sent to a member again after an error that may be due to the connection, and
/// the pause before each time.
const REPEATS_MAX: u32 = 2;
const REPEAT_PAUSE: Duration = Duration::from_millis(50);
/// How long a request waits for a wake-up before it checks again whether it can still be committed.
const WAIT_MAX: Duration = Duration::from_secs(30);
// A secondary that forgets expired sessions later than the primary must still have room for request ids.
const _: () = assert!(2 * crate::replica::REQUESTS_MAX < crate::store::REQUESTS_MAX);

/// A mutation that this primary has ordered and applied locally.
struct OutgoingMutation {
    order: OrderedMutation,
    version: ChunkVersion,
    ticket: Shared<Ticket>,
    others: Vec<Peer>,
    committed: Serial,
    payload: Payload,
}

/// What to do about a request after the lock is released.
enum MutationStep {
    Reply(Outcome),
    Send(Box<OutgoingMutation>),
    Sealed(Serial),
}

/// A client's mutation; returns when all members have applied it.
pub(crate) async fn mutate_chunk(
    server: &Chunkserver,
    request: WriteRequest,
    payload: Result<Payload>,
) -> Result<pb::WriteReplyMeta> {
    fault::try_reach("replica::mutation_received").await?;
    let chunk = server.chunk_for_request(request.handle)?;
    let next = chunk.with_state_inline(|state| order_and_apply(server, &chunk, state, &request, payload))?;
    match next {
        MutationStep::Reply(outcome) => {
            // Guard retry_acked_at_once: a repeated request is acknowledged only when it is committed.
            let committed = wait_until_committed(&chunk, request.version, outcome.serial).await?;
            Ok(write_reply(outcome.offset, committed))
        }
        MutationStep::Send(sent) => {
            let committed = replicate(server, &chunk, &request, &sent).await?;
            trace::log_acknowledged(chunk.handle, sent.version, sent.order.serial);
            if sent.order.kind == MutationKind::Seal {
                fault::reach("replica::sealed").await;
                return Err(Error::Sealed { handle: request.handle });
            }
            fault::try_reach("replica::before_client_ack").await?;
            Ok(write_reply(sent.order.offset, committed))
        }
        MutationStep::Sealed(seal) => {
            // Guard seal_told_early: the client may continue in the next chunk only when the seal is
            // committed. `order_and_apply` has checked that this chunk does not have the request id (guard
            // next_without_asking).
            wait_until_committed(&chunk, request.version, seal).await?;
            Err(Error::Sealed { handle: request.handle })
        }
    }
}

/// Decides about a request, and applies it locally if it is new. The caller holds the chunk's lock.
fn order_and_apply(
    server: &Chunkserver,
    chunk: &Chunk,
    state: &mut State,
    asked: &WriteRequest,
    payload: Result<Payload>,
) -> Result<MutationStep> {
    let request = to_replica_request(asked)?;
    let is_sync = request.kind == MutationKind::Sync;
    let recorded =
        if is_sync { StoredRequest::default() } else { stored_request_status(server, chunk, request.id)? };
    let replica = state.replica(chunk.handle)?;
    let decision = replica.decide_request(asked.version, request, recorded)?;
    if !is_sync && !matches!(decision, Decision::Known(_)) {
        // The request looks new, because the chunk does not have its id. Refuse it if its session has expired:
        // the id may have been forgotten, so the request could be a repetition.
        server.check_session_not_expired(request.id.client)?;
        server.check_lock_mark(asked.lock_mark)?;
    }
    let order = match decision {
        Decision::Known(outcome) => return Ok(MutationStep::Reply(outcome)),
        Decision::Sealed(seal) => return Ok(MutationStep::Sealed(seal)),
        // Nobody could read the record there, so it goes to the next chunk.
        Decision::Ordered(order) if appends_to_lost_block(server, chunk, state, &order) => {
            OrderedMutation { kind: MutationKind::Seal, length: 0, request: None, ..order }
        }
        Decision::Ordered(order) | Decision::Seal(order) => order,
    };
    let payload = if order.length == 0 { Payload::default() } else { payload? };
    if payload.length() != order.length {
        let (found, named) = (payload.length(), order.length);
        return Err(Error::bad_argument(format!(
            "the data of a write has {found} bytes, but the write request announces {named}"
        )));
    }
    let WriteRequest { version, first_unacked, durability, .. } = *asked;
    let mutation = to_store_mutation(version, &order, &payload, first_unacked, durability.into());
    let ticket = apply_to_store(server, chunk.handle, &mutation)
        .inspect_err(|error| report_own_failure_if_at_fault(server, chunk, state, version, error))?;
    let replica = state.replica(chunk.handle)?;
    replica.record_ordered(&order);
    trace::log_applied(chunk.handle, asked.version, order.serial);
    let committed = replica.primary().map(|primary| primary.committed_serial()).unwrap_or_default();
    let mut others = replica.grant().map(|grant| grant.members.clone()).unwrap_or_default();
    others.retain(|member| member.server != server.own_id());
    let ticket = state.remember_ticket(order.serial, ticket);
    server.reports.record_lease_use(chunk.handle, version, server.now());
    let outgoing = OutgoingMutation { order, version, ticket, others, committed, payload };
    Ok(MutationStep::Send(Box::new(outgoing)))
}

/// Whether an append would extend a block that no repair can mend. One that is only unreadable may come back.
fn appends_to_lost_block(
    server: &Chunkserver,
    chunk: &Chunk,
    state: &State,
    order: &OrderedMutation,
) -> bool {
    let block = order.offset / BLOCK_BYTES;
    order.kind == MutationKind::Append
        && state.gaps.contains(block)
        && server.store.condition(chunk.handle).bad.corrupt.contains(block)
}

fn apply_to_store(server: &Chunkserver, handle: ChunkHandle, mutation: &Mutation) -> Result<Ticket> {
    let ticket = server.run_watching_for_disk_hang(handle, || server.store.apply(handle, mutation));
    ticket.map_err(server.to_wire_error()).inspect_err(|error| report_if_bad_block(server, handle, error))
}

fn stored_request_status(server: &Chunkserver, chunk: &Chunk, request: RequestId) -> Result<StoredRequest> {
    let (recall, kept) =
        server.store.request_status(chunk.handle, request).map_err(server.to_wire_error())?;
    let at = if let RequestStatus::Known(outcome) = recall { Some(outcome.offset) } else { None };
    Ok(StoredRequest { offset: at, given_up: recall == RequestStatus::GivenUp, entry_count: kept })
}

/// Handles a mutation that this primary could not apply to its own replica. Asks for a grant without this
/// server, unless the request was at fault.
fn report_own_failure_if_at_fault(
    server: &Chunkserver,
    chunk: &Chunk,
    state: &mut State,
    version: ChunkVersion,
    error: &Error,
) {
    if matches!(error.retry(), Retry::Never | Retry::NextChunk) || matches!(error, Error::Busy { .. }) {
        return;
    }
    let failed = FailedMember { server: server.own_id(), silent: false };
    record_member_failure(server, chunk, state, version, failed);
}

/// Records a failed member: nothing more is acknowledged at this version, and the leader is told.
fn record_member_failure(
    server: &Chunkserver,
    chunk: &Chunk,
    state: &mut State,
    version: ChunkVersion,
    failed: FailedMember,
) {
    let Some(replica) = &mut state.replica else { return };
    replica.record_member_failure(version, failed);
    report_failure_if_certain(server, chunk, state, version);
}

/// Once it is clear which member failed, fails the waiting requests and tells the leader.
fn report_failure_if_certain(server: &Chunkserver, chunk: &Chunk, state: &mut State, version: ChunkVersion) {
    let Some(replica) = &mut state.replica else { return };
    let Some(verdict) = replica.take_failure_error_once(version) else { return };
    state.wake_waiters_and_drop_tickets();
    // If this primary may be cut off, it reports itself. The leader then asks all members, and decides
    // which one has failed.
    let accused =
        if let Error::MemberFailed { server: member, .. } = verdict { member } else { server.own_id() };
    tracing::info!(%version, %verdict, "asking for a new grant");
    report_failed_member(server, chunk.handle, version, accused);
}

/// Sends an ordered mutation to all members, and returns when it is committed.
async fn replicate(
    server: &Chunkserver,
    chunk: &Chunk,
    request: &WriteRequest,
    sent: &OutgoingMutation,
) -> Result<ChunkPosition> {
    let began = server.now();
    let took = Mutex::new(Vec::with_capacity(1 + sent.others.len()));
    let has_answered = |member| took.lock().push((member, server.now().since(began)));
    let own = async {
        let durable = server.wait_as_disk_call(chunk.handle, sent.ticket.clone()).await;
        has_answered(server.own_id());
        let failed = FailedMember { server: server.own_id(), silent: false };
        let answer = if matches!(durable, Ok(Ok(()))) { Ok(()) } else { Err(failed) };
        handle_member_answer(server, chunk, sent, server.own_id(), answer);
    };
    let forwards = sent.others.iter().map(|member| async {
        let result = forward_mutation_with_retries(server, member, request, sent).await;
        has_answered(member.server);
        if matches!(result, Err(Error::NotPrimary { .. })) {
            // The member has restarted and forgotten the grant, so in a secured cluster it refuses this
            // primary's mutations. Its replica is good, so don't report it as failed: resign, which leads to a
            // new grant.
            chunk.with_state_inline(|state| resign(state, sent.version));
            return;
        }
        let failed = |error: Error| {
            tracing::debug!(handle = %chunk.handle, server = %member.server, %error, "could not forward a mutation"); FailedMember { server: member.server, silent: matches!(error, Error::Unavailable { .. }) }
        };
        handle_member_answer(server, chunk, sent, member.server, result.map_err(failed));
    });
    // Stop waiting for the members once it is known which one failed: other answers no longer matter. But keep
    // waiting if the client gives up, because later mutations depend on this one.
    let all = join(own, join_all(forwards));
    let committed = wait_until_committed(chunk, sent.version, sent.order.serial);
    tokio::pin!(all, committed);
    let result = tokio::select! {
        biased;
        result = &mut committed => result,
        _ = &mut all => committed.await,
    };
    if result.is_ok() {
        server.paces.record_mutation(&took.lock(), server.now());
    }
    result
}

fn handle_member_answer(
    server: &Chunkserver,
    chunk: &Chunk,
    sent: &OutgoingMutation,
    member: ServerId,
    answer: Result<(), FailedMember>,
) {
    chunk.with_state_inline(|state| {
        if let Err(failed) = answer {
            record_member_failure(server, chunk, state, sent.version, failed);
            return;
        }
        let Some(replica) = &mut state.replica else { return };
        if let Some(committed) = replica.record_acknowledgement(sent.version, sent.order.serial, member) {
            state.commit_waiters.wake_up_to(committed);
            schedule_commit_mark(server, chunk.handle);
        }
        // This answer may show which member failed.
        report_failure_if_certain(server, chunk, state, sent.version);
    });
}

/// Sends a mutation to one member until it succeeds or has failed for good.
async fn forward_mutation_with_retries(
    server: &Chunkserver,
    member: &Peer,
    request: &WriteRequest,
    sent: &OutgoingMutation,
) -> Result<()> {
    let order = &sent.order;
    let with_first_unacked =
        |id: RequestId| pb::RequestId { first_unacked: request.first_unacked, ..id.into() };
    let data_id = request.data.filter(|_| order.length > 0).map(|data| data.bytes().to_vec());
    let mut meta = pb::ApplyMeta {
        serial: order.serial.raw(),
        committed_serial: sent.committed.raw(),
        kind: order.kind.into(),
        request: order.request.map(with_first_unacked),
        data_id: data_id.unwrap_or_default().into(),
        durability: request.durability.into(),
        length: order.length,
    };
    let mut head = Head::new(FrameKind::Apply, 0).of_chunk(request.handle, sent.version);
    head.offset = order.offset;
    let began = server.now();
    let mut repeats = 0;
    let mut failing = Duration::ZERO;
    loop {
        fault::reach("replica::before_forward").await;
        let asked = server.now();
        let call = server.links.apply(member, head.clone(), &meta, Some(&sent.payload), FORWARD_TIMEOUT);
        match call.await {
            Ok(_) => return fault::try_reach("replica::forward_acked").await,
            // The member has evicted the pushed data (trap T42): include it this time.
            Err(Error::DataUnknown { .. }) if !meta.data_id.is_empty() => {
                meta.data_id = Vec::new().into();
            }
            // The member is slow, not dead.
            Err(Error::Busy { .. }) if server.now().since(began) < BUSY_MAX => {
                tokio::time::sleep(REPEAT_PAUSE).await;
            }
            // Safe to repeat: the member recognises duplicates by their serial.
            Err(error) if error.retry() == Retry::Later && repeats < REPEATS_MAX => {
                failing += server.now().since(asked);
                if failing >= FORWARD_TIMEOUT {
                    return Err(error);
                }
                repeats += 1;
                tokio::time::sleep(REPEAT_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Waits until this primary has committed a serial; returns the committed position.
pub(crate) async fn wait_until_committed(
    chunk: &Chunk,
    version: ChunkVersion,
    serial: Serial,
) -> Result<ChunkPosition> {
    let handle = chunk.handle;
    loop {
        let waiting = chunk.with_state_inline(|state| {
            let replica = state.replica(handle)?;
            let primary = replica.primary_at(version)?;
            if serial <= primary.committed_serial() {
                return Ok(Ok(replica.progress().committed_position().unwrap_or_default()));
            }
            if let Some(verdict) = primary.certain_failure_error(handle) {
                return Err(verdict);
            }
            Ok(Err(state.commit_waiters.subscribe(serial)))
        })?;
        match waiting {
            Ok(position) => return Ok(position),
            // Check again after a wake-up, a timeout or a cancelled wait.
            Err(woken) => drop(timeout(WAIT_MAX, woken).await),
        }
    }
}

/// Applies an ordered mutation from the primary. Returns when this server has made it as durable as requested.
pub(crate) async fn apply_ordered(
    server: &Chunkserver,
    request: ApplyRequest,
    payload: Result<Payload>,
) -> Result<()> {
    fault::try_reach("replica::apply_received").await?;
    let chunk = server.chunk_for_request(request.handle)?;
    let mut payload = Some(payload);
    let in_time = async {
        loop {
            let turn = chunk
                .with_state_inline(|state| apply_if_next(server, &chunk, state, &request, &mut payload))?;
            match turn {
                Ok(ticket) => return Ok::<_, Error>(ticket),
                Err(woken) => drop(woken.await),
            }
        }
    };
    let waited = timeout(request.timeout, in_time).await;
    let missing = |_| {
        Error::unavailable(format!(
            "chunk {}: can't apply write {} on this replica, because an earlier write has not arrived in time",
            chunk.handle, request.serial
        ))
    };
    if let Some(ticket) = waited.map_err(missing)?? {
        let durable = server.wait_as_disk_call(chunk.handle, ticket).await?;
        durable.map_err(server.to_wire_error())?;
    }
    fault::try_reach("replica::before_apply_ack").await
}

/// Applies a mutation if all lower serials are applied. Otherwise returns a receiver that fires when they are.
/// The caller holds the chunk's lock.
fn apply_if_next(
    server: &Chunkserver,
    chunk: &Chunk,
    state: &mut State,
    request: &ApplyRequest,
    payload: &mut Option<Result<Payload>>,
) -> Result<Result<Option<Shared<Ticket>>, tokio::sync::oneshot::Receiver<()>>> {
    let replica = state.replica(chunk.handle)?;
    let turn = replica.decide_when_to_apply(request.version, request.serial)?;
    if replica.grant().is_none() {
        // Guard applied_before_stamp: an older copy of a directory may have forgotten that this version has ended.
        server.fence().check_stamps_are_known()?;
    }
    replica.mark_committed(request.version, request.committed);
    schedule_commit_mark(server, chunk.handle);
    match turn {
        ApplyTurn::Repeated => {
            trace::log_repeated(chunk.handle, request.version, request.serial);
            return Ok(Ok(state.ticket(request.serial)));
        }
        ApplyTurn::After(before) => return Ok(Err(state.turn_waiters.subscribe(before))),
        ApplyTurn::Now => {}
    }
    let ApplyRequest { version, serial, kind, offset, length, first_unacked, durability, .. } = *request;
    let order = OrderedMutation { serial, kind, offset, length, request: request.request };
    let payload = match payload.take() {
        Some(payload) if order.length > 0 => payload?,
        Some(_) | None => Payload::default(),
    };
    if payload.length() != order.length {
        let (found, named) = (payload.length(), order.length);
        return Err(Error::bad_argument(format!(
            "the data of a write has {found} bytes, but the request from the primary replica announces {named}"
        )));
    }
    let mutation = to_store_mutation(version, &order, &payload, first_unacked, durability.into());
    let ticket = apply_to_store(server, chunk.handle, &mutation)?;
    if let Some(replica) = &mut state.replica {
        replica.record_applied(&order);
        trace::log_applied(chunk.handle, request.version, order.serial);
    }
    state.turn_waiters.wake_up_to(order.serial);
    if order.serial == Serial::from_raw(1) {
        // The first mutation shows that the version is confirmed. Send a heartbeat at once, so that this
        // replica soon serves readers.
        server.leader.request_heartbeat();
    }
    Ok(Ok(Some(state.remember_ticket(order.serial, ticket))))
}

/// Whether a client's request was applied; only the active primary knows.
pub(crate) async fn request_outcome(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
    request: RequestId,
) -> Result<pb::OutcomeReplyMeta> {
    let chunk = server.chunk_for_request(handle)?;
    let (outcome, seal) = chunk.with_state_inline(|state| {
        let recorded = stored_request_status(server, &chunk, request)?;
        state.replica(handle)?.request_outcome(version, request, recorded)
    })?;
    if outcome.is_none() {
        // If the session has expired, its request ids may be forgotten, and "not applied" could be wrong.
        server.check_session_not_expired(request.client)?;
    }
    // Report the outcome or the seal only once it is committed (guards retry_acked_at_once, seal_told_early).
    let serial = outcome.map(|outcome| outcome.serial).or(seal).unwrap_or_default();
    wait_until_committed(&chunk, version, serial).await?;
    fault::try_reach("replica::before_outcome").await?;
    Ok(pb::OutcomeReplyMeta { offset: outcome.map(|outcome| outcome.offset), sealed: seal.is_some() })
}

/// Gives up the role of the primary. Waiting clients then ask the leader for a new grant.
pub(super) fn resign(state: &mut State, version: ChunkVersion) {
    if let Some(replica) = state.replica.as_mut().filter(|replica| replica.summary().version == version) {
        replica.resign();
        state.wake_waiters_and_drop_tickets();
    }
}

fn write_reply(offset: u32, committed: ChunkPosition) -> pb::WriteReplyMeta {
    pb::WriteReplyMeta { offset, committed_length: committed.length }
}

fn to_replica_request(request: &WriteRequest) -> Result<Request> {
    let is_sync = request.kind == MutationKind::Sync;
    if !is_sync && request.length == 0 {
        return Err(Error::bad_argument("the write request has no data"));
    }
    if !is_sync
        && (request.request == RequestId::default() || request.request.client >= FIRST_RESERVED_CLIENT)
    {
        return Err(Error::bad_argument("the write request has no request id"));
    }
    let WriteRequest { kind, offset, length, only_extends, .. } = *request;
    Ok(Request { id: request.request, kind, offset, length, only_extends })
}

fn to_store_mutation(
    version: ChunkVersion,
    order: &OrderedMutation,
    payload: &Payload,
    first_unacked: u64,
    durability: Durability,
) -> Mutation {
    let OrderedMutation { serial, kind, offset, request, .. } = *order;
    let data = payload.bytes.clone();
    let block_crcs =
        if payload.offset.is_multiple_of(BLOCK_BYTES) { payload.crcs.clone() } else { Vec::new() };
    Mutation { version, serial, kind, offset, data, block_crcs, request, first_unacked, durability }
}
