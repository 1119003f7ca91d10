//! Receives pushed data and forwards it along the chain of servers at the same time (GFS §3.2). The parts of long
//! drafts travel in the same way.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::join;
use gfs_proto::frame::{self, Frame, Head, Kind, Payload};
use gfs_proto::id::{ChunkHandle, ChunkVersion, DataId};
use gfs_proto::link::{CALL_TIMEOUT, Forward, Links, Peer};
use gfs_proto::size::{LONG_DRAFT_BYTES_MAX, REPLICATION_MAX, block_pieces};
use gfs_proto::{Error, Result, fault, pb};
use tokio::io::AsyncRead;
use tokio::time::Instant;

use super::push_buffer::Reservation;

/// Data is received, checked and forwarded in pieces of this many blocks (chosen by measurement).
const PIECE_BLOCKS: usize = 4;
/// Buffer for a payload that is thrown away. Small, because unauthenticated peers can send such payloads.
const DISCARD_BYTES: usize = 16 * 1024;
/// If the first piece of a push takes longer than this, the push is forwarded only when it is complete.
const PIECE_QUICK: Duration = Duration::from_millis(250);

pub(super) struct Push {
    frame: Frame,
    purpose: Purpose,
    chain: Vec<pb::Replica>,
}

#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// A write will refer to the data by this id.
    Write(DataId),
    DraftPart {
        draft_length: u32,
    },
}

impl Purpose {
    fn parse(head: &Head, meta: &pb::PushMeta) -> Result<Self> {
        if head.kind == Kind::Push {
            let invalid = || Error::bad_argument("an upload of data has no valid id (a bug in the sender)");
            return DataId::from_slice(&meta.data_id).map(Self::Write).ok_or_else(invalid);
        }
        if head.version != ChunkVersion::NONE.next() {
            return Err(Error::bad_argument(
                "the upload of a whole file must be the first write to its chunk",
            ));
        }
        match meta.draft_length {
            draft_length @ ..=LONG_DRAFT_BYTES_MAX => Ok(Self::DraftPart { draft_length }),
            size => Err(Error::TooLarge {
                what: "a draft".into(),
                size: size.into(),
                limit: LONG_DRAFT_BYTES_MAX.into(),
            }),
        }
    }
}

/// A push whose payload has been received; the rest of the chain has not answered yet.
pub(super) struct ReceivedPush {
    push: Push,
    reservation: Reservation,
    held: PushedBytes,
}

enum PushedBytes {
    /// In memory: this server is the last of the chain, or forwards the bytes later.
    InMemory(Bytes),
    /// The connection to the next server is sending the bytes, and returns them afterwards.
    Forwarding(Peer, Forward),
}

impl Push {
    pub(super) fn parse(frame: &Frame) -> Result<Self> {
        let meta: pb::PushMeta = frame.meta()?;
        let purpose = Purpose::parse(&frame.head, &meta)?;
        if meta.chain.len() >= REPLICATION_MAX as usize {
            return Err(Error::bad_argument("an upload names more chunkservers than a chunk may have"));
        }
        if frame.head.length == 0 {
            return Err(Error::bad_argument("an upload contains no data; this is a bug in the sender"));
        }
        Ok(Self { frame: frame.clone(), purpose, chain: meta.chain })
    }

    fn handle(&self) -> ChunkHandle {
        self.frame.head.handle
    }

