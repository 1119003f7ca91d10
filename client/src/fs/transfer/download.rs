//! Looks up entries, and reads whole files.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::file::open_file::OpenFile;
use crate::file::read::UNIT_BYTES;
use crate::fs::{
    Cause, Content, EntryId, Error, ErrorKind, File, Gfs, Reader, Result, UserKind, impl_into_future,
    run_change, run_read,
};
use crate::namespace::extended_attributes::{Replace, Usage};
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// How many times a whole read opens its file, because other clients replace it meanwhile.
const OPENS_MAX: u32 = 64;

/// When a reader holds a file that it would lose if it were replaced. A hold costs two changes at the masters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holding {
    Never,
    /// If the file may take more than one read.
    IfLarge,
    Always,
}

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

fn replaced_too_often(at: &At) -> Error {
    Error::from(Cause::Busy { what: format!("{at}, which other clients keep replacing,") }).with_path(at)
}

/// [`Gfs::set_extended`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct SetExtended {
    fs: Gfs,
    at: At,
    name: String,
    value: Content,
    replace: Replace,
}

impl SetExtended {
    /// Fails with [`ErrorKind::AlreadyExists`] if the entry has an attribute with this name.
    pub fn only_new(mut self) -> Self {
        self.replace = Replace::Never;
        self
    }
    /// Fails with [`ErrorKind::NotFound`] if the entry has no attribute with this name.
    pub fn only_existing(mut self) -> Self {
        self.replace = Replace::Always;
        self
    }

    async fn run(self) -> Result<Attributes> {
        let Self { fs, at, name, value, replace } = self;
        run_change(&at.to_string(), fs.core().set_extended(&at, &name, value.0, replace)).await
    }
}
impl_into_future!(SetExtended -> Attributes);

