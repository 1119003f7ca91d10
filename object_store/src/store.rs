//! The trait `ObjectStore`: objects are files, and prefixes are directories.

use std::future::ready;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::{self, At, Changes, ErrorKind, File, Find, Kind};

use super::across_volumes::{Existing, stream_copy, stream_move};
use super::api::path::Path;
use super::api::{
    Attributes, CopyMode, CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload, ListResult,
    MultipartUpload, OBJECT_STORE_COALESCE_DEFAULT, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, RenameOptions, RenameTargetMode, Result, coalesce_ranges,
    collect_bytes,
};
use super::attributes::{self, EXTENDED, e_tag_of, parse_e_tag};
use super::error::{convert_error, convert_lookup_error, convert_read_error, generic, is_missing};
use super::upload::Upload;
use super::{get_result, list_result, put_result};
use crate::GfsStore;

/// How many objects are deleted, or asked for their lengths, at the same time.
const CALLS_AT_A_TIME: usize = 16;
/// A range up to this length is read in one call. A stream first holds the file, which is a change at the masters.
const ONE_READ_BYTES_MAX: u64 = 8 << 20;
/// A list begins at an offset of up to this length, which is sure to be a valid path. Longer ones only filter.
const OFFSET_BYTES_MAX: usize = 255;
/// Mode bits that let a program run with the rights of its owner or group. New content never gets them.
const SET_ID: u32 = 0o6000;
/// How many times a read starts again because other clients replace the object meanwhile.
const ROUNDS_MAX: u32 = 32;
/// The names of unfinished files and of the gateway's uploads begin with this.
const HIDDEN: &str = ".gfs-";

