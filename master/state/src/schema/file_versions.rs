//! The rows of old versions, and the values of object locks. Stored from cluster version 13 on.
//!
//! A *file version* ([`Edition`]) is an old version of a file, or a delete marker. The directory that has
//! the setting is the *top*, and the path below it is the *key*. All rows are in the table `entry`:
//!
//! ```text
//! top(8) 07 key 00 inverted order(8)     Edition: by key, and the newest first
//! top(8) 08 key                          order of the key's `null` version
//! top(8) 09 order(8)                     key of a delete marker
//! top(8) 0a key                          VersionLimit; from cluster version 16 on
//! ```

use std::fmt::Display;

use gfs_proto::id::EntryId;
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{RetentionMode, VersionId, VersionRule, Versioning};

use crate::schema::attributes::{FormerDirectory, Sums};
use crate::schema::codec::{Encodable, record, sparse, stored_as};
use crate::schema::format::{Entry, Place};
use crate::schema::reply::Rejected;

/// The only extended attribute of an immutable file that can change: the tags of an S3 object.
const TAGS: &str = "trusted.gfs.s3.tags";

pub(crate) const FILE_VERSIONS: u8 = 0x07;
pub(crate) const NULL_FILE_VERSIONS: u8 = 0x08;
pub(crate) const MARKERS: u8 = 0x09;
pub(crate) const LIMITS: u8 = 0x0a;

record! {
    /// Where a file version is.
    pub struct EditionKey {
        top: EntryId,
        key: String,
        /// Twice the change counter of the command that made the file version, plus one for a marker: one command can
        /// make both.
        order: u64,
    }
}

record! {
    pub struct Edition {
        /// `None` for a delete marker.
        file: Option<EntryId>,
        is_null: bool,
        made_at: UnixMs,
        /// When a newer version came. `None` only for a marker that nothing has followed.
        old_since: Option<UnixMs>,
        /// The directories between the top and the name, as they were. A marker lacks those that its key never had.
        directories: Vec<FormerDirectory>,
        /// Of a marker: whether it has deleted a file that others could not read, or follows such a marker.
        is_private: bool,
    }
}

record! {
    /// The place of a file among the versions of its key, so that it can get that place again.
    #[derive(Copy)]
    pub struct FormerVersion {
        order: u64,
        is_null: bool,
        old_since: UnixMs,
        /// Until when a delete marker hid the key. The largest date if one still did when this version was removed.
        hidden_until: Option<UnixMs>,
    }
}

record! {
    /// What `chmod` and `chown` of the current file have taken from the old versions of its key.
    #[derive(Copy)]
    pub struct VersionLimit {
        /// The limit applies to the versions with a lower order.
        order: u64,
        closed_bits: u32,
    }
}

sparse! {
    /// The file versions that have come from below a directory under their top. The row outlasts the directory.
    pub struct VersionOrigin {
        1 versions: u64,
        2 bytes: u64,
        /// The last rights of the directory, once it is gone.
        3 last: Option<FormerDirectory>,
    }
}

record! {
    /// Where cluster version 16 began. No [`VersionOrigin`] counts older file versions.
    #[derive(Copy, Default)]
    pub struct OriginsStart {
        order: u64,
        entry: EntryId,
    }
}

record! {
    #[derive(Copy)]
    pub struct Retention {
        mode: RetentionMode,
        until: UnixMs,
    }
}

record! {
    #[derive(Copy)]
    pub struct DefaultRetention {
        mode: RetentionMode,
        period_ms: u64,
        /// Only for S3 clients, which expect the unit that they have given.
        is_in_years: bool,
    }
}

record! {
    #[derive(Copy)]
    pub struct ObjectLock {
        default: Option<DefaultRetention>,
        /// How far ahead a compliance retention may end. In a command, 0 keeps the present limit.
        longest_ms: u64,
    }
}

sparse! {
    /// The options of a command that removes a version.
    pub struct VersionRemoval {
        1 only_if_old: bool,
        2 only_if_alone: bool,
        3 bypasses_governance: bool,
        /// Extended attributes of the directories that are made for the next version.
        4 for_directories: Vec<(String, Vec<u8>)>,
    }
}

sparse! {
    /// Changes to the protection of a version. Fields that are not set stay as they are.
    #[derive(Copy)]
    pub struct ProtectionChange {
        /// `Some(None)` ends the retention.
        1 retention: Option<Option<Retention>>,
        2 legal_hold: Option<bool>,
        3 bypasses_governance: bool,
    }
}

