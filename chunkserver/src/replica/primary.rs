//! The active primary of a chunk: it orders mutations, counts acknowledgements and decides what is committed
//! (GFS §3.1).

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::Error;
use gfs_proto::id::{ChunkHandle, ChunkVersion, RequestId, Serial, ServerId};
use gfs_proto::pb::MutationKind;
use gfs_proto::size::ChunkBytes;

use super::Grant;

/// Maximum number of request id entries in a chunk; at this limit, the next append seals the chunk. A client
/// normally takes two: its last outcome, and the number below which it repeats nothing (decision 0018). Only very
/// many clients reach the limit, or a client that never says which answers it has received.
pub(crate) const REQUESTS_MAX: usize = 60_000;
/// Maximum number of mutations of one chunk that are in flight.
pub(crate) const OPEN_MAX: usize = 1024;

/// A mutation that the primary has numbered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OrderedMutation {
    /// The mutation's number within the version.
    pub(crate) serial: Serial,
    pub(crate) kind: MutationKind,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// The client's request id; `None` for a seal.
    pub(crate) request: Option<RequestId>,
}

/// The store's record of a request id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredRequest {
    /// First byte of the request's mutation, if it was applied.
    pub(crate) offset: Option<u32>,
    /// The client has said that it will not repeat this request, so the request's outcome was forgotten.
    pub(crate) given_up: bool,
    /// Number of request ids in the chunk.
    pub(crate) entry_count: usize,
}

/// The result of a request that was applied to the chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Outcome {
    pub(crate) offset: u32,
    /// The serial of the request's mutation, which may not be committed yet; zero if the mutation was applied
    /// before this server became the active primary.
    pub(crate) serial: Serial,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// The request was applied before: answer with this outcome once it is committed.
    Known(Outcome),
    /// The request is new: apply and forward this mutation, and answer once it is committed.
    Ordered(OrderedMutation),
    /// The request does not fit: seal the chunk with this mutation, and send the client to the next chunk
    /// once the seal is committed.
    Seal(OrderedMutation),
    /// The chunk is sealed: send the client to the next chunk once this seal is committed.
    Sealed(Serial),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Request {
    pub(crate) id: RequestId,
    pub(crate) kind: MutationKind,
    /// First byte of a write.
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// The write is left out if the chunk reaches its end already.
    pub(crate) only_extends: bool,
}

/// The state that the primary keeps during a grant.
#[derive(Debug)]
pub(crate) struct Primary {
    writer: bool,
    chunk_bytes: ChunkBytes,
    members: BTreeSet<ServerId>,
    /// Requests ordered at this version and not yet committed. The store has the committed ones.
    requests: BTreeMap<RequestId, Outcome>,
    /// For each mutation in flight, the members that have not acknowledged it.
    missing: BTreeMap<Serial, BTreeSet<ServerId>>,
    committed: Serial,
    sealed: Option<Serial>,
    /// Whether the file has a later chunk. An append would then land in its middle.
    has_successor: bool,
    has_overwritten: bool,
    us: ServerId,
    /// Members that failed, in the order of their failures.
    failed: Vec<FailedMember>,
    /// Whether `take_failure_error_once` has already returned its error.
    verdict_taken: bool,
}

/// A member that failed a mutation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FailedMember {
    pub(crate) server: ServerId,
    /// Whether the member gave no answer at all. If so, this primary's own network may be at fault, not the
    /// member.
    pub(crate) silent: bool,
}

impl Primary {
    pub(super) fn new(us: ServerId, grant: &Grant, sealed: bool) -> Self {
        Self {
            writer: grant.writer,
            chunk_bytes: grant.chunk_bytes,
            members: grant.members.iter().map(|member| member.server).collect(),
            requests: BTreeMap::new(),
            missing: BTreeMap::new(),
            committed: Serial::default(),
            sealed: sealed.then(Serial::default),
            has_successor: false,
            has_overwritten: false,
            us,
            failed: Vec::new(),
            verdict_taken: false,
        }
    }

