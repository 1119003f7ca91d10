//! `ListObjectVersions`: merges the current objects of a bucket with its old versions and delete markers.
//!
//! It works in rounds. Each reads some current objects, and only then the old versions up to their last key. So a
//! version that is replaced meanwhile is found twice and shown once, but never missed.

use std::time::{Duration, SystemTime};

use gfs_client::fs::{Attributes, FileVersion, VersionId, Versioning};
use s3s::dto::{
    CommonPrefix, ListObjectVersionsInput, ListObjectVersionsOutput, ObjectVersion, ObjectVersionStorageClass,
};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{failed_with, to_s3_error};
use crate::mapping::stored_metadata::{ContentRecord, etag_of, truncate_to_seconds};
use crate::operations::list_objects::{PAGE_MAX, check_page_request, escape_name, fixed_owner};
use crate::operations::versions::old_versions::{OldItem, OldVersionReader, Start};
use crate::operations::versions::page_marker::PageMarker;
use crate::storage::bucket_walk::{BucketWalk, ListQuery, WalkItem};
use crate::transfer::checksums::S3Checksum;

/// Maximum number of current objects in a round. They are read in vain if one key's versions fill the page.
const ROUND_OBJECTS: u32 = 128;

struct Version {
    marker: PageMarker,
    /// `None` for a delete marker.
    file: Option<Attributes>,
    modified: SystemTime,
    is_latest: bool,
}

/// A version, or else a common prefix.
struct Item {
    key: String,
    version: Option<Version>,
}

/// A page, with one item more if the list goes on.
struct Page {
    items: Vec<Item>,
    count: u32,
    /// The key and the version with which the previous page has ended.
    previous: Option<(String, PageMarker)>,
}

impl Page {
    fn room(&self) -> u32 {
        (self.count + 1).saturating_sub(u32::try_from(self.items.len()).unwrap_or(u32::MAX))
    }

    /// The version of this key that was listed last.
    fn last_of(&self, key: &str) -> Option<PageMarker> {
        match self.items.last() {
            Some(last) => Some(last.version.as_ref().filter(|_| last.key == key)?.marker),
            None => self.previous.as_ref().filter(|(last, _)| last == key).map(|(_, marker)| *marker),
        }
    }

    fn add_prefix(&mut self, key: String) {
        if self.items.last().is_none_or(|last| last.key != key) {
            self.items.push(Item { key, version: None });
        }
    }
    fn add_current(&mut self, key: String, file: Attributes) {
        let current = Some(VersionId::File(file.id));
        let marker = PageMarker { id: file.version_id, order: Some(u64::MAX), current };
        let version = Version { marker, modified: time_of_version(&file), file: Some(file), is_latest: true };
        self.items.push(Item { key, version: Some(version) });
    }
    fn add_old(&mut self, old: FileVersion) {
        let last = self.last_of(&old.key);
        let current = last.and_then(|last| last.current);
        if old.file.as_ref().is_some_and(|file| current == Some(VersionId::File(file.id))) {
            return;
        }
        let is_latest = old.is_latest() && last.is_none();
        let marker = PageMarker { id: old.id, order: Some(old.order), current };
        let modified = old.file.as_ref().map_or(old.modified, time_of_version);
        let version = Version { marker, file: old.file, modified, is_latest };
        self.items.push(Item { key: old.key, version: Some(version) });
    }
}