impl EditionKey {
    pub fn row_key(&self) -> Vec<u8> {
        [&key_prefix(self.top, &self.key)[..], &[0], &(!self.order).to_be_bytes()].concat()
    }
    pub fn parse(row_key: &[u8]) -> Option<Self> {
        let (top, rest) = row_key.split_first_chunk::<8>()?;
        let (key, order) = rest.strip_prefix(&[FILE_VERSIONS])?.split_last_chunk::<8>()?;
        Some(Self {
            top: EntryId::from_raw(u64::from_be_bytes(*top)),
            key: std::str::from_utf8(key.strip_suffix(&[0])?).ok()?.to_owned(),
            order: !u64::from_be_bytes(*order),
        })
    }
}

/// The beginning of the rows of all keys that begin with `prefix`.
pub(crate) fn key_prefix(top: EntryId, prefix: &str) -> Vec<u8> {
    [&top.raw().to_be_bytes()[..], &[FILE_VERSIONS], prefix.as_bytes()].concat()
}
/// The first row key after the file versions of a key.
pub(crate) fn end_of_key(top: EntryId, key: &str) -> Vec<u8> {
    [key_prefix(top, key), vec![1]].concat()
}
/// The first row key after all keys that begin with `prefix`: UTF-8 has no byte 0xff.
pub(crate) fn end_of_prefix(top: EntryId, prefix: &str) -> Vec<u8> {
    [key_prefix(top, prefix), vec![0xff]].concat()
}
pub(crate) fn null_key(top: EntryId, key: &str) -> Vec<u8> {
    [&top.raw().to_be_bytes()[..], &[NULL_FILE_VERSIONS], key.as_bytes()].concat()
}
pub(crate) fn limit_key(top: EntryId, key: &str) -> Vec<u8> {
    [&top.raw().to_be_bytes()[..], &[LIMITS], key.as_bytes()].concat()
}

pub(crate) fn marker_key(top: EntryId, order: u64) -> Vec<u8> {
    [&top.raw().to_be_bytes()[..], &[MARKERS], &order.to_be_bytes()].concat()
}
/// The order of a file that becomes an old version at this change counter.
pub(crate) fn order_of_file(change_counter: u64) -> u64 {
    order_of_marker(change_counter) - 1
}

/// The order of the marker with this id, which is a change counter.
pub(crate) fn order_of_marker(id: u64) -> u64 {
    id.saturating_mul(2) | 1
}

impl Edition {
    /// The id that clients see.
    pub fn id(&self, at: &EditionKey) -> VersionId {
        if self.is_null { VersionId::Null } else { self.unique_id(at) }
    }
    /// An id that tells the file version from all others of its top.
    pub(crate) fn unique_id(&self, at: &EditionKey) -> VersionId {
        self.file.map_or(VersionId::Marker(at.order / 2), VersionId::File)
    }
}

impl Sums {
    /// What a file version adds to the totals of its top and of the directories above.
    pub(crate) fn of_file_version(file: Option<&Entry>) -> Self {
        Self { versions: 1, version_bytes: file.map_or(0, |file| file.own_sums().bytes), ..Self::default() }
    }
}

impl Entry {
    pub fn has_versions(&self) -> bool {
        self.more.versioning != Versioning::Off
    }
    pub fn file_version_key(&self) -> Option<&EditionKey> {
        if let Place::Edition { at } = &self.place { Some(at) } else { None }
    }
    /// Guard immutable_changed: whatever changes a file or its names calls this, for administrators too.
    pub(crate) fn check_is_mutable(&self) -> Result<(), Rejected> {
        if self.more.is_immutable { Err(refusal(VersionRule::Immutable, self.id)) } else { Ok(()) }
    }
    pub(crate) fn check_attribute_is_mutable(&self, name: &str) -> Result<(), Rejected> {
        if name == TAGS { Ok(()) } else { self.check_is_mutable() }
    }
}

pub fn refusal(rule: VersionRule, what: impl Display) -> Rejected {
    Rejected::Versions { what: what.to_string(), rule, until: UnixMs::default() }
}

stored_as! {
    VersionRule as u8: |rule| *rule as u8, Self::from_tag;
    RetentionMode as bool: |mode| *mode == Self::Compliance, |flag| Some(Self::compliance_if(flag));
}

impl Encodable for Versioning {
    fn encode_into(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Off => 0,
            Self::On => 1,
            Self::Suspended => 2,
        });
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        [Self::Off, Self::On, Self::Suspended].get(usize::from(u8::decode_from(bytes)?)).copied()
    }
}

impl Encodable for VersionId {
    fn encode_into(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Null => out.push(0),
            Self::File(id) => (1_u8, id).encode_into(out),
            Self::Marker(id) => (2_u8, id).encode_into(out),
        }
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        match u8::decode_from(bytes)? {
            0 => Some(Self::Null),
            1 => EntryId::decode_from(bytes).map(Self::File),
            2 => u64::decode_from(bytes).map(Self::Marker),
            _ => None,
        }
    }
}
