//! A frame whose payload is forwarded while it is still being received (GFS §3.2).

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use gfs_types::error::{Error, Result};
use gfs_types::frame::{Frame, Kind};
use gfs_types::id::ServerId;
use gfs_types::size::{BLOCK_BYTES, PAYLOAD_BYTES_MAX};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::link::connection::{Body, Call, SILENCE_MAX};
use crate::link::end_timing;
use crate::trace::{Callee, OutgoingCall};

/// Maximum number of pieces buffered between the receiver and the sender.
const PIECES_WAITING_MAX: usize = 4;
/// Maximum number of pieces of one payload. No sender cuts a payload into more pieces.
const PIECES_MAX: usize = (PAYLOAD_BYTES_MAX / BLOCK_BYTES) as usize + 2;
/// How long the connection to the next server waits for a piece. Short, because other frames wait for the
/// same connection.
const PIECE_TIMEOUT: Duration = Duration::from_secs(2);
/// Zeros that complete a payload which ended early.
static FILL: [u8; 16 * 1024] = [0; 16 * 1024];

/// The end held by the connection's writing task: receives pieces, and returns them once they are written.
pub(super) struct PieceReceiver {
    pieces: mpsc::Receiver<BytesMut>,
    written: mpsc::Sender<BytesMut>,
}

/// The end held by [`Forward`]: passes pieces to the connection's writing task, and gets them back.
pub(super) struct PieceSender {
    pieces: mpsc::Sender<BytesMut>,
    written: mpsc::Receiver<BytesMut>,
}

pub(super) fn piece_channels() -> (Body, PieceSender) {
    let (pieces, pieces_out) = mpsc::channel(PIECES_WAITING_MAX);
    let (written_in, written) = mpsc::channel(PIECES_MAX);
    (Body::Pieces(PieceReceiver { pieces: pieces_out, written: written_in }), PieceSender { pieces, written })
}

impl PieceReceiver {
    /// Writes pieces until `length` bytes are written. If the pieces end early or stall, fills the frame up with zeros
    /// and returns false: the connection stays usable, and the peer rejects the payload because of its checksums.
    pub(super) async fn write(
        mut self,
        writer: &mut (impl AsyncWrite + Unpin),
        length: usize,
    ) -> io::Result<bool> {
        let mut rest = length;
        while rest > 0 {
            let piece = match tokio::time::timeout(PIECE_TIMEOUT, self.pieces.recv()).await {
                Ok(Some(piece)) if piece.len() <= rest => piece,
                Ok(_) | Err(_) => break,
            };
            writer.write_all(&piece).await?;
            rest -= piece.len();
            // Hand the written piece back to `Forward`. If that was dropped, the piece is just freed.
            self.written.try_send(piece).ok();
        }
        let complete = rest == 0;
        while rest > 0 {
            let count = rest.min(FILL.len());
            writer.write_all(&FILL[..count]).await?;
            rest -= count;
        }
        Ok(complete)
    }
}

/// A frame that is forwarded to the next server piece by piece.
///
/// [`Forward::finish`] returns the written pieces joined into one buffer, without a copy. If a `Forward` is
/// dropped early, the peer rejects the frame and the connection stays usable.
pub struct Forward {
    call: Call,
    ends: PieceSender,
    timeout: Duration,
    callee: Callee,
}

impl std::fmt::Debug for Forward {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Forward")
    }
}

impl Forward {
    pub(super) fn new(call: Call, ends: PieceSender, timeout: Duration, server: ServerId) -> Self {
        Self { call, ends, timeout, callee: Callee::Chunkserver(server) }
    }

    /// Sends the next piece. Fails for good if the connection has failed or stalls.
    pub async fn send(&mut self, piece: BytesMut) -> Result<()> {
        let timed = OutgoingCall::begin(None, Kind::Push.name(), &self.callee);
        let sent = self.call.wait(SILENCE_MAX, self.ends.pieces.send(piece)).await;
        timed.into_iter().for_each(OutgoingCall::sent);
        match sent {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => Err(Error::unavailable("the connection to the next chunkserver failed")),
            None => Err(Error::unavailable("the connection to the next chunkserver is stalled")),
        }
    }

    /// Call after the last piece. Waits until all pieces are written, and returns them joined, with the server's
    /// answer.
    pub async fn finish(self) -> Result<(Bytes, Frame)> {
        self.finish_while(std::future::ready).await
    }

    /// Like [`Forward::finish`], but passes the joined pieces to `work` while the server has yet to answer. If the connection
    /// fails, `work` may get only some of them, or be dropped.
    pub async fn finish_while<F: Future>(self, work: impl FnOnce(Bytes) -> F) -> Result<(F::Output, Frame)> {
        let Self { call, ends: PieceSender { pieces, mut written }, timeout, callee } = self;
        // The call counts from here: until now it has waited for the pieces, which is not the fault of the next link.
        let timed = OutgoingCall::begin(None, Kind::Push.name(), &callee);
        drop(pieces);
        let whole = async {
            let mut whole = BytesMut::new();
            while let Some(piece) = written.recv().await {
                // The pieces come back in the order in which they were split off, so joining them copies nothing.
                whole.unsplit(piece);
            }
            gfs_types::buffer::freeze(whole)
        };
        let (done, (answer, _)) = tokio::try_join!(async { Ok(work(whole.await).await) }, async {
            end_timing(timed, call.wait_for_answer(timeout).await)
        })?;
        Ok((done, answer))
    }
}
