//! What a change of a file means in S3, and the JSON that a webhook gets for it: the format of MinIO.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{Attributes, EntryId, VersionId};
use gfs_proto::pb::{self, EventKind, FileKind};
use s3s::dto::{Timestamp, TimestampFormat};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::mapping::content_type;
use crate::mapping::stored_metadata::{
    CONTENT, ContentRecord, DIRECTORY, DirectoryKind, EMPTY_MD5, HEADERS, StoredHeaders, TAGS, Tags,
    etag_of_foreign_file,
};
use crate::mapping::user_metadata::user_metadata;
use crate::notification_rules::{COMPLETE_UPLOAD, DELETE, DELETE_MARKER, DELETE_TAGGING, PUT, PUT_TAGGING};

/// Added to each sequencer. MinIO's are times in nanoseconds, which stay below this until the year 2116. So a receiver that
/// keeps the highest one of each key goes on after a move from MinIO.
const SEQUENCER_BASE: u64 = 1 << 62;

/// One event about one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Message {
    pub(super) name: &'static str,
    pub(super) key: String,
    time: SystemTime,
    /// The change counter of the commit. Of two messages about a key, the later change has the higher one.
    sequencer: u64,
    version: Option<String>,
    /// `None` for a removal.
    content: Option<Content>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Content {
    size: u64,
    etag: String,
    content_type: String,
    metadata: BTreeMap<String, String>,
}

fn record<T: DeserializeOwned>(event: &pb::Event, name: &str) -> Option<T> {
    serde_json::from_slice(&event.records.iter().find(|record| record.name == name)?.value).ok()
}

/// The messages of an event, without those for the entries below a directory.
pub(super) fn messages_of(event: &pb::Event) -> Vec<Message> {
    let is_directory = event.entry_kind() == FileKind::Directory;
    if !is_directory && event.entry_kind() != FileKind::File {
        return Vec::new();
    }
    let directory_kind: Option<DirectoryKind> = record(event, DIRECTORY);
    let is_object = !is_directory || directory_kind == Some(DirectoryKind::Object);
    let removal = |name, path: &str| Message {
        name,
        key: if is_directory { format!("{path}/") } else { path.to_owned() },
        time: UNIX_EPOCH + Duration::from_millis(event.date_ms),
        sequencer: event.position.unwrap_or_default().change,
        version: event.version.clone(),
        content: None,
    };
    // A tree is named even if it is no object: what was in it may be gone for good.
    let gone = |path| (is_object || event.has_entries).then(|| removal(DELETE, path));
    let stored = |name| Message { content: Some(content_of(event)), ..removal(name, &event.path) };
    let is_multipart = valid_record(event).is_some_and(|content| content.etag.contains('-'));
    let created = is_object.then(|| stored(if is_multipart { COMPLETE_UPLOAD } else { PUT }));
    let (first, second) = match (event.kind(), event.changed_record.as_str()) {
        (EventKind::Created | EventKind::Written, _) | (EventKind::Changed, CONTENT) => (created, None),
        (EventKind::Moved, _) => (gone(&event.moved_from), created),
        (EventKind::Removed | EventKind::VersionRemoved, _) => (gone(&event.path), None),
        (EventKind::Marked, _) => (Some(removal(DELETE_MARKER, &event.path)), None),
        (EventKind::Changed, DIRECTORY) => (created.or_else(|| Some(removal(DELETE, &event.path))), None),
        (EventKind::Changed, TAGS) => {
            let is_cleared = record::<Tags>(event, TAGS).is_some_and(|tags| tags.is_empty());
            (Some(stored(if is_cleared { DELETE_TAGGING } else { PUT_TAGGING })), None)
        }
        (EventKind::Changed | EventKind::Unspecified, _) => (None, None),
    };
    first.into_iter().chain(second).collect()
}

fn valid_record(event: &pb::Event) -> Option<ContentRecord> {
    record(event, CONTENT)
        .filter(|content: &ContentRecord| u64::try_from(event.modified_ns) == Ok(content.modified))
}

fn content_of(event: &pb::Event) -> Content {
    let modified = UNIX_EPOCH + Duration::from_nanos(event.modified_ns.try_into().unwrap_or_default());
    let etag = match valid_record(event) {
        Some(content) => content.etag,
        None if event.entry_kind() == FileKind::Directory => EMPTY_MD5.to_owned(),
        None => etag_of_foreign_file(EntryId::from_raw(event.entry), modified, event.length),
    };
    let headers: StoredHeaders = record(event, HEADERS).unwrap_or_default();
    let guess = content_type::from_extension(&event.path).filter(|_| valid_record(event).is_none());
    let content_type = headers.content_type.as_deref().or(guess).unwrap_or(content_type::UNKNOWN).to_owned();
    let metadata = user_metadata(headers, &content_type);
    Content { size: event.length.unwrap_or(0), etag, content_type, metadata }
}

/// The event that an entry shares with the directory above it. `below` is its path from there, with a slash at the start.
pub(super) fn event_below(top: &pb::Event, below: &str, entry: &Attributes) -> pb::Event {
    let kind = if entry.is_directory() { FileKind::Directory } else { FileKind::File };
    let modified = entry.modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    let record =
        |(name, value): (&String, &bytes::Bytes)| pb::Extended { name: name.clone(), value: value.clone() };
    let join = |path: &str| format!("{path}{below}").trim_start_matches('/').to_owned();
    pb::Event {
        kind: top.kind,
        position: top.position,
        date_ms: top.date_ms,
        path: join(&top.path),
        moved_from: join(&top.moved_from),
        entry: entry.id.raw(),
        entry_kind: kind.into(),
        length: entry.length,
        modified_ns: modified.as_nanos().try_into().unwrap_or(i64::MAX),
        version: (entry.version_id != VersionId::Null).then(|| entry.version_id.to_string()),
        records: entry.extended.iter().map(record).collect(),
        ..pb::Event::default()
    }
}