    /// All mutations up to this serial are on all members.
    pub(crate) fn committed_serial(&self) -> Serial {
        self.committed
    }

    /// The reason why this primary orders and acknowledges nothing more: a member failed, or this primary
    /// reaches no other member. `None` if no member has failed, or if the reason is still uncertain because
    /// some members have neither answered nor failed.
    pub(crate) fn certain_failure_error(&self, handle: ChunkHandle) -> Option<Error> {
        let first = self.failed.first()?;
        if self.failed.iter().any(|failed| failed.server == self.us) {
            return Some(Error::MemberFailed { handle, server: self.us });
        }
        // Guard one_accused: if no other member answers, this primary may be cut off itself, so it blames none of them.
        // With a single other member it can't tell which of the two is cut off, and blames that member.
        let mut others = self.members.iter().filter(|member| **member != self.us);
        let silent = |member: &ServerId| self.failed.iter().any(|it| it.server == *member && it.silent);
        // Count only answers about mutations that were in flight when the first member failed. Earlier
        // answers may have come before the connection broke.
        let answered = |member: &&ServerId| self.missing.values().all(|missing| !missing.contains(*member));
        let spoke = self.failed.iter().any(|failed| !failed.silent)
            || others.clone().any(|member| !silent(member) && answered(&member));
        if self.members.len() <= 2 || spoke {
            return Some(Error::MemberFailed { handle, server: first.server });
        }
        others.all(silent).then_some(Error::CutOff { handle })
    }

    /// The error that says why this primary has stopped ordering mutations, once that is certain. Returned once.
    pub(super) fn take_failure_error_once(&mut self, handle: ChunkHandle) -> Option<Error> {
        if self.verdict_taken {
            return None;
        }
        let verdict = self.certain_failure_error(handle);
        self.verdict_taken = verdict.is_some();
        verdict
    }

    pub(super) fn end_appends(&mut self) {
        self.has_successor = true;
    }

    /// The serial of the seal, if the chunk is closed to appends.
    pub(crate) fn seal_serial(&self) -> Option<Serial> {
        // A successor needs no stored seal, which would turn a hole at the end of this chunk into padding.
        self.sealed.or(self.has_successor.then(Serial::default))
    }

    /// The result of a request, if it was applied to the chunk.
    /// Fails with [`Error::BadArgument`] if the result was forgotten because the client promised not to repeat it.
    pub(crate) fn request_outcome(
        &self,
        id: RequestId,
        recorded: StoredRequest,
    ) -> Result<Option<Outcome>, Error> {
        // Guard given_up_repeated: the client has said that it won't repeat this request, so its result was
        // forgotten. A delayed duplicate must be refused, not executed as a new request.
        if recorded.given_up {
            return Err(Error::bad_argument(format!(
                "request {id} is refused, because its client has already given up waiting for it"
            )));
        }
        // Guard ids_not_content: request ids are stored with the content, so this primary also knows the
        // requests that earlier primaries have applied.
        let known = recorded.offset.map(|offset| Outcome { offset, serial: Serial::default() });
        Ok(self.requests.get(&id).copied().or(known))
    }