#[async_trait]
impl ObjectStore for GfsStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let write = self.fs.write(self.path_of(location), Bytes::from(payload));
        let conflict =
            |error: fs::Error| Error::Precondition { path: location.to_string(), source: error.into() };
        let write = match &options.mode {
            PutMode::Overwrite => {
                let kept = rights_of_replaced(self, location).await?.unwrap_or_default();
                write.fresh().parents().changes(kept.and(changes_for(&options.attributes)?))
            }
            PutMode::Create => write.only_new().parents().changes(changes_for(&options.attributes)?),
            PutMode::Update(seen) => {
                let e_tag = seen
                    .e_tag
                    .as_deref()
                    .ok_or_else(|| generic("PutMode::Update needs the object's e_tag, but none was given"))?;
                // Set even without attributes: the new file would keep those of the old one.
                let encoded = attributes::encode(&options.attributes)?;
                write.if_unchanged(parse_e_tag(e_tag).map_err(conflict)?).extended(EXTENDED, encoded)
            }
        };
        match write.await {
            Ok(stored) => Ok(put_result(e_tag_of(&stored))),
            Err(error) if is_missing(&error) && matches!(options.mode, PutMode::Update(_)) => {
                Err(conflict(error))
            }
            Err(error) => Err(convert_error(error, location)),
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let begin = self.fs.begin_file(self.path_of(location)).parents();
        let there = self.fs.attributes(At::from(self.path_of(location)).itself()).await;
        let begun = if there.is_ok_and(|there| !there.is_file()) {
            // Replace a link itself, as `put` does.
            let kept = rights_of_replaced(self, location).await?.unwrap_or_default();
            begin.fresh().changes(kept.and(changes_for(&options.attributes)?)).await
        } else {
            // The new file inherits from the one that is there at the end, but not its attributes as an object.
            begin.extended(EXTENDED, attributes::encode(&options.attributes)?).await
        };
        let file = begun.map_err(|error| convert_error(error, location))?;
        Ok(Box::new(Upload::new(self.fs.clone(), location.clone(), file)))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        if options.version.is_some() {
            return Err(Error::NotSupported { source: "this store does not support object versions".into() });
        }
        let options = &options;
        read_object(self, location, |file| async move { get_from_file(self, &file, location, options).await })
            .await
    }

    /// Reads all ranges from one file, so that they are of the same object.
    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        read_object(self, location, |file| async move {
            let size = meta_of_open_file(&file, location).await?.size;
            let within =
                |range: &Range<u64>| GetRange::Bounded(range.clone()).as_range(size).map_err(generic);
            let ranges = ranges.iter().map(within).collect::<Result<Vec<_>>>()?;
            let file = &file;
            let fetch = |range: Range<u64>| async move {
                let length = range.end - range.start;
                collect_bytes(read_range(file, location, range).await?, Some(length)).await
            };
            coalesce_ranges(&ranges, fetch, OBJECT_STORE_COALESCE_DEFAULT).await
        })
        .await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let deletions = locations.map(move |location| {
            let store = store.clone();
            async move {
                let location = location?;
                let removed = store.fs.remove(store.path_of(&location)).only_file().await;
                removed.map_err(|error| convert_lookup_error(error, &location))?;
                Ok(location)
            }
        });
        deletions.buffered(CALLS_AT_A_TIME).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned().unwrap_or_default();
        let find = self.fs.find(self.path_of(&prefix));
        list_found(self, prefix, find)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = prefix.cloned().unwrap_or_default();
        let parts = offset.prefix_match(&prefix).into_iter().flatten();
        let below: String = parts.map(|part| format!("/{}", part.as_ref())).collect();
        let listed = if below.is_empty() || below.len() > OFFSET_BYTES_MAX {
            self.list(Some(&prefix))
        } else {
            let find = self.fs.find(self.path_of(&prefix)).after(&below);
            list_earlier_directories(self, &prefix, &below).chain(list_found(self, prefix, find)).boxed()
        };
        let offset = offset.clone();
        listed.try_filter(move |meta| ready(meta.location > offset)).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.cloned().unwrap_or_default();
        let mut entries = end_if_missing(self.fs.list(self.path_of(&prefix)).stream(), &prefix);
        let mut directories = Vec::new();
        let mut files = Vec::new();
        while let Some(entry) = entries.try_next().await? {
            if entry.name.starts_with(HIDDEN) {
                continue;
            }
            let location = Path::parse(format!("{prefix}/{}", entry.name))?;
            if entry.is_directory() {
                directories.push(location);
            } else if entry.is_file() {
                files.push(Ok((location, entry)));
            }
        }
        let objects = describe_files(self, stream::iter(files).boxed()).try_collect().await?;
        Ok(list_result(directories, objects))
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        // The SDK would also copy a directory.
        open_object(self, from).await?;
        let (source, target) = (self.path_of(from), self.path_of(to));
        let existing = match options.mode {
            CopyMode::Create => Existing::Refuse,
            CopyMode::Overwrite => Existing::Replace(rights_of_replaced(self, to).await?),
        };
        let copied = match &existing {
            Existing::Refuse => self.fs.copy(&source, &target).parents().await,
            Existing::Replace(Some(kept)) => copy_over(&self.fs, &source, &target, kept.clone()).await,
            Existing::Replace(None) => self.fs.copy(&source, &target).parents().replace().await,
        };
        let copied = match copied {
            Err(error) if error.kind() == ErrorKind::CrossesVolumes => {
                stream_copy(&self.fs, &source, &target, existing).await
            }
            copied => copied,
        };
        copied.map_err(|error| convert_move_error(error, from, to))
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        // The SDK would also rename a directory.
        open_object(self, from).await?;
        let (source, target) = (self.path_of(from), self.path_of(to));
        let existing = match options.target_mode {
            RenameTargetMode::Create => Existing::Refuse,
            RenameTargetMode::Overwrite => Existing::Replace(rights_of_replaced(self, to).await?),
        };
        let rename = self.fs.rename(&source, &target).parents();
        let renamed = match &existing {
            Existing::Refuse => rename.await,
            Existing::Replace(kept) => {
                match rename.clone().replace().changes(kept.clone().unwrap_or_default()).await {
                    // Only its owner may change the mode of the source. Another user's file is moved as it is.
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => rename.replace().await,
                    renamed => renamed,
                }
            }
        };
        let renamed = match renamed {
            Err(error) if error.kind() == ErrorKind::CrossesVolumes => {
                stream_move(&self.fs, &source, &target, existing).await
            }
            renamed => renamed.map(drop),
        };
        renamed.map_err(|error| convert_move_error(error, from, to))
    }
}

fn changes_for(attributes: &Attributes) -> Result<Changes> {
    if attributes.is_empty() {
        return Ok(Changes::new());
    }
    Ok(Changes::new().extended(EXTENDED, attributes::encode(attributes)?))
}