impl Message {
    /// The masters' log does not say who has made a change, so those fields are there but empty.
    pub(super) fn to_json(&self, bucket: &str, rule: &str) -> Value {
        let mut time = Vec::new();
        // Writing to memory never fails.
        drop(Timestamp::from(self.time).format(TimestampFormat::DateTime, &mut time));
        let mut object = json!({
            "key": urlencoding::encode(&self.key).replace("%20", "+"),
            "sequencer": format!("{:016X}", SEQUENCER_BASE.saturating_add(self.sequencer)),
        });
        if let Some(version) = &self.version {
            object["versionId"] = version.as_str().into();
        }
        if let Some(Content { size, etag, content_type, metadata }) = &self.content {
            (object["size"], object["eTag"]) = ((*size).into(), etag.as_str().into());
            (object["contentType"], object["userMetadata"]) = (content_type.as_str().into(), json!(metadata));
        }
        let response = json!({
            "x-amz-id-2": "", "x-amz-request-id": "", "x-minio-deployment-id": "", "x-minio-origin-endpoint": "",
        });
        let record = json!({
            "eventVersion": "2.0",
            "eventSource": "minio:s3",
            "awsRegion": "",
            "eventTime": String::from_utf8_lossy(&time),
            "eventName": self.name,
            "userIdentity": {"principalId": ""},
            "requestParameters": {"principalId": "", "region": "", "sourceIPAddress": ""},
            "responseElements": response,
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": if rule.is_empty() { "Config" } else { rule },
                "bucket": {"name": bucket, "ownerIdentity": {"principalId": ""}, "arn": format!("arn:aws:s3:::{bucket}")},
                "object": object,
            },
            "source": {"host": "", "port": "", "userAgent": ""},
        });
        json!({"EventName": self.name, "Key": format!("{bucket}/{}", self.key), "Records": [record]})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: EventKind, entry_kind: FileKind, records: &[(&str, &'static str)]) -> pb::Event {
        let record = |(name, value): &(&str, &'static str)| pb::Extended {
            name: (*name).into(),
            value: (*value).into(),
        };
        pb::Event {
            kind: kind.into(),
            entry_kind: entry_kind.into(),
            position: Some(pb::EventPosition { number: 1, change: 300 }),
            date_ms: 1_800_000_000_123,
            path: "in/a b+é".to_owned(),
            moved_from: "old".to_owned(),
            length: Some(5),
            modified_ns: 7,
            records: records.iter().map(record).collect(),
            changed_record: records.first().map(|(name, _)| (*name).to_owned()).unwrap_or_default(),
            ..pb::Event::default()
        }
    }

    #[test]
    fn message_has_the_format_of_minio() {
        let headers = r#"{"content_type":"text/x","cache_control":"no-cache","metadata":{"order-id":"7"}}"#;
        let records = [(CONTENT, r#"{"etag":"ab","modified":7,"call":"c"}"#), (HEADERS, headers)];
        let json = messages_of(&event(EventKind::Created, FileKind::File, &records))[0].to_json("b", "");
        assert_eq!((&json["EventName"], &json["Key"]), (&json!(PUT), &json!("b/in/a b+é")));
        assert_eq!(json["Records"][0]["eventTime"], "2027-01-15T08:00:00.123Z");
        let object = json!({
            "key": "in%2Fa+b%2B%C3%A9", "size": 5, "eTag": "ab", "contentType": "text/x", "sequencer": "400000000000012C",
            "userMetadata": {"cache-control": "no-cache", "content-type": "text/x", "X-Amz-Meta-Order-Id": "7"},
        });
        assert_eq!(json["Records"][0]["s3"]["object"], object);
    }

    #[test]
    fn changes_of_files_become_events_of_objects() {
        use {EventKind::*, FileKind::*};
        let multipart = (CONTENT, r#"{"etag":"ab-2","modified":7,"call":"c"}"#);
        let outdated = (CONTENT, r#"{"etag":"ab-2","modified":8,"call":"c"}"#);
        let (object, implied) = ((DIRECTORY, r#""object""#), (DIRECTORY, r#""implied""#));
        for (event, expected) in [
            (event(Created, File, &[multipart]), "ObjectCreated:CompleteMultipartUpload in/a b+é"),
            (event(Written, File, &[outdated]), "ObjectCreated:Put in/a b+é"),
            (event(Moved, File, &[]), "ObjectRemoved:Delete old, ObjectCreated:Put in/a b+é"),
            (event(Marked, File, &[]), "ObjectRemoved:DeleteMarkerCreated in/a b+é"),
            (event(Changed, File, &[(TAGS, r#"{"a":"b"}"#)]), "ObjectCreated:PutTagging in/a b+é"),
            (event(Changed, File, &[(TAGS, "{}")]), "ObjectCreated:DeleteTagging in/a b+é"),
            (event(Created, Symlink, &[]), ""),
            (event(Created, Directory, &[]), ""),
            (event(Removed, Directory, &[implied]), ""),
            (event(Created, Directory, &[object]), "ObjectCreated:Put in/a b+é/"),
            (event(Changed, Directory, &[implied]), "ObjectRemoved:Delete in/a b+é/"),
            (
                pb::Event { has_entries: true, ..event(Removed, Directory, &[]) },
                "ObjectRemoved:Delete in/a b+é/",
            ),
        ] {
            let line = |message: &Message| format!("{} {}", &message.name[3..], message.key);
            assert_eq!(
                messages_of(&event).iter().map(line).collect::<Vec<_>>().join(", "),
                expected,
                "{event:?}"
            );
        }
    }
}
