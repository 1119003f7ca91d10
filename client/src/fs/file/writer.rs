//! Streams that write a file.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::Bytes;
use gfs_transport::outcome::Watch;
use tokio::io::AsyncWrite;
use tokio_util::sync::ReusableBoxFuture;

use crate::fs::{Cause, Error, File, Result};

/// Writes a file in order, with several MiB in flight. Use it as any `AsyncWrite`, and end with [`Writer::finish`] or
/// `shutdown`: only then all data is stored. If it is dropped before, a part may have been written.
///
/// Readers see a part of the data meanwhile. For a file that appears when it is complete, use
/// [`Gfs::upload`](crate::fs::Gfs::upload) or [`Gfs::begin_file`](crate::fs::Gfs::begin_file).
pub struct Writer {
    file: File,
    /// The stream holds all state and the waker, so `AsyncWrite` can create a new future for each poll.
    stream: crate::file::write::Writer,
    watch: Watch,
    flush: FlushStep,
    /// The first error. All later calls return it.
    failure: Option<Error>,
}

enum FlushStep {
    NotBegun,
    WaitingForData,
    ReportingLength(ReusableBoxFuture<'static, ()>),
    Done,
}

impl Writer {
    pub(in crate::fs) fn new(file: &File, offset: u64) -> Self {
        let stream = file.inner.writer(offset);
        Self { file: file.clone(), stream, watch: Watch::default(), flush: FlushStep::Done, failure: None }
    }

    /// The offset of the next byte in the file.
    pub fn position(&self) -> u64 {
        self.stream.position()
    }
    /// From now on, keeps only 1 MiB in flight. This is slower, but needs less memory.
    pub fn narrow_window(&mut self) {
        self.stream.narrow();
    }

    /// Writes all of `data`, as `write_all` does, but with this module's error. If the call fails or is dropped,
    /// [`Writer::position`] shows how many bytes were accepted.
    ///
    /// # Errors
    /// As [`File::write_at`]. The error may be that of earlier bytes. The writer can't continue after it.
    pub async fn write_slice(&mut self, data: &[u8]) -> Result<()> {
        self.flush = FlushStep::NotBegun;
        let written = self.watch.observe(self.stream.write(data)).await;
        self.record_and_check_failure(written)
    }
    /// As [`Writer::write_slice`], but a whole MiB that begins at a multiple of 1 MiB is not copied.
    ///
    /// # Errors
    /// As [`Writer::write_slice`].
    pub async fn write_bytes(&mut self, data: Bytes) -> Result<()> {
        self.flush = FlushStep::NotBegun;
        let written = self.watch.observe(self.stream.write_bytes(data)).await;
        self.record_and_check_failure(written)
    }
    /// Waits until everything is on the disks of all replicas. Unlike `flush`, it does not report the length to the
    /// masters: [`File::report_length`] does.
    ///
    /// # Errors
    /// As [`Writer::write_slice`].
    pub async fn flush_data(&mut self) -> Result<()> {
        let flushed = self.watch.observe(self.stream.flush_data()).await;
        self.record_and_check_failure(flushed)
    }
    /// Waits until everything is on the disks of all replicas, and returns the offset after the last byte.
    ///
    /// # Errors
    /// As [`File::write_at`].
    pub async fn finish(mut self) -> Result<u64> {
        poll_fn(|cx| self.poll_flush_steps(cx)).await?;
        Ok(self.position())
    }
    /// After a failure: the data that the writer accepted but has perhaps not stored, with its offsets. It is safe
    /// to write all of it again.
    pub fn into_unstored(self) -> Vec<(u64, Bytes)> {
        self.stream.into_unstored()
    }

    fn record_and_check_failure(&mut self, result: Result<(), Cause>) -> Result<()> {
        if let (Err(cause), None) = (result, &self.failure) {
            let error = Error::from_change(cause, &self.watch).with_path(self.file.path());
            self.failure = Some(self.file.explain_not_found(error));
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn poll_flush_steps(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        self.record_and_check_failure(Ok(()))?;
        loop {
            self.flush = match &mut self.flush {
                FlushStep::NotBegun => {
                    let begun = ready!(pin!(self.watch.observe(self.stream.begin_flush())).poll(cx));
                    self.record_and_check_failure(begun)?;
                    FlushStep::WaitingForData
                }
                FlushStep::WaitingForData => {
                    let flushed = ready!(pin!(self.stream.wait_for_flush()).poll(cx));
                    self.record_and_check_failure(flushed)?;
                    let file = self.file.inner.clone();
                    FlushStep::ReportingLength(ReusableBoxFuture::new(async move {
                        file.try_report_length().await;
                    }))
                }
                FlushStep::ReportingLength(report) => {
                    ready!(report.poll(cx));
                    FlushStep::Done
                }
                FlushStep::Done => return Poll::Ready(Ok(())),
            };
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.record_and_check_failure(Ok(()))?;
        let before = self.position();
        let written = pin!(self.write_slice(data)).poll(cx)?;
        match usize::try_from(self.position() - before).unwrap_or(data.len()) {
            0 if written.is_pending() => Poll::Pending,
            accepted => Poll::Ready(Ok(accepted)),
        }
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(ready!(self.poll_flush_steps(cx))?))
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writer({} at {})", self.file.path(), self.position())
    }
}
