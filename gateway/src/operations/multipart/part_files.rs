//! The parts of a multipart upload.
//!
//! Each upload has a hidden directory ([`crate::storage::staging`]). The length of part 1 becomes the standard length. Parts
//! that are not longer are then written directly to their place in the file `data`, so that completing the
//! upload only has to rename this file. Some parts get a file of their own, which is copied at the end: parts
//! that arrive before part 1, parts that are longer, and parts that are sent again. A part that is sent again
//! must not be written to `data`, because the earlier request may still be writing there.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryStreamExt;
use gfs_client::fs::{Attributes, Changes, File, New};
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};

use crate::auth::request_context::Gateway;
use crate::error::{failed_with, to_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{StoredHeaders, Tags, decode_record, encode_record, random_id, to_hex};
use crate::mapping::versions::NewLock;
use crate::storage::confinement::Borrower;
use crate::storage::staging::Staging;
use crate::transfer::checksums::{Algorithm, S3Checksum};
use crate::transfer::upload::{LengthReport, UploadBody, write_body_to_file};

/// Extended attribute of an upload's directory that describes the upload.
pub(crate) const UPLOAD: &str = "trusted.gfs.s3.upload";
/// Extended attribute of an upload's directory that says how long the parts are.
const PART_BYTES: &str = "trusted.gfs.s3.part-bytes";
/// Extended attribute of a part's entry that describes the part. Only complete parts have it.
const PART: &str = "trusted.gfs.s3.part";
/// The name of an upload's directory: this prefix, then the upload's id.
pub(crate) const UPLOAD_PREFIX: &str = "upload-";
/// The file to which parts are written directly at their place in the object.
const DATA: &str = "data";
/// The highest part number, as in S3.
const PARTS_MAX: i32 = 10_000;
/// A part that arrives before part 1 waits for the length of part 1, with these pauses between the lookups.
/// Such parts are common, because clients send the first parts at the same time.
const PART_1_WAITS: [Duration; 5] = [
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(75),
    Duration::from_millis(200),
    Duration::from_millis(700),
];

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UploadRecord {
    #[serde(alias = "locked_key")]
    pub(crate) key: String,
    #[serde(default, skip_serializing_if = "NewLock::is_none")]
    pub(crate) lock: NewLock,
    #[serde(default)]
    pub(crate) headers: StoredHeaders,
    #[serde(default)]
    pub(crate) tags: Tags,
    /// The checksum algorithm that all parts must use.
    #[serde(default)]
    pub(crate) algorithm: Option<Algorithm>,
    /// Whether the object's checksum is computed from its bytes. Otherwise it is computed from the checksums
    /// of its parts.
    #[serde(default)]
    pub(crate) is_whole: bool,
    /// `If-Match` and `If-None-Match` of `CreateMultipartUpload`. They apply if the completing request has no
    /// condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) matching: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) none: Option<String>,
    /// The id of the bucket, if the upload is staged in another directory. Several buckets can lead to that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bucket: Option<u64>,
    /// The key that has begun the upload with lent rights, or `*` for an unsigned request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) borrower: Option<String>,
}

impl UploadRecord {
    /// Guard uploads_of_others: lent rights reach the owner's directory, which has the uploads of all borrowers.
    pub(crate) fn is_open_to(&self, borrower: Option<&Borrower>) -> bool {
        borrower.is_none_or(|borrower| self.borrower.as_deref() == Some(borrower.name()))
    }
    /// An older gateway would complete the upload without its lock. It can't read a record that lacks the field `key`.
    fn encode(&self) -> bytes::Bytes {
        let record = encode_record(self);
        match record.strip_prefix(br#"{"key""#).filter(|_| !self.lock.is_none()) {
            Some(rest) => [br#"{"locked_key""#, rest].concat().into(),
            None => record,
        }
    }
}

pub(crate) struct Upload {
    pub(crate) id: String,
    pub(crate) address: ObjectAddress,
    /// The path of the upload's directory.
    pub(crate) path: String,
    pub(crate) record: UploadRecord,
    /// The length of the parts; `None` before part 1 has arrived.
    pub(crate) part_bytes: Option<u64>,
    pub(crate) attributes: Attributes,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct PartRecord {
    pub(crate) etag: String,
    pub(crate) length: u64,
    #[serde(default)]
    pub(crate) sum: Option<S3Checksum>,
}

/// A complete part and its entry in the upload's directory.
#[derive(Clone, Debug)]
pub(crate) struct StoredPart {
    pub(crate) part: PartRecord,
    /// Whether the part is at its place in the file `data`. Otherwise it has a file of its own.
    pub(crate) is_in_place: bool,
    pub(crate) file: Attributes,
}

#[derive(Debug, Default)]
pub(crate) struct UploadParts {
    /// All complete parts by number. If a part was sent several times, the newest one comes last.
    pub(crate) complete: BTreeMap<i32, Vec<StoredPart>>,
    /// Whether `data` contains an incomplete part, which a client may still be sending.
    pub(crate) has_unfinished: bool,
}

/// The name of a part's entry in the upload's directory. If the part has a file of its own, a random id is
/// added to this name.
fn part_entry_name(number: i32) -> String {
    format!("{number:05}")
}

fn no_such_upload() -> s3s::S3Error {
    s3_error!(
        NoSuchUpload,
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed."
    )
}
fn to_no_such_upload_or_s3_error(error: gfs_client::fs::Error) -> s3s::S3Error {
    if failed_with!(error, NotFound) { no_such_upload() } else { to_s3_error(error) }
}

pub(crate) fn upload_directory(uploads: &str, id: &str) -> S3Result<String> {
    let is_id = id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_id { Ok(format!("{uploads}/{UPLOAD_PREFIX}{id}")) } else { Err(no_such_upload()) }
}

impl Gateway {
    /// Begins an upload, and returns its id.
    pub(crate) async fn create_upload_directory(
        &self,
        staging: &Staging,
        record: &UploadRecord,
    ) -> S3Result<String> {
        let id = random_id();
        let new = New::directory().changes(Changes::new().mode(0o700).extended(UPLOAD, record.encode()));
        let (_, made) = self.store.create_staged(staging, &format!("{UPLOAD_PREFIX}{id}"), new).await?;
        self.store.fs.make((made.id, DATA), New::file()).await.map_err(to_s3_error)?;
        Ok(id)
    }

    /// Looks in each directory above the key, because quotas may have changed since the upload has begun.
    pub(crate) async fn find_upload(&self, bucket: &str, key: &str, id: &str) -> S3Result<Upload> {
        let address = self.store.root.address_of(bucket, key);
        for place in [vec![address.bucket.clone()], address.parent_paths()].concat() {
            let path = upload_directory(&self.store.uploads_path(&place), id)?;
            let looked = async {
                self.store
                    .fs
                    .attributes_with_extended(self.store.at(&path).await?, &[UPLOAD, PART_BYTES])
                    .await
            };
            let attributes = match looked.await {
                Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath | Denied) => continue,
                looked => looked.map_err(to_s3_error)?,
            };
            let record: Option<UploadRecord> = decode_record(&attributes, UPLOAD);
            let record = record
                .filter(|record| record.key == key && record.is_open_to(self.store.borrower()))
                .ok_or_else(no_such_upload)?;
            let part_bytes = decode_record(&attributes, PART_BYTES);
            return Ok(Upload { id: id.to_owned(), address, path, record, part_bytes, attributes });
        }
        Err(no_such_upload())
    }

    #[gfs_proto::boxed]
    pub(crate) async fn store_part(
        &self,
        upload: &Upload,
        number: i32,
        body: UploadBody,
    ) -> S3Result<PartRecord> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(s3_error!(
                InvalidArgument,
                "Part number must be an integer between 1 and {PARTS_MAX}, inclusive"
            ));
        }
        let bytes = self.set_or_wait_for_part_length(upload, number, body.length).await?;
        let fs = &self.store.fs;
        let staging = &self.store.staging_for(&upload.address).await?;
        if let Some(bytes) = bytes.filter(|bytes| body.length <= *bytes) {
            let data = fs.open((upload.attributes.id, DATA)).await.map_err(to_no_such_upload_or_s3_error)?;
            let index = u64::from(number.unsigned_abs()) - 1;
            let offset = index.checked_mul(bytes).ok_or_else(no_such_upload)?;
            self.store.check_quotas(staging, Some(data.id()), offset.saturating_add(body.length)).await?;
            match fs.make((upload.attributes.id, part_entry_name(number).as_str()), New::file()).await {
                Ok(entry) => return self.write_part(staging, &entry, &data, offset, body).await,
                Err(error) if failed_with!(error, AlreadyExists) => {}
                Err(error) => return Err(to_no_such_upload_or_s3_error(error)),
            }
        }
        self.store.check_quotas(staging, None, body.length).await?;
        let own_name = format!("{}-{}", part_entry_name(number), random_id());
        let made = fs.make((upload.attributes.id, own_name.as_str()), New::file()).await;
        let entry = made.map_err(to_no_such_upload_or_s3_error)?;
        let file = fs.file_from_attributes(&entry).map_err(to_s3_error)?;
        self.write_part(staging, &entry, &file, 0, body).await
    }

    /// Writes a part to `file`, and marks its entry as complete.
    async fn write_part(
        &self,
        staging: &Staging,
        entry: &Attributes,
        file: &File,
        offset: u64,
        body: UploadBody,
    ) -> S3Result<PartRecord> {
        let digest =
            write_body_to_file(file, offset, body, &self.store.memory, LengthReport::ByCaller).await?;
        if staging.has_quota() {
            // The part must count before the client sends the next one.
            file.report_length().await.map_err(to_no_such_upload_or_s3_error)?;
        }
        let part = PartRecord { etag: to_hex(&digest.md5), length: digest.length, sum: digest.sum };
        let set = self.store.fs.set_extended(entry, PART, encode_record(&part)).await;
        set.map(|_| part).map_err(to_no_such_upload_or_s3_error)
    }

    /// The standard length of an upload's parts, which is that of part 1. Part 1 stores it in the upload's
    /// directory. Other parts wait briefly for it, and get `None` if it does not appear.
    async fn set_or_wait_for_part_length(
        &self,
        upload: &Upload,
        number: i32,
        length: u64,
    ) -> S3Result<Option<u64>> {
        if upload.part_bytes.is_some() {
            return Ok(upload.part_bytes);
        }
        let fs = &self.store.fs;
        let at = upload.attributes.id;
        if number == 1 {
            match fs.set_extended(at, PART_BYTES, encode_record(&length)).only_new().await {
                Err(error) if failed_with!(error, AlreadyExists) => {}
                set => return set.map(|_| Some(length)).map_err(to_no_such_upload_or_s3_error),
            }
        }
        for wait in PART_1_WAITS {
            let looked = fs
                .attributes_with_extended(at, &[PART_BYTES])
                .await
                .map_err(to_no_such_upload_or_s3_error)?;
            if let Some(bytes) = decode_record(&looked, PART_BYTES) {
                return Ok(Some(bytes));
            }
            tokio::time::sleep(wait).await;
        }
        Ok(None)
    }

    /// The parts of an upload whose numbers are higher than `after`.
    pub(crate) async fn read_stored_parts(&self, upload: &Upload, after: i32) -> S3Result<UploadParts> {
        // This name sorts after all entries of part `after`.
        let after = format!("{}~", part_entry_name(after.max(0)));
        let mut entries = self.store.fs.list(upload.attributes.id).after(after).extended(PART).stream();
        let mut parts = UploadParts::default();
        while let Some(file) = entries.try_next().await.map_err(to_no_such_upload_or_s3_error)? {
            let (number, is_in_place) = match file.name.split_once('-') {
                Some((number, _)) => (number, false),
                None => (file.name.as_str(), true),
            };
            let Ok(number) = number.parse() else { continue };
            match decode_record(&file, PART) {
                Some(part) => {
                    parts.complete.entry(number).or_default().push(StoredPart { part, is_in_place, file })
                }
                None => parts.has_unfinished |= is_in_place,
            }
        }
        for stored in parts.complete.values_mut() {
            stored.sort_by_key(|stored| stored.file.change);
        }
        Ok(parts)
    }

    /// The file to which parts are written directly at their place in the object.
    pub(crate) async fn open_data_file(&self, upload: &Upload) -> S3Result<(String, File)> {
        let path = format!("{}/{DATA}", upload.path);
        let file = self.store.fs.open(&path).await.map_err(to_no_such_upload_or_s3_error)?;
        Ok((path, file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_records_keep_their_format() {
        let record = UploadRecord {
            lock: NewLock::default(),
            borrower: None,
            key: "a".into(),
            headers: StoredHeaders::default(),
            tags: Tags::default(),
            algorithm: Some(Algorithm::Crc32),
            is_whole: true,
            matching: None,
            none: None,
            bucket: None,
        };
        let stored = r#"{"key":"a","headers":{},"tags":{},"algorithm":"crc32","is_whole":true}"#;
        assert_eq!(encode_record(&record), stored);
        let part = PartRecord { etag: "ab".into(), length: 3, sum: None };
        assert_eq!(encode_record(&part), r#"{"etag":"ab","length":3,"sum":null}"#);
    }

    #[test]
    fn upload_ids_that_contain_a_path_are_refused() {
        for id in ["", "..", "../../../../../../../../../../../a", "0123456789abcdef0123456789abcde/"] {
            assert!(upload_directory("/b", id).is_err(), "{id}");
        }
        assert_eq!(
            upload_directory("/b/.gfs-uploads", &"a".repeat(32)).unwrap(),
            format!("/b/.gfs-uploads/upload-{}", "a".repeat(32))
        );
    }

    #[test]
    fn older_gateways_cannot_read_an_upload_with_a_lock() {
        let stored = r#"{"locked_key":"a","lock":{"retention":null,"legal_hold":true},"headers":{},"tags":{},"algorithm":null,"is_whole":false}"#;
        let record: UploadRecord = serde_json::from_str(stored).unwrap();
        assert_eq!((record.key.as_str(), &*record.encode()), ("a", stored.as_bytes()));
    }
}
