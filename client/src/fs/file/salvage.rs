//! Salvage: the intact parts of a file that ordinary reads fail on.

use std::ops::Range;

use bytes::Bytes;

use crate::file::salvage::Salvager;
use crate::fs::{Error, ErrorKind, File, Result};

/// Goes through a file from its start, and returns each part or says that it is missing. From [`File::salvage`].
#[derive(Debug)]
pub struct Salvage {
    file: File,
    inner: Salvager,
    length: u64,
    is_length_exact: bool,
}

/// One part of a file.
#[derive(Debug)]
#[non_exhaustive]
pub struct SalvagedPart {
    /// Where it is in the file. Each part begins at the end of the one before.
    pub range: Range<u64>,
    /// Its verified bytes, or why no replica has supplied them: [`Damaged`](ErrorKind::Damaged) if all replicas are
    /// corrupt there. After any other error the bytes may come back with a disk or a server.
    pub bytes: Result<Bytes>,
}

impl File {
    /// Reads what is left of a damaged file. A bad block costs 64 KiB, and a chunk without any replica its whole range.
    ///
    /// ```no_run
    /// # async fn demo(fs: gfs_client::fs::Gfs) -> gfs_client::fs::Result<()> {
    /// let mut salvage = fs.open("/archive.tar").await?.salvage().await?;
    /// while let Some(part) = salvage.next().await? {
    ///     if let Err(why) = part.bytes {
    ///         eprintln!("bytes {:?} are missing: {why}", part.range);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the file is deleted.
    pub async fn salvage(&self) -> Result<Salvage> {
        let (length, is_length_exact) = match self.len().await {
            Ok(length) => (length, true),
            // Only the last chunk knows the exact length.
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Damaged) => {
                (self.attributes().await?.length.ok_or(error)?, false)
            }
            Err(error) => return Err(error),
        };
        Ok(Salvage {
            file: self.clone(),
            inner: Salvager::new(self.inner.clone(), length),
            length,
            is_length_exact,
        })
    }
}

impl Salvage {
    /// The length of the file when the salvage began.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// False if the file's last chunk did not answer. The file may then be longer than the masters know.
    pub fn is_length_exact(&self) -> bool {
        self.is_length_exact
    }

    /// The next part, of up to 1 MiB if it has bytes; `None` at the end.
    ///
    /// # Errors
    /// As [`File::read`], if the masters don't answer, or the file is deleted or truncated. A later call continues at the
    /// same position.
    pub async fn next(&mut self) -> Result<Option<SalvagedPart>> {
        let part = self.file.run_read(self.inner.next()).await?;
        Ok(part.map(|(range, bytes)| SalvagedPart { range, bytes: bytes.map_err(Error::from) }))
    }
}
