//! Reads whole files, into memory or into a sink.

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::fs::file::open::{Holding, OPENS_MAX, replaced_too_often};
use crate::fs::{Error, Gfs, Reader, Result};
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// [`Gfs::download`] with its options.
#[must_use = "nothing happens until this is awaited"]
pub struct Download<'a, S> {
    fs: Gfs,
    at: At,
    sink: S,
    progress: Box<dyn FnMut(u64) + Send + 'a>,
}

impl<S> fmt::Debug for Download<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Download({})", self.at)
    }
}

impl<'a, S: AsyncWrite + Unpin + Send + 'a> Download<'a, S> {
    /// Calls a function with the number of bytes that have been written so far.
    pub fn progress(mut self, report: impl FnMut(u64) + Send + 'a) -> Self {
        self.progress = Box::new(report);
        self
    }
}

impl<'a, S: AsyncWrite + Unpin + Send + 'a> IntoFuture for Download<'a, S> {
    type Output = Result<Attributes>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { fs, at, mut sink, mut progress } = self;
            let mut holding = Holding::IfLarge;
            for _ in 0..OPENS_MAX {
                // Only the leader can return attributes that reflect all acknowledged writes; `max_staleness`
                // allows others.
                let is_exact = fs.core().options.max_staleness.is_zero();
                let (file, seen) = fs.open_with_length(&at, holding, is_exact).await?;
                let mut reader = file.reader_within(0..seen.length.unwrap_or(0));
                match copy_to_sink(&mut reader, &mut sink, &mut progress).await {
                    Ok(()) => return Ok(seen),
                    Err(error) if error.is_replaced() && reader.position() == 0 => holding = Holding::Always,
                    Err(error) => return Err(error.with_path(at)),
                }
            }
            Err(replaced_too_often(&at))
        })
    }
}

async fn copy_to_sink(
    reader: &mut Reader,
    sink: &mut (impl AsyncWrite + Unpin),
    progress: &mut impl FnMut(u64),
) -> Result<()> {
    while let Some(bytes) = reader.next().await? {
        sink.write_all(&bytes).await.map_err(Error::from_local)?;
        progress(reader.position());
    }
    sink.flush().await.map_err(Error::from_local)
}

impl Gfs {
    /// Reads a whole file into memory: the old or the new one, if another client replaces it meanwhile. For large files
    /// use [`Gfs::open`] or [`Gfs::download`].
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound), [`WrongType`](crate::fs::ErrorKind::WrongType).
    pub async fn read(&self, at: impl Into<At>) -> Result<Bytes> {
        let at = at.into();
        let mut holding = Holding::Never;
        for _ in 0..OPENS_MAX {
            let (file, seen) = self.open_with_length(&at, holding, false).await?;
            match file.read_with_length(seen.length.unwrap_or(0)).await {
                Err(error) if error.is_replaced() => holding = Holding::Always,
                read => return read,
            }
        }
        Err(replaced_too_often(&at))
    }
    /// Reads a whole text into memory.
    ///
    /// # Errors
    /// As [`Gfs::read`]; [`InvalidInput`](crate::fs::ErrorKind::InvalidInput) if the file is not UTF-8.
    pub async fn read_to_string(&self, at: impl Into<At>) -> Result<String> {
        let at = at.into();
        let bytes = self.read(&at).await?;
        let text = String::from_utf8(bytes.into());
        text.map_err(|error| Error::invalid_input(format!("the file is not UTF-8: {error}")).with_path(at))
    }
    /// Writes a file to any `AsyncWrite`, and returns the attributes that it had at the start. They reflect all
    /// writes that were acknowledged before the call, unless the connection has a `max_staleness`.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// let mut local = tokio::fs::File::create("copy").await?;
    /// fs.download("/report", &mut local).progress(|bytes| println!("{bytes} bytes")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Gfs::read`]; [`Local`](crate::fs::ErrorKind::Local) if the sink fails; [`Changed`](crate::fs::ErrorKind::Changed) if the sink has
    /// a part of the file, and the rest was truncated or is gone.
    pub fn download<'a, S>(&self, at: impl Into<At>, sink: S) -> Download<'a, S>
    where
        S: AsyncWrite + Unpin + Send + 'a,
    {
        Download { fs: self.clone(), at: at.into(), sink, progress: Box::new(|_| {}) }
    }
}
