//! Tells whether a file has changed since it was copied. Its length and modification time can't: programs set that time back, and
//! swap files that have the same. So each copy has a stamp of its original, which no change leaves as it is.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use gfs_client::fs::Attributes;
use gfs_proto::access::PRIVATE_ATTRIBUTE;

use crate::cmd::sync::mirror::Variant;
use crate::copy::policy::Place;
use crate::copy::tree::ExtendedAttributes;
use crate::values::date::to_unix_ms;

const STAMP: &str = "trusted.gfs.standby.stamp";
/// What the manifest and the access file carry over.
const CARRIED: [&str; 5] = ["retention", "versions", "object_lock", "bucket_policy", "bucket_settings"];
const CARRIED_FOR_BUCKETS: [&str; 4] = ["quota", "replication", "erasure_code", "trash_time"];

/// A snapshot keeps both parts.
fn stamp_of(file: &Attributes) -> Bytes {
    let changed = file.changed.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    format!("{changed} {}", file.first_chunk.map_or(0, |handle| handle.raw())).into()
}

/// How a snapshot of the primary is compared with the incoming copy.
pub(super) struct Sending {
    /// When the last promotion of each cluster ended; 0 without one. A file that was changed later may still have its old stamp.
    pub(super) primary_promoted_ms: u64,
    pub(super) standby_promoted_ms: u64,
    /// When the incoming copy was begun. Older files in it come from a snapshot of the standby's own directory.
    pub(super) incoming_begun: SystemTime,
    pub(super) is_bucket: bool,
}

impl Variant for Sending {
    fn are_known_equal(&self, source: &Attributes, copy: &Attributes) -> bool {
        let is_copy_as_sent =
            copy.changed >= self.incoming_begun || to_unix_ms(copy.changed) <= self.standby_promoted_ms;
        let origin_of_copy = copy.extended.get(STAMP).filter(|_| is_copy_as_sent);
        let origin_of_source =
            source.extended.get(STAMP).filter(|_| to_unix_ms(source.changed) <= self.primary_promoted_ms);
        origin_of_copy == Some(&stamp_of(source))
            || origin_of_source
                .is_some_and(|origin| *origin == stamp_of(copy) || Some(origin) == origin_of_copy)
    }

    fn copies_xattr(&self, name: &str) -> bool {
        name == STAMP || name == PRIVATE_ATTRIBUTE
    }

    fn add_xattrs(&self, source: &Attributes, extended: &mut ExtendedAttributes) {
        if source.is_file() {
            extended.insert(STAMP.to_owned(), stamp_of(source));
        }
    }

    fn takes_care_of(&self, place: &Place, loss: &str) -> bool {
        CARRIED.contains(&loss) || (self.is_bucket && place.is_top() && CARRIED_FOR_BUCKETS.contains(&loss))
    }

    fn announces_rights_of_top(&self) -> bool {
        false
    }
}

/// How a complete copy is compared with the standby's own directory.
pub(super) struct Placing {
    /// Files of the directory that were changed before this time are as they were when the copy took a snapshot of them.
    pub(super) unchanged_before_ms: u64,
}

impl Variant for Placing {
    fn are_known_equal(&self, source: &Attributes, present: &Attributes) -> bool {
        source.first_chunk.is_some()
            && source.first_chunk == present.first_chunk
            && to_unix_ms(present.changed) < self.unchanged_before_ms
    }

    fn copies_xattr(&self, name: &str) -> bool {
        name == PRIVATE_ATTRIBUTE
    }

    fn takes_care_of(&self, _: &Place, loss: &str) -> bool {
        CARRIED.contains(&loss) || CARRIED_FOR_BUCKETS.contains(&loss)
    }

    fn announces_rights_of_top(&self) -> bool {
        false
    }
}