impl Gateway {
    pub(crate) async fn list_object_versions(
        &self,
        context: &RequestContext,
        input: ListObjectVersionsInput,
    ) -> S3Result<ListObjectVersionsOutput> {
        let query = ListQuery {
            bucket: self.store.root.bucket_path(&input.bucket),
            prefix: input.prefix.clone().unwrap_or_default(),
            delimiter: input.delimiter.clone().unwrap_or_default(),
            after: input.key_marker.clone().unwrap_or_default(),
            count: check_page_request(input.max_keys, input.encoding_type.as_ref())?,
        };
        let marker = input.version_id_marker.as_deref().filter(|text| !text.is_empty());
        let marker = marker.map(PageMarker::parse).transpose()?;
        if marker.is_some() && query.after.is_empty() {
            return Err(s3_error!(InvalidArgument, "A version-id marker needs a key marker"));
        }
        let has_versions = self.versions_of_bucket(&query.bucket).await?.versioning != Versioning::Off;
        let previous = marker.map(|marker| (query.after.clone(), marker));
        let mut page = Page { items: Vec::new(), count: query.count, previous };
        if query.count > 0 {
            Box::pin(self.fill_page(&mut page, context, &query, has_versions)).await?;
        }

        let is_truncated = page.room() == 0;
        page.items.truncate(query.count as usize);
        let escape = |text: &str| escape_name(text, input.encoding_type.is_some());
        let last = page.items.last().filter(|_| is_truncated);
        let next_marker = last.and_then(|last| last.version.as_ref()).map(|version| version.marker);
        let mut output = ListObjectVersionsOutput {
            name: Some(input.bucket),
            prefix: Some(escape(&query.prefix)),
            key_marker: Some(escape(&query.after)),
            version_id_marker: Some(marker.map(|marker| marker.to_string()).unwrap_or_default()),
            max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
            is_truncated: Some(is_truncated),
            next_key_marker: last.map(|last| escape(&last.key)),
            // Some clients send the marker back without a check that there is one.
            next_version_id_marker: last.map(|_| match next_marker.filter(|_| has_versions) {
                Some(marker) => marker.to_string(),
                None => VersionId::Null.to_string(),
            }),
            delimiter: Some(escape(&query.delimiter)).filter(|delimiter| !delimiter.is_empty()),
            encoding_type: input.encoding_type.clone(),
            ..ListObjectVersionsOutput::default()
        };
        for Item { key, version } in page.items {
            let key = escape(&key);
            match version {
                None => {
                    output.common_prefixes.get_or_insert_default().push(CommonPrefix { prefix: Some(key) })
                }
                Some(version) => {
                    output
                        .versions
                        .get_or_insert_default()
                        .extend(self.describe_version(key, version).await?);
                }
            }
        }
        Ok(output)
    }

    async fn fill_page(
        &self,
        page: &mut Page,
        context: &RequestContext,
        query: &ListQuery,
        has_versions: bool,
    ) -> S3Result<()> {
        let round = if has_versions { ROUND_OBJECTS.min(page.room()) } else { page.room() };
        let walked = ListQuery { count: round - 1, ..query.clone() };
        let mut walk =
            BucketWalk::new(&self.store, context.rights.clone(), walked).await.map_err(to_s3_error)?;
        let mut start = if has_versions { self.first_start(page, query).await? } else { None };
        loop {
            let wanted = round.min(page.room()) as usize;
            let mut objects = Vec::new();
            while objects.len() < wanted
                && let Some(item) = walk.next().await.map_err(to_s3_error)?
            {
                objects.push(match item {
                    WalkItem::Object { key, file } => (key, Some(file)),
                    WalkItem::Prefix(prefix) => (prefix, None),
                });
            }
            let last = objects.last().filter(|_| objects.len() == wanted).map(|(key, _)| key.clone());
            let mut old =
                start.map(|start| OldVersionReader::new(&self.store, &context.rights, query, start));
            if let Some(old) = old.as_mut().filter(|_| page.items.is_empty()) {
                // In this order: a version that becomes current later is among those that were read.
                old.next_key(page.room(), last.as_deref()).await?;
                self.add_promoted_version(page, context, query).await?;
            }
            let mut objects = objects.into_iter().peekable();
            while page.room() > 0 {
                let old_key = match &mut old {
                    Some(old) => old.next_key(page.room(), last.as_deref()).await?,
                    None => None,
                };
                match objects.next_if(|(key, _)| old_key.is_none_or(|old_key| key.as_str() <= old_key)) {
                    Some((key, Some(file))) => page.add_current(key, file),
                    Some((key, None)) => page.add_prefix(key),
                    None if old_key.is_none() => break,
                    None => match old.as_mut().and_then(OldVersionReader::take) {
                        Some(OldItem::Version(version)) => page.add_old(version),
                        Some(OldItem::Prefix(prefix)) => page.add_prefix(prefix),
                        None => break,
                    },
                }
            }
            let Some(last) = last.filter(|_| page.room() > 0) else { return Ok(()) };
            start = has_versions.then_some(Start::AfterKey(last));
        }
    }

