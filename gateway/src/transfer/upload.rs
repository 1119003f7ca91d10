//! Receives the content of objects, and writes it into files.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use gfs_client::fs::{Error, File, Writer};
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, StdError, s3_error};

use crate::error::{to_replaced_or_s3_error, to_s3_error};
use crate::transfer::checksums::{BodyDigest, BodyHasher};
use crate::transfer::memory_pool::{MemoryPool, MemoryReservation, SLOW, UNIT_BYTES};

pub(crate) struct UploadBody {
    pub(crate) stream: StreamingBlob,
    pub(crate) length: u64,
    /// Whether `length` is only an upper limit, as for the file of a form. Then the stream fails if it is cut off.
    pub(crate) may_be_shorter: bool,
    pub(crate) hasher: BodyHasher,
}

impl UploadBody {
    pub(crate) fn new(stream: StreamingBlob, length: u64, hasher: BodyHasher) -> Self {
        Self { stream, length, may_be_shorter: false, hasher }
    }
    pub(crate) fn length_min(&self) -> u64 {
        if self.may_be_shorter { 0 } else { self.length }
    }
}

pub(crate) async fn read_body_into_memory(mut body: UploadBody) -> S3Result<(Bytes, BodyDigest)> {
    let length = usize::try_from(body.length).unwrap_or_default();
    let mut bytes = BytesMut::with_capacity(length);
    while let Some(data) = read_body_piece(&mut body).await? {
        bytes.extend_from_slice(&data);
    }
    Ok((bytes.freeze(), body.hasher.finish_and_verify()?))
}

/// When the masters learn the length of a written file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LengthReport {
    AfterWriting,
    /// For example when it renames the file, which saves a commit.
    ByCaller,
}

/// Writes the rest of a body, from `offset` on.
pub(crate) async fn write_body_to_file(
    file: &File,
    offset: u64,
    mut body: UploadBody,
    memory: &MemoryPool,
    report: LengthReport,
) -> S3Result<BodyDigest> {
    let mut position = offset;
    let mut is_at_end = false;
    let mut reservation = memory.reserve_for_upload_or_time_out().await;
    // Until memory can be reserved, write each piece as it arrives.
    while reservation.is_none() && !is_at_end {
        match read_body_piece(&mut body).await? {
            Some(data) => {
                let length = data.len() as u64;
                file.write_at(position, data).await.map_err(to_s3_error)?;
                position += length;
                reservation = memory.try_reserve_one_unit();
            }
            None => is_at_end = true,
        }
    }
    let mut writer = writer_for_reserved_memory(file, position, reservation.as_ref());
    // The bytes of the current unit, and how long the client has needed to send them.
    let mut received = 0;
    let mut waited = Duration::ZERO;
    while !is_at_end {
        let asked = Instant::now();
        let data = read_body_piece(&mut body).await?;
        waited += asked.elapsed();
        let Some(data) = data else {
            is_at_end = true;
            continue;
        };
        writer.write_slice(&data).await.map_err(to_s3_error)?;
        received += data.len() as u64;
        if received < UNIT_BYTES {
            continue;
        }
        if let Some(reservation) =
            reservation.as_mut().filter(|reservation| waited > SLOW && reservation.covers_full_window())
        {
            writer.narrow_window();
            reservation.shrink_to_one_unit();
        }
        (received, waited) = (0, Duration::ZERO);
    }
    let stored = match report {
        LengthReport::AfterWriting => writer.finish().await.map(drop),
        LengthReport::ByCaller => writer.flush_data().await,
    };
    stored.map_err(to_s3_error)?;
    body.hasher.finish_and_verify()
}

/// A writer with a full window in flight, or with one unit if less memory is reserved.
pub(crate) fn writer_for_reserved_memory(
    file: &File,
    offset: u64,
    reservation: Option<&MemoryReservation>,
) -> Writer {
    let mut writer = file.writer(offset);
    if !reservation.is_some_and(MemoryReservation::covers_full_window) {
        writer.narrow_window();
    }
    writer
}

/// Reads and hashes the next bytes of a body. Fails if the body is longer or shorter than announced.
pub(super) async fn read_body_piece(body: &mut UploadBody) -> S3Result<Option<Bytes>> {
    let data = body.stream.next().await.transpose().map_err(to_source_error)?;
    let received = body.hasher.length() + data.as_ref().map_or(0, |data| data.len() as u64);
    if received > body.length || data.is_none() && received < body.length_min() {
        return Err(s3_error!(
            IncompleteBody,
            "You did not provide the number of bytes specified by the Content-Length HTTP header"
        ));
    }
    if let Some(data) = &data {
        body.hasher.update(data);
    }
    Ok(data)
}

/// The body of a copy comes from the cluster. If that fails, the client has made no mistake and must try again.
/// The body of a form has its own errors.
fn to_source_error(error: StdError) -> S3Error {
    match error.downcast::<Error>() {
        Ok(error) => to_replaced_or_s3_error(*error),
        Err(error) => error.downcast::<S3Error>().map_or_else(|error| to_body_error(&*error), |own| *own),
    }
}

pub(crate) fn to_body_error(error: &(dyn std::error::Error + Send + Sync)) -> S3Error {
    let text = error.to_string();
    // These errors are recognized by their texts, because their types are private.
    if text.contains("Sha256Mismatch") {
        return s3_error!(BadDigest, "the body does not match the hash in x-amz-content-sha256");
    }
    if text.contains("SignatureMismatch") {
        return s3_error!(SignatureDoesNotMatch, "the signature of a chunk of the body is not valid");
    }
    s3_error!(IncompleteBody, "the body can't be read: {text}")
}
