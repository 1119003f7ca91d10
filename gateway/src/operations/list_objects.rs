//! `ListObjects` in both versions.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use gfs_client::fs::Attributes;
use s3s::dto::{
    CommonPrefix, EncodingType, ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output,
    Object, ObjectStorageClass, Owner,
};
use s3s::{S3Response, S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::to_s3_error;
use crate::mapping::stored_metadata::{ContentRecord, etag_of, truncate_to_seconds};
use crate::s3s_fixes::responses::to_xml_safe;
use crate::storage::bucket_walk::{BucketWalk, ListQuery, WalkItem};

/// Maximum number of items on a page, as in S3.
pub(super) const PAGE_MAX: i32 = 1000;

/// The parameters that both calls have.
struct PageRequest<'a> {
    bucket: &'a str,
    prefix: Option<&'a str>,
    delimiter: Option<&'a str>,
    after: Option<&'a str>,
    max_keys: Option<i32>,
    encoding: Option<&'a EncodingType>,
}

/// A macro, because the two inputs have the same fields, but different types.
macro_rules! page_request {
    ($input:ident, $after:expr) => {
        PageRequest {
            bucket: &$input.bucket,
            prefix: $input.prefix.as_deref(),
            delimiter: $input.delimiter.as_deref(),
            after: $after,
            max_keys: $input.max_keys,
            encoding: $input.encoding_type.as_ref(),
        }
    };
}

struct ListPage {
    items: Vec<ListedItem>,
    is_truncated: bool,
    /// The encoding that the client has requested for names, if any.
    encoding: Option<EncodingType>,
}

/// An item of a list. Objects have their length.
#[expect(clippy::large_enum_variant, reason = "most items are objects")]
enum ListedItem {
    Object { key: String, file: Attributes, length: u64 },
    Prefix(String),
}

/// The owner that is reported for all buckets and objects, because S3 clients expect one.
pub(crate) fn fixed_owner() -> Owner {
    Owner { display_name: Some("gfs".to_owned()), id: Some("gfs".to_owned()) }
}

impl ListPage {
    /// The marker after which the next page begins; `None` if this page is the last one.
    fn next_marker(&self) -> Option<String> {
        self.items.last().filter(|_| self.is_truncated).map(|item| match item {
            ListedItem::Object { key, .. } => key.clone(),
            ListedItem::Prefix(prefix) => prefix.clone(),
        })
    }
    fn escape(&self, text: impl AsRef<str>) -> String {
        escape_name(text.as_ref(), self.encoding.is_some())
    }
    /// The delimiter as the answer repeats it. An empty one is left out.
    fn escaped_delimiter(&self, delimiter: Option<String>) -> Option<String> {
        delimiter.filter(|delimiter| !delimiter.is_empty()).map(|delimiter| self.escape(delimiter))
    }
    fn common_prefixes(&self) -> Option<Vec<CommonPrefix>> {
        let prefixes = self.items.iter().filter_map(|item| match item {
            ListedItem::Prefix(prefix) => Some(CommonPrefix { prefix: Some(self.escape(prefix)) }),
            ListedItem::Object { .. } => None,
        });
        Some(prefixes.collect::<Vec<_>>()).filter(|prefixes| !prefixes.is_empty())
    }
    fn keys(&self) -> Vec<String> {
        let keys = self.items.iter().filter_map(|item| match item {
            ListedItem::Object { key, .. } => Some(key.clone()),
            ListedItem::Prefix(_) => None,
        });
        keys.collect()
    }
    fn objects(&self, owner: Option<Owner>) -> Option<Vec<Object>> {
        let objects = self.items.iter().filter_map(|item| match item {
            ListedItem::Object { key, file, length } => {
                let sum = ContentRecord::stored_with(file).and_then(|content| content.sum);
                Some(Object {
                    checksum_algorithm: sum.as_ref().map(|sum| vec![sum.algorithm.name().to_owned().into()]),
                    checksum_type: sum.as_ref().map(crate::transfer::checksums::S3Checksum::checksum_type),
                    e_tag: Some(etag_of(file)),
                    key: Some(self.escape(key)),
                    last_modified: Some(truncate_to_seconds(file.modified).into()),
                    owner: owner.clone(),
                    size: i64::try_from(*length).ok(),
                    storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
                    ..Object::default()
                })
            }
            ListedItem::Prefix(_) => None,
        });
        Some(objects.collect::<Vec<_>>()).filter(|objects| !objects.is_empty())
    }
}

/// A name as an answer shows it: URL-encoded, if the client has requested this.
pub(crate) fn escape_name(text: &str, is_encoded: bool) -> String {
    if !is_encoded {
        return to_xml_safe(text);
    }
    // Slashes are not encoded, as in AWS.
    text.split('/').map(urlencoding::encode).collect::<Vec<_>>().join("/")
}