    pub(super) fn decide_request(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        request: Request,
        recorded: StoredRequest,
        end: super::ChunkPosition,
    ) -> Result<Decision, Error> {
        let Request { id, kind, offset, length, only_extends } = request;
        // A sync may be repeated without harm, so its id is not kept.
        if kind != MutationKind::Sync
            && let Some(outcome) = self.request_outcome(id, recorded)?
        {
            return Ok(Decision::Known(outcome));
        }
        if !self.writer {
            return Err(Error::NotPrimary { handle, version });
        }
        if !self.failed.is_empty() {
            let undecided = || Error::Busy {
                what: format!(
                    "a write to one replica has failed, and new writes must wait until the replicas are synchronized again, so chunk {handle}"
                ),
            };
            return Err(self.certain_failure_error(handle).unwrap_or_else(undecided));
        }
        if self.missing.len() >= OPEN_MAX {
            return Err(Error::Busy { what: format!("the primary's write queue for {handle}") });
        }
        let serial = end.serial.next();
        let order = |kind, offset, request| OrderedMutation { serial, kind, offset, length, request };
        let without_data = |kind| OrderedMutation { length: 0, ..order(kind, end.length, None) };
        let fits = |offset: u32| u64::from(offset) + u64::from(length) <= u64::from(self.chunk_bytes.raw());
        let room = recorded.entry_count < REQUESTS_MAX;
        let record_max = self.chunk_bytes.record_bytes_max();
        match kind {
            MutationKind::Sync => Ok(Decision::Ordered(without_data(kind))),
            MutationKind::Write if !fits(offset) => Err(Error::bad_argument(
                "the write goes past the end of the chunk; this is a bug in the sender",
            )),
            // Guard extension_overwrites: another client has written these bytes. The answer waits for their commit.
            MutationKind::Write if only_extends && offset + length <= end.length => {
                Ok(Decision::Known(Outcome { offset, serial: end.serial }))
            }
            // A sealed chunk still accepts writes at an offset. The seal only ends appends, which continue in
            // the next chunk.
            MutationKind::Write if room => Ok(Decision::Ordered(order(kind, offset, Some(id)))),
            MutationKind::Write => Err(Error::Busy {
                what: format!("the list of recent writes to chunk {handle} is full, so the chunk"),
            }),
            MutationKind::Append if length > record_max => {
                Err(Error::TooLarge { what: "record".into(), size: length.into(), limit: record_max.into() })
            }
            MutationKind::Append => match self.seal_serial() {
                Some(seal) => Ok(Decision::Sealed(seal)),
                None if room && fits(end.length) => Ok(Decision::Ordered(order(kind, end.length, Some(id)))),
                None => Ok(Decision::Seal(without_data(MutationKind::Seal))),
            },
            MutationKind::Seal | MutationKind::Unspecified => Err(Error::bad_argument(
                "the request asks for a kind of write operation that only chunkservers may use; this is a bug in the sender",
            )),
        }
    }

    /// Whether a mutation of this version has changed bytes before the end.
    pub(crate) fn has_overwritten(&self) -> bool {
        self.has_overwritten
    }

    /// `length` is that of the chunk before the mutation.
    pub(super) fn record_ordered(&mut self, order: &OrderedMutation, length: u32) {
        self.has_overwritten |= order.offset < length;
        if let Some(id) = order.request {
            self.requests.insert(id, Outcome { offset: order.offset, serial: order.serial });
        }
        if order.kind == MutationKind::Seal {
            self.sealed = Some(order.serial);
        }
        self.missing.insert(order.serial, self.members.clone());
    }

    /// Records the acknowledgement of one member (maybe this server). Returns the committed serial if it has changed.
    pub(super) fn record_acknowledgement(&mut self, serial: Serial, server: ServerId) -> Option<Serial> {
        if let Some(missing) = self.missing.get_mut(&serial) {
            missing.remove(&server);
        }
        // A mutation is committed when *all* members have it and all earlier ones. After a failure nothing
        // more is committed.
        if !self.failed.is_empty() {
            return None;
        }
        let before = self.committed;
        // Guard ack_early: a mutation is committed when no acknowledgement is missing, and not before.
        while let Some(first) = self.missing.first_entry().filter(|first| first.get().is_empty()) {
            self.committed = *first.key();
            first.remove();
        }
        let committed = self.committed;
        self.requests.retain(|_, outcome| outcome.serial > committed);
        (committed > before).then_some(committed)
    }

    /// Records a failed member; from now on nothing is acknowledged.
    pub(super) fn record_member_failure(&mut self, failed: FailedMember) {
        if self.failed.iter().all(|known| known.server != failed.server) {
            self.failed.push(failed);
        }
    }
}
