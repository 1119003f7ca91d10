//! Visits the objects of a bucket in the order of their keys.
//!
//! Directories are sorted by name, but S3 sorts whole keys: `a-b` and `a.txt` come before `a/x`. So a
//! directory `name` is held back until all entries that sort before `name/` have been visited. Only few
//! directories are held back at a time, because the name of each begins with the name of the previous one.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, Error, Result};
use gfs_proto::path::{NAME_BYTES_MAX, Name};

use crate::error::failed_with;
use crate::mapping::object_paths::{ObjectAddress, is_hidden_name};
use crate::mapping::stored_metadata::{CONTENT, DIRECTORY, DirectoryKind};
use crate::mapping::{empty_directories, symlinks};
use crate::storage::file_permissions::Right;
use crate::storage::object_store::ObjectStore;
use crate::storage::rights::Rights;

/// Sorts after all other characters.
const LAST: char = char::MAX;
/// A listing starts at this name instead of `.` or `..`, which masters refuse as names. It sorts directly
/// before all names that begin with a dot.
const BEFORE_DOTS: &str = "-\u{10ffff}";
const LOOKUPS: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "most items are objects")]
pub(crate) enum WalkItem {
    Object {
        key: String,
        /// The file, or the directory if the key ends with a slash.
        file: Attributes,
    },
    /// A common prefix of several keys, up to the delimiter.
    Prefix(String),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ListQuery {
    /// The path of the bucket.
    pub(crate) bucket: String,
    pub(crate) prefix: String,
    /// Keys that contain this text after the prefix are combined into a common prefix. If it is empty, no
    /// keys are combined.
    pub(crate) delimiter: String,
    /// Only keys that sort after this one are visited.
    pub(crate) after: String,
    /// Number of items that the caller wants.
    pub(crate) count: u32,
}

impl ListQuery {
    /// The object after which the list begins.
    pub(crate) fn address_after(&self) -> ObjectAddress {
        ObjectAddress { bucket: self.bucket.clone(), key: self.after.clone() }
    }
}

pub(crate) struct BucketWalk {
    /// Its user must be able to read the objects, too.
    store: Arc<ObjectStore>,
    /// The rights of the access key. The walk finds only objects that this key may read.
    rights: Arc<Rights>,
    query: ListQuery,
    /// The open directories, from the top down to the current one.
    levels: Vec<OpenDirectory>,
    /// An item to return before the entries of the current directory.
    found: Option<WalkItem>,
}

impl BucketWalk {
    pub(crate) async fn new(store: &ObjectStore, rights: Arc<Rights>, query: ListQuery) -> Result<Self> {
        let mut walk =
            Self { store: Arc::new(store.share()), rights, query, levels: Vec::new(), found: None };
        walk.open_prefix_directory().await?;
        Ok(walk)
    }