/// Returns the number of items that a page may have.
pub(super) fn check_page_request(max_keys: Option<i32>, encoding: Option<&EncodingType>) -> S3Result<u32> {
    if encoding.is_some_and(|encoding| encoding.as_str() != EncodingType::URL) {
        return Err(s3_error!(InvalidArgument, "Invalid Encoding Method specified in Request"));
    }
    u32::try_from(max_keys.unwrap_or(PAGE_MAX).min(PAGE_MAX))
        .map_err(|_| s3_error!(InvalidArgument, "max-keys is negative"))
}

impl Gateway {
    async fn list_page(&self, request: PageRequest<'_>, context: &RequestContext) -> S3Result<ListPage> {
        let PageRequest { bucket, prefix, delimiter, after, max_keys, encoding } = request;
        let count = check_page_request(max_keys, encoding)?;
        let text = |text: Option<&str>| text.unwrap_or_default().to_owned();
        let query = ListQuery {
            bucket: self.store.root.bucket_path(bucket),
            prefix: text(prefix),
            delimiter: text(delimiter),
            after: text(after),
            count,
        };
        self.store.check_bucket(&query.bucket).await?;
        let mut page = ListPage { items: Vec::new(), is_truncated: false, encoding: encoding.cloned() };
        if count == 0 {
            return Ok(page);
        }
        let mut walk =
            BucketWalk::new(&self.store, context.rights.clone(), query).await.map_err(to_s3_error)?;
        while let Some(item) = walk.next().await.map_err(to_s3_error)? {
            if page.items.len() == count as usize {
                page.is_truncated = true;
                break;
            }
            page.items.extend(self.to_listed_item_with_length(bucket, item).await?);
        }
        Ok(page)
    }

    /// `None` if the object was deleted meanwhile.
    async fn to_listed_item_with_length(&self, bucket: &str, item: WalkItem) -> S3Result<Option<ListedItem>> {
        let (key, file) = match item {
            WalkItem::Prefix(prefix) => return Ok(Some(ListedItem::Prefix(prefix))),
            WalkItem::Object { key, file } => (key, file),
        };
        if let Some(length) = if file.is_directory() { Some(0) } else { file.length } {
            return Ok(Some(ListedItem::Object { key, file, length }));
        }
        // Ask by the key, not by the file: another file may have replaced it.
        let object = self.open_if_visible(&self.store.root.address_of(bucket, &key)).await?;
        Ok(object.map(|object| ListedItem::Object { key, file: object.attributes, length: object.length }))
    }

    pub(crate) async fn list_objects(
        &self,
        context: &RequestContext,
        input: ListObjectsInput,
    ) -> S3Result<ListObjectsOutput> {
        let page = self.list_page(page_request!(input, input.marker.as_deref()), context).await?;
        Ok(ListObjectsOutput {
            name: Some(input.bucket),
            prefix: Some(page.escape(input.prefix.unwrap_or_default())),
            marker: Some(page.escape(input.marker.unwrap_or_default())),
            max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
            is_truncated: Some(page.is_truncated),
            contents: page.objects(Some(fixed_owner())),
            common_prefixes: page.common_prefixes(),
            delimiter: page.escaped_delimiter(input.delimiter),
            next_marker: page.next_marker().map(|last| page.escape(last)),
            encoding_type: page.encoding,
            request_charged: None,
        })
    }

    pub(crate) async fn list_objects_v2(
        &self,
        context: &RequestContext,
        input: ListObjectsV2Input,
        wants_metadata: bool,
    ) -> S3Result<S3Response<ListObjectsV2Output>> {
        let token = input.continuation_token.as_deref().map(parse_continuation_token).transpose()?;
        let after = token.as_deref().or(input.start_after.as_deref());
        let page = self.list_page(page_request!(input, after), context).await?;
        let keys = wants_metadata.then(|| page.keys());
        let mut answer = S3Response::new(ListObjectsV2Output {
            name: Some(input.bucket),
            prefix: Some(page.escape(input.prefix.unwrap_or_default())),
            max_keys: Some(input.max_keys.unwrap_or(PAGE_MAX)),
            key_count: i32::try_from(page.items.len()).ok(),
            continuation_token: input.continuation_token,
            is_truncated: Some(page.is_truncated),
            next_continuation_token: page.next_marker().map(|last| BASE64.encode(last)),
            contents: page.objects(input.fetch_owner.and_then(|is| is.then(fixed_owner))),
            common_prefixes: page.common_prefixes(),
            delimiter: page.escaped_delimiter(input.delimiter),
            start_after: input.start_after.map(|after| page.escape(after)),
            encoding_type: page.encoding,
            request_charged: None,
        });
        if let Some(keys) = keys {
            let elements = Box::pin(self.list_metadata(context, keys)).await?;
            answer.extensions.insert(elements);
        }
        Ok(answer)
    }
}

pub(crate) fn parse_continuation_token(token: &str) -> S3Result<String> {
    let text = BASE64.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| s3_error!(InvalidArgument, "The continuation token provided is incorrect"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_encoded_only_on_request() {
        assert_eq!(escape_name("a b/\u{1}+", true), "a%20b/%01%2B");
        assert_eq!(escape_name("a b/\u{e9}+", false), "a b/\u{e9}+");
    }
}