    /// Receives the payload and forwards it at the same time. A payload that arrives slowly is forwarded
    /// later as a whole: otherwise it would block the connection to the next server. The whole payload is
    /// read in any case. The inner result is an error if the push can't succeed.
    pub(super) async fn receive(
        self,
        links: &Links,
        reservation: Reservation,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<Result<ReceivedPush>> {
        let length = self.frame.head.length;
        let began = Instant::now();
        let mut buffer = gfs_proto::buffer::with_capacity(length as usize);
        let mut next = None;
        let mut stays = self.chain.is_empty();
        let mut failed = None;
        let mut crcs = self.frame.crcs.iter();
        let mut start = 0;
        let block_lengths: Vec<u32> = block_pieces(self.frame.head.offset, length).collect();
        for piece in block_lengths.chunks(PIECE_BLOCKS) {
            let mut begin = buffer.len();
            let piece_length: u32 = piece.iter().sum();
            frame::read_exact_appending(reader, &mut buffer, piece_length as usize).await?;
            for block_length in piece {
                let end = begin + *block_length as usize;
                if crcs.next() != Some(&crc32fast::hash(&buffer[begin..end])) && failed.is_none() {
                    let block = frame::block_of(self.frame.head.offset, start + begin).unwrap_or(u32::MAX);
                    failed = Some(Error::Corrupt { handle: self.handle(), block });
                }
                begin = end;
            }
            let is_last = start + buffer.len() == length as usize;
            if failed.is_none() && next.is_none() && !stays {
                stays = is_last || began.elapsed() > PIECE_QUICK;
                if !stays {
                    match self.begin_forward(links).await {
                        Ok(forward) => next = forward,
                        Err(error) => failed = Some(error),
                    }
                }
            }
            if failed.is_some() {
                // Stop forwarding damaged data. The frame that the next server gets then fails verification
                // and is dropped.
                next = None;
                start += buffer.len();
                buffer.clear();
            } else if let Some((peer, forward)) = &mut next {
                start += buffer.len();
                if let Err(error) = forward.send(buffer.split()).await {
                    failed = Some(self.blame_next_server(peer, error));
                }
            }
        }
        assert_eq!(start + buffer.len(), length as usize, "the next frame must start here");
        if let Some(error) = failed {
            return Ok(Err(error));
        }
        assert!(next.is_none() || buffer.is_empty(), "a forwarded push keeps no bytes back");
        let held = match next {
            Some((peer, forward)) => PushedBytes::Forwarding(peer, forward),
            None => PushedBytes::InMemory(gfs_proto::buffer::freeze(buffer)),
        };
        Ok(Ok(ReceivedPush { push: self, reservation, held }))
    }

    /// The next server of the chain, if there is one, and the frame for it.
    async fn frame_for_next_server(&self) -> Result<Option<(Peer, Frame)>> {
        let [next, rest @ ..] = self.chain.as_slice() else {
            return Ok(None);
        };
        let mut meta = pb::PushMeta { chain: rest.to_vec(), ..Default::default() };
        match self.purpose {
            Purpose::Write(data) => meta.data_id = data.bytes().to_vec().into(),
            Purpose::DraftPart { draft_length } => meta.draft_length = draft_length,
        }
        let deadline_ms = deadline_for_next_server(self.frame.head.deadline_ms);
        let head = Head { request: 0, deadline_ms, ..self.frame.head.clone() };
        let frame = Frame { crcs: self.frame.crcs.clone(), ..Frame::new(head, &meta) };
        fault::try_reach("data::before_push_forward").await?;
        Ok(Some((Peer::from(next), frame)))
    }

    async fn begin_forward(&self, links: &Links) -> Result<Option<(Peer, Forward)>> {
        let Some((peer, frame)) = self.frame_for_next_server().await? else { return Ok(None) };
        match links.forward(&peer, frame).await {
            Ok(forward) => Ok(Some((peer, forward))),
            Err(error) => Err(self.blame_next_server(&peer, error)),
        }
    }

    async fn forward_whole(&self, links: &Links, bytes: &Bytes) -> Result<Vec<pb::CompleteDraft>> {
        let Some((peer, frame)) = self.frame_for_next_server().await? else { return Ok(Vec::new()) };
        let answer = links.call(&peer, frame, vec![bytes.clone()]).await;
        answer
            .and_then(|(answer, _)| self.parse_answer(&answer))
            .map_err(|error| self.blame_next_server(&peer, error))
    }

    /// Fails unless the answer confirms that the next servers have the data.
    fn parse_answer(&self, answer: &Frame) -> Result<Vec<pb::CompleteDraft>> {
        match (self.purpose, answer.head.kind) {
            (Purpose::Write(_), Kind::Done) => Ok(Vec::new()),
            (Purpose::DraftPart { .. }, Kind::PartStored) => Ok(answer.meta::<pb::PartReplyMeta>()?.complete),
            _ => Err(Error::internal(
                "the chunkserver to which the data was forwarded sent an unexpected response",
            )),
        }
    }

    /// Makes the error for the client when the next server has failed. The error names that server.
    fn blame_next_server(&self, peer: &Peer, error: Error) -> Error {
        // Pass these errors on unchanged: `MemberFailed` already names a server, and with `Busy` none is at fault.
        if matches!(error, Error::MemberFailed { .. } | Error::Busy { .. }) {
            return error;
        }
        tracing::debug!(
            handle = %self.handle(),
            server = %peer.server,
            %error,
            "could not push data to the next server"
        );
        Error::MemberFailed { handle: self.handle(), server: peer.server }
    }
}

impl ReceivedPush {
    pub(super) fn purpose(&self) -> Purpose {
        self.push.purpose
    }