    /// Where the old versions of a page begin.
    async fn first_start(&self, page: &mut Page, query: &ListQuery) -> S3Result<Option<Start>> {
        let after = query.after.clone();
        let rest = after.strip_prefix(&query.prefix);
        // A marker in a common prefix, or outside of the prefix, names no version of this list.
        let is_listed =
            rest.is_some_and(|rest| query.delimiter.is_empty() || !rest.contains(&query.delimiter));
        page.previous = page.previous.take().filter(|_| is_listed);
        let Some((_, marker)) = &page.previous else { return Ok(Some(Start::AfterKey(after))) };
        let order = match marker.order {
            Some(order) => Some(order),
            None => {
                self.find_version(&query.address_after(), Some(marker.id)).await?.map(|found| found.order)
            }
        };
        Ok(Some(Start::InKey(after, order.unwrap_or(u64::MAX))))
    }

    /// If the client has removed the listed versions of a key, one that is not listed yet has become current.
    async fn add_promoted_version(
        &self,
        page: &mut Page,
        context: &RequestContext,
        query: &ListQuery,
    ) -> S3Result<()> {
        let address = query.address_after();
        let Some((_, marker)) = page.previous else { return Ok(()) };
        if !context.rights.may_read(&address.path()) {
            return Ok(());
        }
        let current = self.find_version(&address, None).await?.and_then(|latest| latest.file);
        let is_unlisted = |file: &Attributes| {
            marker.current != Some(VersionId::File(file.id)) && self.store.check_readable(file).is_ok()
        };
        if let Some(file) = current.filter(is_unlisted)
            && self.find_version(&address, Some(marker.id)).await?.is_none()
        {
            page.add_current(address.key, file);
        }
        Ok(())
    }

    /// `None` if the version was removed meanwhile. A delete marker is a version without a size: s3s would list all
    /// markers apart from the versions, so `s3s_fixes::responses` gives them their element.
    async fn describe_version(&self, key: String, version: Version) -> S3Result<Option<ObjectVersion>> {
        let marker = ObjectVersion {
            key: Some(key),
            version_id: Some(version.marker.id.to_string()),
            is_latest: Some(version.is_latest),
            last_modified: Some(truncate_to_seconds(version.modified).into()),
            owner: Some(fixed_owner()),
            ..ObjectVersion::default()
        };
        let Some(file) = version.file else { return Ok(Some(marker)) };
        let length = match if file.is_directory() { Some(0) } else { file.length } {
            Some(length) => length,
            None => match async { self.store.fs.file_from_attributes(&file)?.len().await }.await {
                Err(error) if failed_with!(error, NotFound | Denied) => return Ok(None),
                length => length.map_err(to_s3_error)?,
            },
        };
        let sum = ContentRecord::stored_with(&file).and_then(|content| content.sum);
        Ok(Some(ObjectVersion {
            checksum_algorithm: sum.as_ref().map(|sum| vec![sum.algorithm.name().to_owned().into()]),
            checksum_type: sum.as_ref().map(S3Checksum::checksum_type),
            e_tag: Some(etag_of(&file)),
            size: Some(i64::try_from(length).unwrap_or(i64::MAX)),
            storage_class: Some(ObjectVersionStorageClass::from_static(ObjectVersionStorageClass::STANDARD)),
            ..marker
        }))
    }
}

/// Clients find the state at some time by these dates. So a file that was restored, moved, or stored with an older time
/// shows when it got its key. An upload gets its key a moment after its last byte, and keeps the date that it has elsewhere.
fn time_of_version(file: &Attributes) -> SystemTime {
    let is_late =
        file.current_since.duration_since(file.modified).is_ok_and(|later| later > Duration::from_secs(1));
    if is_late { file.current_since } else { file.modified }
}