/// The mode, owner and group that new content gets at this location; `None` if no file is there.
async fn rights_of_replaced(store: &GfsStore, location: &Path) -> Result<Option<Changes>> {
    let old = match store.fs.attributes(store.path_of(location)).await {
        Ok(old) if old.is_file() => old,
        // Nothing is there, or a link that leads nowhere for this user.
        Err(error)
            if is_missing(&error)
                || matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) =>
        {
            return Ok(None);
        }
        Err(error) => return Err(convert_error(error, location)),
        Ok(_) => return Ok(None),
    };
    let kept = old.owner.into_iter().fold(Changes::new().mode(old.mode & !SET_ID), Changes::owner);
    Ok(Some(old.group.into_iter().fold(kept, Changes::group)))
}

/// Copies under a hidden name, so that the copy gets its name and its rights in one step.
async fn copy_over(fs: &fs::Gfs, source: &str, target: &str, rights: Changes) -> fs::Result<()> {
    let (directory, _) = target.rsplit_once('/').unwrap_or_default();
    let hidden = format!("{directory}/{HIDDEN}put-{:016x}", RandomState::new().hash_one(target));
    let copied = async {
        fs.copy(source, &hidden).await?;
        fs.rename(&hidden, target).replace().changes(rights).await.map(drop)
    };
    let copied = copied.await;
    if copied.is_err() {
        // The first error says more than one of this removal.
        drop(fs.remove(&hidden).forever().await);
    }
    copied
}

/// The files that a search below `prefix` finds, as objects.
fn list_found(store: &GfsStore, prefix: Path, find: Find) -> BoxStream<'static, Result<ObjectMeta>> {
    let found = end_if_missing(find.kind(Kind::File).stream(), &prefix);
    // The path "/" is the prefix itself.
    let is_hidden = |path: &str| path == "/" || path.split('/').any(|name| name.starts_with(HIDDEN));
    let files = found.try_filter(move |found| ready(!is_hidden(&found.path))).and_then(move |found| {
        let location = Path::parse(format!("{prefix}{}", found.path));
        ready(location.map(|location| (location, found.attributes)).map_err(Error::from))
    });
    describe_files(store, files.boxed())
}

/// The objects that sort after `offset`, a path below `prefix`, although a search visits them before it: the
/// directory `a` comes before `a-b`, but the object `a/x` after it.
fn list_earlier_directories(
    store: &GfsStore,
    prefix: &Path,
    offset: &str,
) -> BoxStream<'static, Result<ObjectMeta>> {
    let ends = offset.char_indices().filter(|(_, letter)| *letter < '/');
    let names = ends.map(|(end, _)| &offset[..end]);
    let names =
        names.filter(|name| !name.ends_with('/') && !name.split('/').any(|name| name.starts_with(HIDDEN)));
    let candidates: Vec<Path> =
        names.filter_map(|name| Path::parse(format!("{prefix}{name}")).ok()).collect();
    let store = store.clone();
    let lists = stream::iter(candidates).map(move |directory| {
        let store = store.clone();
        async move {
            match store.fs.attributes(At::from(store.path_of(&directory)).itself()).await {
                Ok(found) if found.is_directory() => Ok(store.list(Some(&directory))),
                Err(error) if !is_missing(&error) => Err(convert_error(error, &directory)),
                Ok(_) | Err(_) => Ok(stream::empty().boxed()),
            }
        }
    });
    // As `list` does, leave out directories that the user may not read.
    let is_closed = |meta: &Result<ObjectMeta>| matches!(meta, Err(Error::PermissionDenied { .. }));
    lists.buffered(CALLS_AT_A_TIME).try_flatten().filter(move |meta| ready(!is_closed(meta))).boxed()
}

/// Reads an object, and begins again if the file is deleted or replaced after it was opened.
async fn read_object<T, F>(store: &GfsStore, location: &Path, read: impl Fn(File) -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    for _ in 0..ROUNDS_MAX {
        match read(open_object(store, location).await?).await {
            Err(Error::NotFound { .. }) => {}
            read => return read,
        }
    }
    Err(generic(format!("other clients keep replacing {location}: try again")))
}

fn convert_move_error(error: fs::Error, from: &Path, to: &Path) -> Error {
    let location = if error.kind() == ErrorKind::NotFound { from } else { to };
    convert_error(error, location)
}

async fn open_object(store: &GfsStore, location: &Path) -> Result<File> {
    store.fs.open(store.path_of(location)).await.map_err(|error| convert_lookup_error(error, location))
}

