//! The calls of `Gfs`. Their options arrive as a `dict` each.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::{self, Durability, EntryId, Gfs, Kind, New, Token};
use gfs_client::tokens::TokenSource;
use pyo3::prelude::*;
use tokio::sync::Notify;

use crate::convert::{
    Attributes, Changes, Content, Entry, Location, Path, Usage, Volume, dicts, invalid_input, parse_kind,
    parse_seconds, parse_version, raise, time_from_ns, xattrs_of,
};
use crate::events::Events;
use crate::file::{File, SharedFile};
use crate::lock::{Listed, Lock};
use crate::log::Log;
use crate::runtime::{ProcessLocal, block_if_pending, block_on};
use crate::undelete::{UndeleteOptions, UndeletedPath};
use crate::versions::Versions;

/// Chains the options without arguments whose flags are set. A flag has the name of its option.
macro_rules! with_flags {
    ($call:expr, $options:ident: $($flag:ident),+) => {{
        let call = $call;
        $(let call = if $options.$flag { call.$flag() } else { call };)+
        call
    }};
}

/// Chains the options whose values are set, each after this conversion. A field has the name of its option.
macro_rules! with_values {
    ($call:expr, $options:ident: $($field:ident),+ => |$value:ident| $converted:expr) => {{
        let call = $call;
        $(let call = match $options.$field {
            Some($value) => call.$field($converted),
            None => call,
        };)+
        call
    }};
}

pub(crate) use {with_flags, with_values};