    /// Opens the directory that contains all keys with the prefix.
    async fn open_prefix_directory(&mut self) -> Result<()> {
        self.levels.clear();
        let prefix = self.query.prefix.clone();
        let (directory, beginning) = prefix.split_at(prefix.rfind('/').map_or(0, |slash| slash + 1));
        if directory.is_empty() && !self.store.may_list_bucket() {
            return Ok(());
        }
        if !directory.is_empty() {
            // Guard prefix_spelling: `a//` must not show the keys of `a/` under other names, nor a prefix hidden files.
            if !(ObjectAddress { bucket: self.query.bucket.clone(), key: directory.to_owned() }).can_exist() {
                return Ok(());
            }
            let (store, path) = (&self.store, self.path_of_key(directory));
            match async { store.fs.attributes_with_extended(store.at(&path).await?, &[DIRECTORY]).await }
                .await
            {
                Ok(file) if !file.is_directory() => return Ok(()),
                Ok(file) if store.borrower().is_some() && !store.may(&file, Right::List) => return Ok(()),
                Err(error) if store.borrower().is_some() && failed_with!(error, Denied) => return Ok(()),
                Ok(file) if beginning.is_empty() => self.queue_if_directory_object(directory, file),
                Ok(_) => {}
                Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath) => {
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        self.open_directory(directory.to_owned(), beginning).await
    }

    fn path_of_key(&self, key: &str) -> String {
        let path = format!("{}/{key}", self.query.bucket);
        path.strip_suffix('/').map(str::to_owned).unwrap_or(path)
    }

    /// If a directory is an object itself, makes it the next item.
    fn queue_if_directory_object(&mut self, key: &str, file: Attributes) {
        let is_object = DirectoryKind::stored_with(&file) == Some(DirectoryKind::Object);
        if is_object && *key > *self.query.after && self.rights.may_read(&self.path_of_key(key)) {
            self.found = Some(WalkItem::Object { key: key.to_owned(), file });
        }
    }

    /// Opens the directory whose keys begin with `key`, at the first wanted name. Only names that start with
    /// `beginning` are visited.
    async fn open_directory(&mut self, key: String, beginning: &str) -> Result<()> {
        let after = match self.query.after.strip_prefix(&key) {
            Some(after) => after.to_owned(),
            // All keys in this directory sort before the wanted ones.
            None if self.query.after > key => return Ok(()),
            None => String::new(),
        };
        let path = self.path_of_key(&key);
        let (entries, postponed) = if self.rights.may_read(&path) {
            let component = after.split('/').next().unwrap_or_default();
            let (prefix, earliest) = match beginning {
                "." | ".." => ("", BEFORE_DOTS),
                _ if !beginning.is_empty() && Name::parse(beginning).is_err() => return Ok(()),
                _ => (beginning, ""),
            };
            let postponed = directories_with_keys_after(
                self.look_up_names(&path, earlier_directory_names(component, beginning)),
                &after,
            )
            .await?;
            let at = match self.store.at(&path).await {
                Err(error) if failed_with!(error, NotFound | NotADirectory | Denied) => return Ok(()),
                at => at?,
            };
            let list = self.store.fs.list(at).after(valid_start_name(component).max(earliest)).prefix(prefix);
            let list =
                list.extended(CONTENT).extended(DIRECTORY).page_size(self.query.count.saturating_add(1));
            let wanted = beginning.to_owned();
            let is_wanted = move |entry: &Attributes| std::future::ready(Ok(entry.name.starts_with(&wanted)));
            // Other clients may have removed or closed the directory since the walk has found it. Only the
            // directory that the client has asked for must be readable.
            let is_top = self.levels.is_empty();
            let has_gone = move |error: &Error| {
                failed_with!(error, NotFound | NotADirectory) || (!is_top && failed_with!(error, Denied))
            };
            let entries = list
                .stream()
                .take_while(move |entry| std::future::ready(!entry.as_ref().is_err_and(has_gone)));
            let entries = entries.try_take_while(is_wanted);
            (self.visible_entries(&path, entries.boxed()), postponed)
        } else {
            // The access key may read only some paths below this directory. Visit only the names that lead to them.
            let mut names = self.rights.granted_names_in(&path);
            names.retain(|name| name.starts_with(beginning));
            (self.look_up_names(&path, names), BTreeMap::new())
        };
        self.levels.push(OpenDirectory { key, entries, is_at_end: false, next: None, postponed });
        Ok(())
    }

    fn look_up_names(&self, directory: &str, names: Vec<String>) -> BoxStream<'static, Result<Attributes>> {
        let store = self.store.clone();
        let above = directory.to_owned();
        let look = move |name: String| {
            let (store, path) = (store.clone(), format!("{above}/{name}"));
            async move {
                let found = async {
                    store
                        .fs
                        .attributes_with_extended(store.at(&path).await?.itself(), &[CONTENT, DIRECTORY])
                        .await
                };
                match found.await {
                    Ok(entry) => Some(Ok(entry)),
                    Err(error) if failed_with!(error, NotFound | NotADirectory | Denied) => None,
                    Err(error) => Some(Err(error)),
                }
            }
        };
        let found = stream::iter(names).map(look).buffered(LOOKUPS).filter_map(std::future::ready);
        self.visible_entries(directory, found.boxed())
    }

    /// The entries of a directory as S3 clients see them: without hidden ones, and with the targets of links. With
    /// a delimiter, also without directories that contain no objects: they would show up as common prefixes.
    fn visible_entries(
        &self,
        directory: &str,
        entries: BoxStream<'static, Result<Attributes>>,
    ) -> BoxStream<'static, Result<Attributes>> {
        let store = self.store.clone();
        let (bucket, directory) = (Arc::<str>::from(&*self.query.bucket), Arc::<str>::from(directory));
        let combines = !self.query.delimiter.is_empty();
        let show = move |entry: Result<Attributes>| {
            let (store, bucket, directory) = (store.clone(), bucket.clone(), directory.clone());
            async move {
                let entry = match entry? {
                    entry if is_hidden_name(&entry.name) => return Ok(None),
                    entry if entry.is_symlink() => {
                        Box::pin(target_to_list(&store, &bucket, &directory, &entry)).await?
                    }
                    entry => Some(entry),
                };
                let is_readable = |entry: &Attributes| {
                    store.may(entry, if entry.is_directory() { Right::List } else { Right::Read })
                };
                match entry.filter(is_readable) {
                    Some(entry) if combines && entry.is_directory() => {
                        Ok(empty_directories::may_have_objects(&store.fs, &entry).await?.then_some(entry))
                    }
                    entry => Ok(entry),
                }
            }
        };
        entries.map(show).buffered(LOOKUPS).try_filter_map(|entry| std::future::ready(Ok(entry))).boxed()
    }