    /// Waits for the rest of the chain, then stores the data in the buffer. Data that is still in memory is
    /// stored even if a later server failed.
    pub(super) async fn await_chain_and_buffer(self, links: &Links, data: DataId) -> Result<()> {
        let Self { push, reservation, held } = self;
        let (bytes, rest) = match held {
            PushedBytes::InMemory(bytes) => {
                let rest = push.forward_whole(links, &bytes).await.map(drop);
                (bytes, rest)
            }
            PushedBytes::Forwarding(peer, forward) => {
                let finished = forward.finish().await;
                let finished = finished.and_then(|(bytes, answer)| push.parse_answer(&answer).map(|_| bytes));
                (finished.map_err(|error| push.blame_next_server(&peer, error))?, Ok(()))
            }
        };
        fault::try_reach("data::before_push_kept").await?;
        let Frame { head, crcs, .. } = push.frame;
        reservation.fill(head.handle, data, Payload { offset: head.offset, bytes, crcs });
        rest
    }

    /// Passes a part to `store` while the rest of the chain stores it. Returns the servers on which it has completed the draft.
    pub(super) async fn store_along_chain<F: Future<Output = Result<Option<pb::CompleteDraft>>>>(
        self,
        links: &Links,
        store: impl FnOnce(Payload) -> F,
    ) -> Result<Vec<pb::CompleteDraft>> {
        let Self { push, reservation: _until_stored, held } = self;
        let Frame { head, crcs, .. } = &push.frame;
        let store = |bytes: Bytes| async move {
            if bytes.len() != head.length as usize {
                return Err(Error::unavailable("the connection to the next chunkserver failed"));
            }
            store(Payload { offset: head.offset, bytes, crcs: crcs.clone() }).await
        };
        let (rest, own) = match held {
            PushedBytes::InMemory(bytes) => {
                join(push.forward_whole(links, &bytes), store(bytes.clone())).await
            }
            PushedBytes::Forwarding(peer, forward) => {
                let blame = |error| push.blame_next_server(&peer, error);
                let (own, answer) = forward.finish_while(store).await.map_err(blame)?;
                (push.parse_answer(&answer).map_err(blame), own)
            }
        };
        Ok(own?.into_iter().chain(rest?).collect())
    }
}

/// The deadline for the next server of a chain, in milliseconds. It is shorter than this server's deadline, so
/// that if a later server hangs, this server can still tell its own caller before that caller gives up.
fn deadline_for_next_server(deadline_ms: u32) -> u32 {
    let given = match deadline_ms {
        0 => u32::try_from(CALL_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
        given => given,
    };
    (given - given / 4).max(1)
}

pub(super) async fn read_and_discard_payload(
    reader: &mut (impl AsyncRead + Unpin),
    length: u32,
) -> io::Result<()> {
    let mut rest = length as usize;
    let mut buffer = BytesMut::with_capacity(rest.min(DISCARD_BYTES));
    while rest > 0 {
        let count = rest.min(DISCARD_BYTES);
        buffer.clear();
        frame::read_exact_appending(reader, &mut buffer, count).await?;
        rest -= count;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_shrink_along_a_chain() {
        let mut deadline_ms = 5000;
        for _ in 0..REPLICATION_MAX {
            let next = deadline_for_next_server(deadline_ms);
            assert!(next > 0 && next < deadline_ms.max(2), "{next} after {deadline_ms}");
            deadline_ms = next;
        }
        assert_eq!(
            [deadline_for_next_server(5000), deadline_for_next_server(1), deadline_for_next_server(0)],
            [3750, 1, 7500]
        );
    }
}