impl Gfs {
    /// Reads a whole file into memory: the old or the new one, if another client replaces it meanwhile. For large files
    /// use [`Gfs::open`] or [`Gfs::download`].
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound), [`WrongType`](ErrorKind::WrongType).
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
    /// As [`Gfs::read`]; [`InvalidInput`](ErrorKind::InvalidInput) if the file is not UTF-8.
    pub async fn read_to_string(&self, at: impl Into<At>) -> Result<String> {
        let at = at.into();
        let bytes = self.read(&at).await?;
        let text = String::from_utf8(bytes.into());
        text.map_err(|error| Error::invalid_input(format!("the file is no text: {error}")).with_path(at))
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
    /// As [`Gfs::read`]; [`Local`](ErrorKind::Local) if the sink fails; [`Changed`](ErrorKind::Changed) if the sink has
    /// a part of the file, and the rest was truncated or is gone.
    pub fn download<'a, S>(&self, at: impl Into<At>, sink: S) -> Download<'a, S>
    where
        S: AsyncWrite + Unpin + Send + 'a,
    {
        Download { fs: self.clone(), at: at.into(), sink, progress: Box::new(|_| {}) }
    }

    /// Opens a file to read and write it. This takes one request to a master.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound), [`WrongType`](ErrorKind::WrongType) for a directory,
    /// [`InvalidInput`](ErrorKind::InvalidInput) for a FIFO, socket or device.
    pub async fn open(&self, at: impl Into<At>) -> Result<File> {
        let at = at.into();
        let (file, seen) = run_read(&at.to_string(), self.core().open_at(&at)).await?;
        Ok(File::new(file, &at, seen))
    }
    /// Opens a file to read it at once, and returns its attributes, whose `length` is set. The file can be read although
    /// another client replaces it: if it is another user's, it is [held](File::hold), unless the connection has a
    /// `max_staleness`.
    ///
    /// # Errors
    /// As [`Gfs::open`].
    pub async fn open_to_read(&self, at: impl Into<At>) -> Result<(File, Attributes)> {
        self.open_with_length(&at.into(), Holding::Always, false).await
    }
    async fn open_with_length(
        &self,
        at: &At,
        holding: Holding,
        has_exact_version: bool,
    ) -> Result<(File, Attributes)> {
        let core = self.core();
        for _ in 0..OPENS_MAX {
            let open = async {
                if has_exact_version {
                    core.open_with_exact_version(at).await
                } else {
                    core.open_at(at).await
                }
            };
            let (file, seen) = run_read(&at.to_string(), open).await?;
            let mut file = File::new(file, at, seen.clone());
            let is_large = seen.length.is_none_or(|length| length > u64::from(UNIT_BYTES));
            let may_hold = holding == Holding::Always || (holding == Holding::IfLarge && is_large);
            if may_hold && self.would_lose_if_replaced(&seen).await {
                match file.hold().await {
                    Ok(held) => file = held,
                    // The next lookup finds the file that has replaced this one, or fails.
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    Err(error) => tracing::debug!(%error, "reading a file without a hold"),
                }
            }
            match file.run_read(file.inner.len_at_open(&seen)).await {
                Ok(length) => return Ok((file, Attributes { length: Some(length), ..seen })),
                Err(error) if error.is_replaced() => {}
                Err(error) => return Err(error),
            }
        }
        Err(replaced_too_often(at))
    }
    /// Whether the masters would hide the file from this user once it is in the trash.
    async fn would_lose_if_replaced(&self, seen: &Attributes) -> bool {
        // With `max_staleness`, reads must work without a leader.
        if seen.chunk_count == 0 || !self.core().options.max_staleness.is_zero() {
            return false;
        }
        let user = self.identity().await.ok().and_then(|identity| identity.user);
        user.is_some_and(|user| {
            matches!(user.kind, UserKind::User | UserKind::Host) && seen.owner != Some(user.uid)
        })
    }
    /// Opens a file, and returns its attributes with up to four extended ones. This takes one request to a master.
    ///
    /// # Errors
    /// As [`Gfs::open`].
    pub async fn open_with_attributes(
        &self,
        at: impl Into<At>,
        extended: &[&str],
    ) -> Result<(File, Attributes)> {
        let at = at.into();
        let open = async {
            if extended.is_empty() {
                self.core().open_at(&at).await
            } else {
                self.core().open_with_extended(&at, extended).await
            }
        };
        let (file, seen) = run_read(&at.to_string(), open).await?;
        Ok((File::new(file, &at, seen.clone()), seen))
    }
    /// Opens a file whose attributes are known, for example from [`Gfs::list`], without asking a master.
    ///
    /// # Errors
    /// [`WrongType`](ErrorKind::WrongType) for a directory, [`InvalidInput`](ErrorKind::InvalidInput) for a link, FIFO,
    /// socket or device.
    pub fn file_from_attributes(&self, attributes: &Attributes) -> Result<File> {
        File::from_attributes(self.core(), attributes.clone(), &attributes.name.as_str().into())
    }
    /// Opens the file with this id without asking a master. If there is no such file, later calls on it fail.
    pub fn file_by_id(&self, id: EntryId) -> File {
        File::without_attributes(OpenFile::by_id(self.core(), id), &id.to_string())
    }

    /// The attributes of a file, directory or link: length, times, mode, owner and more. A symbolic link is followed;
    /// [`At::itself`] shows the link.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn attributes(&self, at: impl Into<At>) -> Result<Attributes> {
        let at = at.into();
        run_read(&at.to_string(), self.core().attributes(&at)).await
    }
    /// The attributes of an entry with up to four of its extended ones, in one request to a master.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn attributes_with_extended(&self, at: impl Into<At>, names: &[&str]) -> Result<Attributes> {
        let at = at.into();
        run_read(&at.to_string(), self.core().attributes_with_extended(&at, names)).await
    }
    /// Whether anything has this name. A symbolic link exists also if it leads nowhere.
    ///
    /// # Errors
    /// Only if the lookup itself fails, for example with [`Unavailable`](ErrorKind::Unavailable).
    pub async fn exists(&self, at: impl Into<At>) -> Result<bool> {
        match self.attributes(at.into().itself()).await {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WrongType) => Ok(false),
            Err(error) => Err(error),
        }
    }
    /// How many files, directories and bytes are below a directory, and its quotas. This is quick for any size.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn usage(&self, at: impl Into<At>) -> Result<Usage> {
        let at = at.into();
        run_read(&at.to_string(), self.core().usage(&at)).await
    }

    /// All extended attributes of an entry.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub async fn extended(&self, at: impl Into<At>) -> Result<BTreeMap<String, Bytes>> {
        let at = at.into();
        run_read(&at.to_string(), self.core().extended_attributes(&at)).await
    }
    /// The value of one extended attribute; `None` if the entry does not have it.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if there is no such entry.
    pub async fn extended_value(&self, at: impl Into<At>, name: &str) -> Result<Option<Bytes>> {
        let at = at.into();
        run_read(&at.to_string(), self.core().extended_value(&at, name)).await
    }
    /// Sets an extended attribute, for example `user.owner`.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if there is no such entry.
    pub fn set_extended(
        &self,
        at: impl Into<At>,
        name: impl Into<String>,
        value: impl Into<Content>,
    ) -> SetExtended {
        SetExtended {
            fs: self.clone(),
            at: at.into(),
            name: name.into(),
            value: value.into(),
            replace: Replace::Allowed,
        }
    }
    /// Removes an extended attribute.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound) if the entry has no such attribute.
    pub async fn remove_extended(&self, at: impl Into<At>, name: &str) -> Result<Attributes> {
        let at = at.into();
        run_change(&at.to_string(), self.core().remove_extended(&at, name)).await
    }
}
