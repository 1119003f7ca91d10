//! The tags of objects and buckets: their limits, and the calls that read and replace them.

use s3s::dto::{GetObjectTaggingOutput, Tag};
use s3s::xml::Deserializer;
use s3s::{S3Result, s3_error};

use crate::auth::request_context::Gateway;
use crate::error::{repeat_if_replaced, to_replaced_or_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{TAGS, Tags, encode_record};
use crate::s3s_fixes::responses::to_xml_safe;
use crate::s3s_fixes::xml_bodies::NEW_BUCKET;

/// Limits on tags, as in S3.
pub(crate) const OBJECT_TAGS_MAX: usize = 10;
pub(crate) const BUCKET_TAGS_MAX: usize = 50;
const TAG_NAME_MAX: usize = 128;
const TAG_VALUE_MAX: usize = 256;

/// Parses the tags in the header `x-amz-tagging`.
pub(crate) fn parse_tags(header: Option<&str>) -> S3Result<Tags> {
    let decode = |text: &str| {
        let decoded = urlencoding::decode(&text.replace('+', " ")).map(std::borrow::Cow::into_owned);
        decoded.map_err(|_| s3_error!(InvalidArgument, "The header x-amz-tagging is not URL encoded"))
    };
    let pairs = header.unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode(name)?, decode(value)?))
    });
    validate_tags(pairs.collect::<S3Result<_>>()?, OBJECT_TAGS_MAX)
}

/// Parses the tags in the body of `CreateBucket`, and refuses what else it has beside a region.
pub(crate) fn parse_tags_of_new_bucket(xml: &[u8]) -> S3Result<Tags> {
    if xml.is_empty() {
        return Ok(Tags::new());
    }
    NEW_BUCKET.check(xml)?;
    let mut tags = Vec::new();
    let read = Deserializer::new(xml).element(|root, _| {
        root.for_each_element(|element, name| match name {
            b"Tags" => element.list_content::<Tag>("Tag").map(|found| tags.extend(found)),
            _ => element.content::<String>().map(drop),
        })
    });
    read.map_err(|_| s3_error!(MalformedXML, "each Tag must have one Key and one Value"))?;
    from_tag_set(tags, BUCKET_TAGS_MAX)
}

fn from_tag_set(tags: Vec<Tag>, count_max: usize) -> S3Result<Tags> {
    let pairs = tags.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
    validate_tags(pairs.collect(), count_max)
}
fn to_tag_set(tags: Tags) -> Vec<Tag> {
    tags.into_iter()
        .map(|(key, value)| Tag { key: Some(to_xml_safe(&key)), value: Some(to_xml_safe(&value)) })
        .collect()
}

pub(crate) fn validate_tags(pairs: Vec<(String, String)>, count_max: usize) -> S3Result<Tags> {
    let count = pairs.len();
    let tags: Tags = pairs.into_iter().collect();
    if tags.len() < count {
        return Err(s3_error!(InvalidTag, "Cannot provide multiple Tags with the same key"));
    }
    if count > count_max {
        return Err(s3_error!(
            InvalidTag,
            "an object can have at most {OBJECT_TAGS_MAX} tags, and a bucket {BUCKET_TAGS_MAX}"
        ));
    }
    let is_long = |(name, value): (&String, &String)| {
        name.is_empty() || name.chars().count() > TAG_NAME_MAX || value.chars().count() > TAG_VALUE_MAX
    };
    if tags.iter().any(is_long) {
        return Err(s3_error!(
            InvalidTag,
            "A tag key must have 1 to {TAG_NAME_MAX} characters, a tag value at most {TAG_VALUE_MAX}"
        ));
    }
    Ok(tags)
}

impl Gateway {
    pub(crate) async fn get_tags(
        &self,
        address: &ObjectAddress,
        version: Option<&str>,
    ) -> S3Result<GetObjectTaggingOutput> {
        let object = self.open_version(address, version).await?;
        Ok(GetObjectTaggingOutput { tag_set: to_tag_set(object.tags()), version_id: object.version })
    }
    /// Returns the id of the version that has got the tags.
    pub(crate) async fn put_tags(
        &self,
        address: &ObjectAddress,
        version: Option<&str>,
        tags: Vec<Tag>,
    ) -> S3Result<Option<String>> {
        let tags = &from_tag_set(tags, OBJECT_TAGS_MAX)?;
        repeat_if_replaced(|| async move {
            let object = self.open_version(address, version).await?;
            let set = self.store.fs.set_extended(&object.attributes, TAGS, encode_record(tags)).await;
            set.map(|_| object.version).map_err(to_replaced_or_s3_error)
        })
        .await
    }

    pub(crate) async fn get_bucket_tags(&self, bucket: &str) -> S3Result<Vec<Tag>> {
        let tags = self.read_settings(bucket).await?.tags;
        tags.map(to_tag_set).ok_or_else(|| s3_error!(NoSuchTagSet, "The TagSet does not exist"))
    }
    pub(crate) async fn put_bucket_tags(&self, bucket: &str, tags: Vec<Tag>) -> S3Result<()> {
        let tags = Some(from_tag_set(tags, BUCKET_TAGS_MAX)?).filter(|tags| !tags.is_empty());
        self.replace_setting(bucket, |settings| &mut settings.tags, tags).await
    }
}