    /// The next object or common prefix.
    pub(crate) async fn next(&mut self) -> Result<Option<WalkItem>> {
        loop {
            if let Some(item) = self.found.take() {
                return Ok(Some(item));
            }
            let Some(level) = self.levels.last_mut() else { return Ok(None) };
            let Some(entry) = level.next().await? else {
                self.levels.pop();
                continue;
            };
            let key = format!("{}{}", level.key, entry.name);
            let path = self.path_of_key(&key);
            let is_directory = entry.is_directory();
            if !self.rights.has_rights_above_or_below(&path)
                || (is_directory && self.rights.hides_directory(&path))
            {
                continue;
            }
            let key = if is_directory { format!("{key}/") } else { key };
            if !is_directory && (key <= self.query.after || !self.rights.may_read(&path)) {
                continue;
            }
            if let Some(common) = self.common_prefix(&key) {
                if let Some(item) = self.emit_prefix_and_skip_keys(common).await? {
                    return Ok(Some(item));
                }
            } else if is_directory {
                self.queue_if_directory_object(&key, entry);
                self.open_directory(key, "").await?;
            } else if entry.is_file() {
                return Ok(Some(WalkItem::Object { key, file: entry }));
            }
        }
    }

    /// The common prefix of a key: its beginning up to the delimiter. `None` if there is no delimiter after the prefix.
    fn common_prefix(&self, key: &str) -> Option<String> {
        let prefix = self.query.prefix.len();
        let delimiter = &self.query.delimiter;
        let end = key.get(prefix..)?.find(delimiter.as_str()).filter(|_| !delimiter.is_empty())?;
        Some(key[..prefix + end + delimiter.len()].to_owned())
    }

