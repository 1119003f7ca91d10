//! Reads the old versions of a bucket that a request may see, in the order of S3.

use std::collections::VecDeque;

use gfs_client::fs::{FileVersion, OldVersions};
use s3s::S3Result;

use crate::error::to_s3_error;
use crate::mapping::stored_metadata::CONTENT;
use crate::storage::bucket_walk::ListQuery;
use crate::storage::confinement::Borrower;
use crate::storage::file_permissions::Right;
use crate::storage::object_store::ObjectStore;
use crate::storage::rights::Rights;

/// The first call asks for so many versions, and each further one for twice as many. So little is read in vain if
/// current objects fill the page.
const FIRST_BATCH: u32 = 64;

/// An item of a list of versions.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "most items are versions")]
pub(super) enum OldItem {
    Version(FileVersion),
    Prefix(String),
}

impl OldItem {
    pub(super) fn key(&self) -> &str {
        match self {
            Self::Version(version) => &version.key,
            Self::Prefix(prefix) => prefix,
        }
    }
}

/// Where a list goes on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Start {
    /// After all versions of this key, or after this common prefix.
    AfterKey(String),
    /// With the versions of this key whose order is lower.
    InKey(String, u64),
}

/// The old versions of a bucket that the modes of files and directories show to a request.
pub(super) fn visible_old_versions(store: &ObjectStore, bucket: &str) -> OldVersions {
    let list = store.fs.old_versions(bucket);
    // Guard public_versions: the request has the connection of the bucket's owner, who sees more.
    if store.borrower().is_some_and(Borrower::is_everybody) { list.only_public() } else { list }
}

pub(super) struct OldVersionReader<'a> {
    store: &'a ObjectStore,
    rights: &'a Rights,
    query: &'a ListQuery,
    /// `None` at the end of the list.
    start: Option<Start>,
    batch: u32,
    items: VecDeque<OldItem>,
}

impl<'a> OldVersionReader<'a> {
    pub(super) fn new(
        store: &'a ObjectStore,
        rights: &'a Rights,
        query: &'a ListQuery,
        start: Start,
    ) -> Self {
        Self { store, rights, query, start: Some(start), batch: FIRST_BATCH, items: VecDeque::new() }
    }

    /// The key of the next item. Reads ahead at most `wanted` items, and no further batch beyond the key `last`.
    pub(super) async fn next_key(&mut self, wanted: u32, last: Option<&str>) -> S3Result<Option<&str>> {
        while self.items.is_empty()
            && let Some(start) = self.start.take()
            && let Start::AfterKey(key) | Start::InKey(key, _) = &start
            && last.is_none_or(|last| key.as_str() <= last)
        {
            self.read_batch(start, wanted).await?;
        }
        Ok(self.items.front().map(OldItem::key).filter(|key| last.is_none_or(|last| *key <= last)))
    }
    pub(super) fn take(&mut self) -> Option<OldItem> {
        self.items.pop_front()
    }

    fn request(&self, start: Start) -> OldVersions {
        let ListQuery { bucket, prefix, delimiter, .. } = self.query;
        let list =
            visible_old_versions(self.store, bucket).prefix(prefix).delimiter(delimiter).extended(CONTENT);
        match start {
            Start::AfterKey(key) => list.after(key, None),
            Start::InKey(key, order) => list.after_order(key, order),
        }
    }

    async fn read_batch(&mut self, start: Start, wanted: u32) -> S3Result<()> {
        let page = self.request(start).page_size(self.batch.min(wanted)).page().await.map_err(to_s3_error)?;
        self.batch = self.batch.saturating_mul(2);
        let prefixes = page.common_prefixes.into_iter().map(OldItem::Prefix);
        let mut items: Vec<OldItem> =
            page.versions.into_iter().map(OldItem::Version).chain(prefixes).collect();
        items.sort_by(|one, other| one.key().cmp(other.key()));
        self.start = items.last().filter(|_| page.more).map(|last| match last {
            OldItem::Prefix(prefix) => Start::AfterKey(prefix.clone()),
            OldItem::Version(version) => match self.next_granted_key(&version.key) {
                Some(key) => Start::InKey(key, u64::MAX),
                None => Start::InKey(version.key.clone(), version.order),
            },
        });
        items.retain(|item| self.is_visible(item));
        self.items = items.into();
        Ok(())
    }

    fn path_of(&self, key: &str) -> String {
        format!("{}/{key}", self.query.bucket).trim_end_matches('/').to_owned()
    }

    fn is_visible(&self, item: &OldItem) -> bool {
        match item {
            OldItem::Version(version) => {
                self.rights.may_read(&self.path_of(&version.key))
                    && version.file.as_ref().is_none_or(|file| self.store.may(file, Right::Read))
            }
            OldItem::Prefix(prefix) => match prefix.rsplit_once('/').unwrap_or(("", prefix)) {
                (directory, "") => {
                    let path = self.path_of(directory);
                    self.rights.has_rights_above_or_below(&path) && !self.rights.hides_directory(&path)
                }
                (directory, beginning) => {
                    let path = self.path_of(directory);
                    self.rights.may_read(&path)
                        || self.rights.granted_names_in(&path).iter().any(|name| name.starts_with(beginning))
                }
            },
        }
    }

    /// If a key lies outside of the paths that the access key may read, the next key that may lie inside. A key for
    /// one directory does not wait for the versions in all others.
    fn next_granted_key(&self, key: &str) -> Option<String> {
        let mut directory = String::new();
        for component in key.split('/') {
            let path = self.path_of(&directory);
            let end = format!("{directory}{}", char::MAX);
            if self.rights.hides_directory(&path) {
                return Some(end).filter(|end| end.as_str() > key);
            }
            if self.rights.may_read(&path) {
                directory = format!("{directory}{component}/");
                continue;
            }
            let names = self.rights.granted_names_in(&path);
            if !names.iter().any(|name| name == component) {
                let keys = names
                    .iter()
                    .flat_map(|name| [format!("{directory}{name}"), format!("{directory}{name}/")]);
                return keys.chain([end]).filter(|next| next.as_str() > key).min();
            }
            directory = format!("{directory}{component}/");
        }
        None
    }
}
