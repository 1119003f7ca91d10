//! `GetObjectAttributes`, and the checksums of parts.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

use s3s::S3Result;
use s3s::dto::{
    Checksum, GetObjectAttributesInput, GetObjectAttributesOutput, GetObjectAttributesParts,
    ObjectAttributes, ObjectPart, StorageClass,
};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::to_replaced_or_s3_error;
use crate::mapping::stored_metadata::{PARTS, etag_of, truncate_to_seconds};
use crate::operations::get_object::Object;
use crate::transfer::checksums::{S3Checksum, set_checksum};

/// Maximum number of bytes that are stored for the checksums of an object's parts. The masters keep them in memory.
const PARTS_BYTES_MAX: usize = 16 << 10;
/// Maximum number of parts in an answer, as in S3.
const PAGE_MAX: i32 = 1000;

/// The checksums of parts as they are stored; `None` if a part has none, or if they need too much room.
pub(crate) fn encode_part_checksums<'a>(
    parts: impl Iterator<Item = Option<&'a S3Checksum>>,
) -> Option<Bytes> {
    let sums = parts.map(|sum| BASE64.decode(&sum?.value).ok()).collect::<Option<Vec<_>>>()?.concat();
    (sums.len() <= PARTS_BYTES_MAX).then(|| sums.into())
}

/// The checksum of part `number`. `whole` is the object's checksum.
pub(crate) fn decode_part_checksum(stored: &[u8], whole: &S3Checksum, number: i32) -> Option<S3Checksum> {
    let width = stored.len().checked_div(whole.parts)?;
    let index = usize::try_from(number).ok()?.checked_sub(1)?;
    let value = stored.chunks_exact(width.max(1)).nth(index)?;
    Some(S3Checksum { algorithm: whole.algorithm, value: BASE64.encode(value), parts: 0 })
}

impl Gateway {
    pub(crate) async fn checksum_of_part(
        &self,
        object: &Object,
        number: i32,
    ) -> S3Result<Option<S3Checksum>> {
        let Some(whole) = object.checksum() else { return Ok(None) };
        if whole.parts == 0 {
            // An object that was uploaded in one request counts as one part, which has the checksum of the object.
            let is_one = object.content.as_ref().is_some_and(|content| !content.etag.contains('-'));
            return Ok(is_one.then(|| whole.clone()));
        }
        Ok(decode_part_checksum(&self.read_part_checksums(object).await?, whole, number))
    }
    async fn read_part_checksums(&self, object: &Object) -> S3Result<Bytes> {
        let stored = self.store.fs.extended_value(&object.attributes, PARTS).await;
        Ok(stored.map_err(to_replaced_or_s3_error)?.unwrap_or_default())
    }

    pub(crate) async fn get_object_attributes(
        &self,
        context: &RequestContext,
        input: &GetObjectAttributesInput,
    ) -> S3Result<GetObjectAttributesOutput> {
        let address = self.store.root.address_of(&input.bucket, &input.key);
        let object = self.open_version(&address, input.version_id.as_deref()).await?;
        // s3s does not split the header at its commas.
        let wanted =
            context.headers.get_all("x-amz-object-attributes").iter().filter_map(|text| text.to_str().ok());
        let wanted: Vec<&str> = wanted.flat_map(|text| text.split(',')).map(str::trim).collect();
        let wants = |name: &str| wanted.contains(&name);
        let sum = object.checksum();
        let mut checksum = Checksum::default();
        set_checksum!(checksum, sum);
        checksum.checksum_type = sum.map(S3Checksum::checksum_type);
        let parts = if wants(ObjectAttributes::OBJECT_PARTS) {
            self.describe_parts(&object, input).await?
        } else {
            None
        };
        let class = || StorageClass::from_static(StorageClass::STANDARD);
        Ok(GetObjectAttributesOutput {
            checksum: (sum.is_some() && wants(ObjectAttributes::CHECKSUM)).then_some(checksum),
            e_tag: wants(ObjectAttributes::ETAG).then_some(etag_of(&object.attributes)),
            last_modified: Some(truncate_to_seconds(object.attributes.modified).into()),
            object_parts: parts,
            object_size: i64::try_from(object.length).ok().filter(|_| wants(ObjectAttributes::OBJECT_SIZE)),
            storage_class: wants(ObjectAttributes::STORAGE_CLASS).then(class),
            version_id: object.version.clone(),
            ..GetObjectAttributesOutput::default()
        })
    }

    /// The parts of an object; `None` if it was not uploaded in parts. As in S3, they are listed only if they have
    /// checksums of their own.
    async fn describe_parts(
        &self,
        object: &Object,
        input: &GetObjectAttributesInput,
    ) -> S3Result<Option<GetObjectAttributesParts>> {
        let Some(content) = &object.content else { return Ok(None) };
        let Some(total) =
            content.etag.split_once('-').and_then(|(_, count)| count.parse::<u16>().ok()).map(i32::from)
        else {
            return Ok(None);
        };
        let all = GetObjectAttributesParts { total_parts_count: Some(total), ..Default::default() };
        let Some(whole) = content.sum.as_ref().filter(|sum| sum.parts > 0) else { return Ok(Some(all)) };
        let stored = self.read_part_checksums(object).await?;
        let after = input.part_number_marker.unwrap_or(0).clamp(0, total);
        let count = input.max_parts.unwrap_or(PAGE_MAX).clamp(0, PAGE_MAX);
        let last = total.min(after.saturating_add(count));
        let parts = (after..last).filter_map(|before| {
            let number = before + 1;
            let begin = content.part.map(|length| length.saturating_mul(before.unsigned_abs().into()));
            let size =
                begin.map(|begin| (object.length - begin.min(object.length)).min(content.part.unwrap_or(0)));
            let size = size.and_then(|size| i64::try_from(size).ok());
            let mut part = ObjectPart { part_number: Some(number), size, ..ObjectPart::default() };
            set_checksum!(part, &Some(decode_part_checksum(&stored, whole, number)?));
            Some(part)
        });
        Ok(Some(GetObjectAttributesParts {
            is_truncated: Some(last < total),
            max_parts: Some(count),
            next_part_number_marker: Some(last),
            part_number_marker: Some(after),
            parts: Some(parts.collect()),
            ..all
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::checksums::Algorithm;

    #[test]
    fn each_part_keeps_its_own_checksum() {
        let sum = |value: &str, parts| S3Checksum { algorithm: Algorithm::Crc32, value: value.into(), parts };
        let sums = [sum("AAAAAA==", 0), sum("QU+jOQ==", 0)];
        let stored = encode_part_checksums(sums.iter().map(Some)).unwrap();
        assert_eq!(stored.len(), 8);
        let whole = sum("////", 2);
        let found = [0, 1, 2, 3].map(|number| decode_part_checksum(&stored, &whole, number));
        assert_eq!(found, [None, Some(sums[0].clone()), Some(sums[1].clone()), None]);
        assert_eq!(decode_part_checksum(&[], &whole, 1), None, "the object has no checksums of parts");
        assert_eq!(encode_part_checksums([Some(&sums[0]), None].into_iter()), None);
        assert_eq!(encode_part_checksums((0..5000).map(|_| Some(&sums[0]))), None);
    }
}