    /// Returns a common prefix, and skips all keys that begin with it.
    async fn emit_prefix_and_skip_keys(&mut self, common: String) -> Result<Option<WalkItem>> {
        let is_wanted = common > self.query.after;
        // With a slash as delimiter there is nothing to skip: all keys with this prefix are in one directory,
        // which the walk has not opened.
        let last = format!("{common}{LAST}");
        if self.query.delimiter != "/" && last > self.query.after {
            self.query.after = last;
            self.open_prefix_directory().await?;
        }
        Ok(is_wanted.then_some(WalkItem::Prefix(common)))
    }
}

/// What a list shows in the place of a link.
async fn target_to_list(
    store: &ObjectStore,
    bucket: &str,
    directory: &str,
    link: &Attributes,
) -> Result<Option<Attributes>> {
    if store.is_confined() {
        return Ok(None);
    }
    let Some(target) = symlinks::visible_target(&store.fs, directory, link).await? else { return Ok(None) };
    Ok((!store.is_behind_deny(bucket, &target).await?).then_some(target))
}

struct OpenDirectory {
    /// The beginning of all keys in this directory: empty, or a path with a slash at its end.
    key: String,
    entries: BoxStream<'static, Result<Attributes>>,
    is_at_end: bool,
    /// The next entry, which was already fetched from `entries`.
    next: Option<Attributes>,
    /// Directories that were found already, but come later in the order of keys. The map's keys are their
    /// names with a slash at the end.
    postponed: BTreeMap<String, Attributes>,
}

impl OpenDirectory {
    /// The next entry in the order of keys.
    async fn next(&mut self) -> Result<Option<Attributes>> {
        loop {
            if self.next.is_none() && !self.is_at_end {
                self.next = self.entries.try_next().await?;
                self.is_at_end = self.next.is_none();
            }
            let is_due = |postponed: &str| self.next.as_ref().is_none_or(|next| *postponed < *next.name);
            if self.postponed.first_key_value().is_some_and(|(postponed, _)| is_due(postponed)) {
                return Ok(self.postponed.pop_first().map(|(_, directory)| directory));
            }
            match self.next.take() {
                Some(directory) if directory.is_directory() => {
                    self.postponed.insert(format!("{}/", directory.name), directory);
                }
                other => return Ok(other),
            }
        }
    }
}

/// A listing that starts after the name `component` can miss keys that sort after it: the directory `a` is listed
/// before `a-b`, but its key `a/x` sorts after `a-b`. Returns the names that such directories can have:
/// `component`, and each prefix of it that is followed by a character below `/`.
fn earlier_directory_names(component: &str, beginning: &str) -> Vec<String> {
    let ends = component.char_indices().filter(|(_, letter)| *letter < '/').map(|(end, _)| end);
    let names = ends.chain([component.len()]).map(|end| &component[..end]);
    names.filter(|name| name.starts_with(beginning) && Name::parse(name).is_ok()).map(str::to_owned).collect()
}

/// Selects the directories that may contain keys after `after`. The walk visits them later, in the order of keys.
async fn directories_with_keys_after(
    mut found: BoxStream<'static, Result<Attributes>>,
    after: &str,
) -> Result<BTreeMap<String, Attributes>> {
    let mut postponed = BTreeMap::new();
    while let Some(entry) = found.try_next().await? {
        let key = format!("{}/", entry.name);
        if entry.is_directory() && (*key > *after || after.starts_with(&key)) {
            postponed.insert(key, entry);
        }
    }
    Ok(postponed)
}

/// Where to start a listing that has to contain all names after `component`, which may be invalid as a name.
/// Returns a valid name, or an empty one for the beginning.
fn valid_start_name(component: &str) -> &str {
    let component = component.split('\0').next().unwrap_or_default();
    match &component[..component.floor_char_boundary(NAME_BYTES_MAX)] {
        "." | ".." => BEFORE_DOTS,
        name => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_not_in_the_order_of_directories() {
        assert_eq!(earlier_directory_names("a-b.c", ""), ["a", "a-b", "a-b.c"]);
        assert_eq!(earlier_directory_names("a-b.c", "a-"), ["a-b", "a-b.c"]);
        assert_eq!(earlier_directory_names("-..", ""), ["-", "-.", "-.."]);
        assert!(earlier_directory_names("", "").is_empty() && earlier_directory_names("..", "").is_empty());
    }

    #[test]
    fn listing_starts_at_a_valid_name_for_any_marker() {
        let long = "\u{e9}".repeat(200);
        for marker in ["", "a", "..", "a\0b", &long] {
            let start = valid_start_name(marker);
            assert!(start.is_empty() || Name::parse(start).is_ok(), "{marker:?}");
            assert!(start <= marker || marker.is_empty());
        }
    }
}
