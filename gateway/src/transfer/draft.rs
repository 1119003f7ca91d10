//! Sends the content of an object to the chunkservers as a draft. It stays in memory, to be written to a file if the draft fails.

use std::collections::VecDeque;

use bytes::Bytes;
use gfs_client::fs::{Draft, DraftWriter, File};
use gfs_proto::buffer;
use s3s::S3Result;
use tokio::time::{Instant, timeout_at};

use crate::error::to_s3_error;
use crate::transfer::memory_pool::{MemoryReservation, SLOW, UNIT_BYTES};
use crate::transfer::upload::{UploadBody, read_body_piece};

/// The first bytes of a body, or all of them. They are hashed already.
#[derive(Default)]
pub(crate) struct KeptBytes {
    units: VecDeque<Bytes>,
    _memory: Option<MemoryReservation>,
    /// Whether the stream of the body has ended.
    pub(crate) is_all: bool,
}

impl KeptBytes {
    pub(crate) fn new(memory: MemoryReservation) -> Self {
        Self { _memory: Some(memory), ..Self::default() }
    }

    /// Reads a body, and sends it unit by unit. `None` if a server fails, or if the client is too slow to hold so much memory.
    #[expect(clippy::cast_possible_truncation, reason = "a unit is small")]
    pub(crate) async fn send_as_draft(
        &mut self,
        body: &mut UploadBody,
        mut writer: DraftWriter,
    ) -> S3Result<Option<Draft>> {
        const UNIT: usize = UNIT_BYTES as usize;
        let mut piece = Bytes::new();
        while !self.is_all {
            let (mut unit, deadline) = (buffer::with_capacity(UNIT), Instant::now() + SLOW);
            while unit.len() < UNIT && !self.is_all {
                if piece.is_empty() {
                    let Ok(next) = timeout_at(deadline, read_body_piece(body)).await else {
                        self.units.push_back(buffer::freeze(unit));
                        return Ok(None);
                    };
                    let next = next?;
                    (self.is_all, piece) = (next.is_none(), next.unwrap_or_default());
                }
                unit.extend_from_slice(&piece.split_to(piece.len().min(UNIT - unit.len())));
            }
            let unit = buffer::freeze(unit);
            if !unit.is_empty() {
                self.units.push_back(unit.clone());
                let Some(sending) = writer.send(unit).await else {
                    self.units.push_back(piece);
                    return Ok(None);
                };
                writer = sending;
            }
        }
        Ok(writer.finish().await)
    }

    /// Writes the bytes to the start of a file, and frees their memory. Returns their number.
    pub(crate) async fn write_to(mut self, file: &File) -> S3Result<u64> {
        let mut writer = file.writer(0);
        while let Some(unit) = self.units.pop_front() {
            writer.write_bytes(unit).await.map_err(to_s3_error)?;
        }
        writer.flush_data().await.map_err(to_s3_error)?;
        Ok(writer.position())
    }
}