async fn get_from_file(
    store: &GfsStore,
    file: &File,
    location: &Path,
    options: &GetOptions,
) -> Result<GetResult> {
    let meta = meta_of_open_file(file, location).await?;
    options.check_preconditions(&meta)?;
    let range = match &options.range {
        Some(range) => range.as_range(meta.size).map_err(generic)?,
        None => 0..meta.size,
    };
    let wanted = if options.head { 0..0 } else { range.clone() };
    let (content, attributes) =
        futures::try_join!(read_range(file, location, wanted), read_attributes(store, file, location))?;
    Ok(get_result(GetResultPayload::Stream(content), meta, range, attributes))
}

async fn read_attributes(store: &GfsStore, file: &File, location: &Path) -> Result<Attributes> {
    let extended = store.fs.extended(file.id()).await.map_err(|error| convert_read_error(error, location))?;
    let Some(stored) = extended.get(EXTENDED) else { return Ok(Attributes::new()) };
    attributes::decode(stored).map_err(|error| {
        generic(format!(
            "{location}: its extended attribute {EXTENDED} is damaged ({error}): remove that attribute"
        ))
    })
}

/// The bytes of a range that is within the file.
async fn read_range(
    file: &File,
    location: &Path,
    range: Range<u64>,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    let length = range.end - range.start;
    let location = location.clone();
    if length == 0 {
        return Ok(stream::empty().boxed());
    }
    if length > ONE_READ_BYTES_MAX {
        // A stream can't begin again, so keep the file readable until its end.
        let file = match file.hold().await {
            Ok(held) => held,
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(convert_error(error, &location)),
            // Masters that take no changes, for example because they are full, still serve readers.
            Err(_) => file.clone(),
        };
        // The object was found, so no later error may say that it is missing.
        let convert = move |error: fs::Error| {
            let has_gone = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Changed);
            if has_gone { generic(error) } else { convert_error(error, &location) }
        };
        return Ok(file.reader_within(range).stream().map_err(convert).boxed());
    }
    let bytes =
        file.read_at(range.start, length).await.map_err(|error| convert_read_error(error, &location))?;
    Ok(stream::iter([Ok(bytes)]).boxed())
}

/// The length, if no client can be writing the file.
fn exact_length(file: &fs::Attributes) -> Option<u64> {
    file.length.filter(|_| file.settled)
}

fn meta_of(file: &fs::Attributes, location: Path, size: u64) -> ObjectMeta {
    ObjectMeta {
        location,
        last_modified: file.modified.into(),
        size,
        e_tag: Some(e_tag_of(file)),
        version: None,
    }
}

async fn meta_of_open_file(file: &File, location: &Path) -> Result<ObjectMeta> {
    let seen = file
        .seen()
        .ok_or_else(|| generic(format!("internal error: {location} was opened without its attributes")))?;
    let size = match exact_length(seen) {
        Some(length) => length,
        None => file.len().await.map_err(|error| convert_read_error(error, location))?,
    };
    Ok(meta_of(seen, location.clone(), size))
}

/// Asks for the lengths that the masters don't know exactly, and leaves out files that are deleted meanwhile.
fn describe_files(
    store: &GfsStore,
    files: BoxStream<'static, Result<(Path, fs::Attributes)>>,
) -> BoxStream<'static, Result<ObjectMeta>> {
    let store = store.clone();
    let described = files.map_ok(move |(location, listed)| {
        let store = store.clone();
        async move {
            if let Some(size) = exact_length(&listed) {
                return Ok(Some(meta_of(&listed, location, size)));
            }
            let location = &location;
            let asked =
                read_object(&store, location, |file| async move { meta_of_open_file(&file, location).await });
            match asked.await {
                Err(Error::NotFound { .. }) => Ok(None),
                asked => asked.map(Some),
            }
        }
    });
    described.try_buffered(CALLS_AT_A_TIME).try_filter_map(|meta| ready(Ok(meta))).boxed()
}

/// A prefix without a directory has no objects, which is no error.
fn end_if_missing<T: Send + 'static>(
    entries: BoxStream<'static, fs::Result<T>>,
    prefix: &Path,
) -> BoxStream<'static, Result<T>> {
    let prefix = prefix.clone();
    let present = entries.take_while(|entry| ready(!entry.as_ref().is_err_and(is_missing)));
    present.map_err(move |error| convert_error(error, &prefix)).boxed()
}