/// Chains the options that `write` and `begin_file` have in common.
macro_rules! with_store_options {
    ($call:expr, $options:ident) => {{
        let call = with_flags!($call.changes($options.changes.0), $options: parents, only_new, fresh);
        with_values!(call, $options: if_unchanged => |seen| parse_version(&seen)?)
    }};
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct ConnectOptions {
    patience: f64,
    durability: String,
    token_file: Option<PathBuf>,
    token: Option<String>,
    acting_for: Option<String>,
    window: usize,
    host: Option<String>,
    max_staleness: f64,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct StoreOptions {
    parents: bool,
    only_new: bool,
    fresh: bool,
    if_unchanged: Option<String>,
    changes: Changes,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct CreateOptions {
    parents: bool,
    changes: Changes,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct ListOptions {
    prefix: Option<String>,
    after: Option<String>,
    xattrs: Vec<String>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct FindOptions {
    name: Option<String>,
    path: Option<String>,
    kinds: Vec<String>,
    length_min: Option<u64>,
    length_max: Option<u64>,
    modified_since: Option<i64>,
    modified_until: Option<i64>,
    depth_max: Option<u32>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct XattrOptions {
    only_new: bool,
    only_existing: bool,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct RemoveOptions {
    recursive: bool,
    forever: bool,
    only_file: bool,
    only_directory: bool,
    if_unchanged: Option<String>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct RenameOptions {
    replace: bool,
    parents: bool,
    if_unchanged: Option<String>,
    replace_if_unchanged: Option<String>,
    changes: Changes,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct CopyOptions {
    replace: bool,
    parents: bool,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct LockOptions {
    shared: bool,
    parents: bool,
    wait: Option<f64>,
    range: Option<(u64, Option<u64>)>,
}

dicts! {
    /// A user of a secured cluster, as a `dict`.
    struct User from (user: fs::User) {
        kind: &'static str = user.kind.name(),
        uid: u32 = user.uid,
        gid: u32 = user.gid,
        groups: Vec<u32> = user.groups,
        root: bool = user.root,
    }
}

fn parse_token(text: &str) -> PyResult<Token> {
    Token::parse(text.trim()).map_err(|cause| raise(cause.into()))
}

/// The masters that the given token names, or else the saved one. Empty without a token.
#[pyfunction]
pub(crate) fn masters_of_token(token: Option<&str>, token_file: Option<PathBuf>) -> PyResult<Vec<String>> {
    let source = match token {
        Some(text) => TokenSource::Given(parse_token(text)?),
        None => token_file.map_or_else(TokenSource::of_this_machine, TokenSource::File),
    };
    let candidates = source.candidates(&[]).map_err(|cause| raise(cause.into()))?;
    Ok(candidates.tokens.first().map(|found| found.token.masters.clone()).unwrap_or_default())
}

/// The second field ends the waiting of this connection's readers of logs.
#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct Connection(ProcessLocal<Gfs>, Arc<Notify>);

impl Connection {
    pub(crate) fn of(py: Python<'_>, fs: Gfs) -> PyResult<Self> {
        Ok(Self(ProcessLocal::new(py, fs)?, Arc::default()))
    }
}

#[pymethods]
impl Connection {
    #[new]
    fn new(py: Python<'_>, masters: String, options: ConnectOptions) -> PyResult<Self> {
        let durability = match options.durability.as_str() {
            "synced" => Durability::Synced,
            "replicated" => Durability::Replicated,
            other => {
                return Err(invalid_input(format!(
                    "durability must be 'synced' or 'replicated', not {other:?}"
                )));
            }
        };
        let connect = Gfs::connect(masters)
            .patience(parse_seconds(options.patience)?)
            .durability(durability)
            .window(options.window)
            .max_staleness(parse_seconds(options.max_staleness)?);
        let connect = with_values!(connect, options: host, token_file, acting_for => |value| value);
        let fs = block_on(py, with_values!(connect, options: token => |text| parse_token(&text)?))?;
        Self::of(py, fs)
    }

    fn end_waiting(&self) {
        self.1.notify_waiters();
    }

    /// `None` without a token.
    fn user(&self, py: Python<'_>) -> PyResult<Option<User>> {
        Ok(block_on(py, self.0.get()?.identity())?.user.map(Into::into))
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let fs = self.0.get()?;
        block_on(py, async {
            fs.close().await;
            Ok(())
        })
    }

    fn read(&self, py: Python<'_>, at: Location) -> PyResult<Content> {
        block_on(py, self.0.get()?.read(at.0)).map(Content)
    }

    fn write(
        &self,
        py: Python<'_>,
        at: Location,
        content: Content,
        options: StoreOptions,
    ) -> PyResult<Attributes> {
        block_on(py, with_store_options!(self.0.get()?.write(at.0, content.0), options)).map(Into::into)
    }

    fn begin_file(&self, py: Python<'_>, at: Location, options: StoreOptions) -> PyResult<File> {
        let fs = self.0.get()?;
        let new = block_on(py, with_store_options!(fs.begin_file(at.0), options))?;
        File::new(py, fs, fs::File::clone(&new), Some(new))
    }

    fn open(&self, py: Python<'_>, at: Location) -> PyResult<File> {
        let fs = self.0.get()?;
        File::new(py, fs, block_on(py, fs.open(at.0))?, None)
    }

    fn open_to_read(&self, py: Python<'_>, at: Location) -> PyResult<(SharedFile, Attributes)> {
        let (file, seen) = block_on(py, self.0.get()?.open_to_read(at.0))?;
        Ok((SharedFile(ProcessLocal::new(py, file)?), seen.into()))
    }

    fn open_or_create(&self, py: Python<'_>, at: Location, options: CreateOptions) -> PyResult<File> {
        let fs = self.0.get()?;
        let open = with_flags!(fs.open_or_create(at.0).changes(options.changes.0), options: parents);
        File::new(py, fs, block_on(py, open)?, None)
    }

    fn log(&self, py: Python<'_>, path: Path, options: CreateOptions) -> PyResult<Log> {
        let open = with_flags!(self.0.get()?.log(path.0).changes(options.changes.0), options: parents);
        Ok(Log(ProcessLocal::new(py, block_on(py, open)?)?, self.1.clone()))
    }

    fn watch(&self, py: Python<'_>, path: Path, bookmark: Option<&str>) -> PyResult<Events> {
        let after: Option<fs::EventBookmark> = bookmark.map(str::parse).transpose().map_err(raise)?;
        let watch = after.into_iter().fold(self.0.get()?.watch(path.0), |watch, after| watch.after(after));
        Events::new(py, block_on(py, watch)?, self.1.clone())
    }

    fn lock(&self, py: Python<'_>, at: Location, options: LockOptions) -> PyResult<Lock> {
        let lock = with_flags!(self.0.get()?.lock(at.0), options: shared, parents);
        let lock = with_values!(lock, options: wait => |seconds| parse_seconds(seconds)?);
        let lock = match options.range {
            Some((start, Some(end))) => lock.range(start..end),
            Some((start, None)) => lock.range(start..),
            None => lock,
        };
        Lock::new(py, block_on(py, lock)?)
    }

    /// The flag says whether the list is complete.
    fn locks(&self, py: Python<'_>, file_id: Option<u64>) -> PyResult<(Vec<Listed>, bool)> {
        let list = block_on(py, self.0.get()?.locks(file_id.map(EntryId::from_raw)))?;
        Ok((list.locks.into_iter().map(Into::into).collect(), !list.is_cut))
    }

    fn create_dir(&self, py: Python<'_>, at: Location, options: CreateOptions) -> PyResult<Attributes> {
        let create = self.0.get()?.create_dir(at.0).changes(options.changes.0);
        block_on(py, with_flags!(create, options: parents)).map(Into::into)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds have calls of their own")]
    fn make(
        &self,
        py: Python<'_>,
        at: Location,
        kind: &str,
        device: (u32, u32),
        options: CreateOptions,
    ) -> PyResult<Attributes> {
        let new = match parse_kind(kind)? {
            Kind::File => New::file(),
            Kind::Fifo => New::fifo(),
            Kind::Socket => New::socket(),
            Kind::CharacterDevice => New::character_device(device.0, device.1),
            Kind::BlockDevice => New::block_device(device.0, device.1),
            _ => return Err(invalid_input(format!("mknod can't create a {kind}: use mkdir or symlink"))),
        };
        let new = with_flags!(new.changes(options.changes.0), options: parents);
        block_on(py, self.0.get()?.make(at.0, new)).map(Into::into)
    }

    fn symlink(&self, py: Python<'_>, target: Path, link: Location) -> PyResult<Attributes> {
        block_on(py, self.0.get()?.symlink(&target.0, link.0)).map(Into::into)
    }

    fn hard_link(&self, py: Python<'_>, file: Location, name: Location) -> PyResult<Attributes> {
        block_on(py, self.0.get()?.hard_link(file.0, name.0)).map(Into::into)
    }

    fn attributes(&self, py: Python<'_>, at: Location, follow_symlinks: bool) -> PyResult<Attributes> {
        let at = if follow_symlinks { at.0 } else { at.0.itself() };
        block_on(py, self.0.get()?.attributes(at)).map(Into::into)
    }

    fn exists(&self, py: Python<'_>, at: Location) -> PyResult<bool> {
        block_on(py, self.0.get()?.exists(at.0))
    }

    fn usage(&self, py: Python<'_>, at: Location) -> PyResult<Usage> {
        block_on(py, self.0.get()?.usage(at.0)).map(Into::into)
    }

    fn volumes(&self, py: Python<'_>) -> PyResult<Vec<Volume>> {
        Ok(block_on(py, self.0.get()?.volumes())?.into_iter().map(Into::into).collect())
    }

    fn list(&self, py: Python<'_>, at: Location, options: ListOptions) -> PyResult<Entries> {
        let list = with_values!(self.0.get()?.list(at.0), options: prefix, after => |name| name);
        Entries::new(py, options.xattrs.into_iter().fold(list, fs::List::extended).stream())
    }

    fn find(&self, py: Python<'_>, start: Path, options: FindOptions) -> PyResult<Entries> {
        let find = self.0.get()?.find(start.0);
        let find =
            with_values!(find, options: name, path, length_min, length_max, depth_max => |value| value);
        let mut find = with_values!(find, options: modified_since, modified_until => |ns| time_from_ns(ns));
        for kind in &options.kinds {
            find = find.kind(parse_kind(kind)?);
        }
        Entries::new(py, find.stream())
    }

    fn versions(&self, py: Python<'_>) -> PyResult<Versions> {
        Ok(Versions(ProcessLocal::new(py, self.0.get()?.clone())?))
    }

    fn trash(&self, py: Python<'_>, path: Path) -> PyResult<Entries> {
        Entries::new(py, self.0.get()?.trash(path.0).stream())
    }

    fn change(
        &self,
        py: Python<'_>,
        at: Location,
        changes: Changes,
        if_unchanged: Option<&str>,
    ) -> PyResult<Attributes> {
        let mut change = self.0.get()?.change(at.0, changes.0);
        if let Some(seen) = if_unchanged {
            change = change.if_unchanged(parse_version(seen)?);
        }
        block_on(py, change).map(Into::into)
    }

    fn extended(&self, py: Python<'_>, at: Location) -> PyResult<BTreeMap<String, Content>> {
        block_on(py, self.0.get()?.extended(at.0)).map(xattrs_of)
    }

    fn set_extended(
        &self,
        py: Python<'_>,
        at: Location,
        name: &str,
        value: Content,
        options: XattrOptions,
    ) -> PyResult<Attributes> {
        let set = self.0.get()?.set_extended(at.0, name, value.0);
        block_on(py, with_flags!(set, options: only_new, only_existing)).map(Into::into)
    }

    fn remove_extended(&self, py: Python<'_>, at: Location, name: &str) -> PyResult<Attributes> {
        block_on(py, self.0.get()?.remove_extended(at.0, name)).map(Into::into)
    }

    fn remove(&self, py: Python<'_>, at: Location, options: RemoveOptions) -> PyResult<()> {
        let remove =
            with_flags!(self.0.get()?.remove(at.0), options: recursive, forever, only_file, only_directory);
        block_on(py, with_values!(remove, options: if_unchanged => |seen| parse_version(&seen)?))
    }

    fn rename(
        &self,
        py: Python<'_>,
        source: Location,
        target: Location,
        options: RenameOptions,
    ) -> PyResult<Attributes> {
        let rename = self.0.get()?.rename(source.0, target.0).changes(options.changes.0);
        let rename = with_flags!(rename, options: replace, parents);
        let rename =
            with_values!(rename, options: if_unchanged, replace_if_unchanged => |seen| parse_version(&seen)?);
        block_on(py, rename).map(Into::into)
    }

    fn copy(&self, py: Python<'_>, source: Path, target: Path, options: CopyOptions) -> PyResult<()> {
        block_on(py, with_flags!(self.0.get()?.copy(source.0, target.0), options: replace, parents))
    }

    fn restore(&self, py: Python<'_>, path: Path, to: Option<Path>, entry_id: Option<u64>) -> PyResult<()> {
        let mut restore = self.0.get()?.restore(path.0);
        if let Some(to) = to {
            restore = restore.to(to.0);
        }
        if let Some(id) = entry_id {
            restore = restore.id(EntryId::from_raw(id));
        }
        block_on(py, restore)
    }

    fn undelete(&self, py: Python<'_>, path: Path, options: UndeleteOptions) -> PyResult<Vec<UndeletedPath>> {
        crate::undelete::run(py, self.0.get()?.undelete(path.0), options)
    }
}

/// The entries of a directory, of a search, of the trash or of old versions, fetched page by page.
#[pyclass(module = "gfs._native")]
// The mutex is never locked. It makes the stream `Sync`, as Python's objects must be.
pub(crate) struct Entries(ProcessLocal<tokio::sync::Mutex<BoxStream<'static, fs::Result<Entry>>>>);

impl Entries {
    pub(crate) fn new<T: Into<Entry> + 'static>(
        py: Python<'_>,
        items: BoxStream<'static, fs::Result<T>>,
    ) -> PyResult<Self> {
        Ok(Self(ProcessLocal::new(py, items.map_ok(Into::into).fuse().boxed().into())?))
    }
}

#[pymethods]
impl Entries {
    fn next(&mut self, py: Python<'_>) -> PyResult<Option<Entry>> {
        block_if_pending(py, self.0.get_mut()?.get_mut().try_next())
    }
}
