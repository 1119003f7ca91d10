//! What masters and clients share about old versions of files and object locks (docs/use/versions.md).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::id::EntryId;
use crate::path::UNFINISHED_PREFIX;
use crate::time::UnixMs;
use crate::{Error, Result, pb};

/// The directory in which S3 gateways keep unfinished uploads.
pub const UPLOADS_DIRECTORY: &str = ".gfs-uploads";
/// Maximum number of versions in one page of a list, as in S3.
pub const VERSIONS_PAGE_MAX: u32 = 1000;

/// Whether this is the temporary name of a file whose upload is not finished.
pub fn is_unfinished(name: &str) -> bool {
    let digits = name.strip_prefix(UNFINISHED_PREFIX);
    digits.is_some_and(|digits| digits.len() == 16 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Whether the entry with this name, and all below it, belongs to unfinished uploads. Such files are no S3 objects, and
/// have no versions.
pub fn is_hidden_name(name: &str) -> bool {
    name == UPLOADS_DIRECTORY || is_unfinished(name)
}

/// Whether a directory keeps the files that are replaced or removed below it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Versioning {
    /// They go to the trash.
    #[default]
    Off,
    /// They become old versions.
    On,
    /// The old versions stay, but new files have the id `null` and replace each other.
    Suspended,
}

impl fmt::Display for Versioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::On => "on",
            Self::Suspended => "suspended",
        })
    }
}
impl From<pb::Versioning> for Versioning {
    fn from(versioning: pb::Versioning) -> Self {
        match versioning {
            pb::Versioning::Off => Self::Off,
            pb::Versioning::On => Self::On,
            pb::Versioning::Suspended => Self::Suspended,
        }
    }
}
impl From<Versioning> for pb::Versioning {
    fn from(versioning: Versioning) -> Self {
        match versioning {
            Versioning::Off => Self::Off,
            Versioning::On => Self::On,
            Versioning::Suspended => Self::Suspended,
        }
    }
}

/// Names one of the versions of a path. As text it is `null`, `e17` or `d17`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum VersionId {
    /// The file or delete marker that was made while versions were not on. A path has one at most.
    Null,
    /// The file with this id. This names a `null` version, too.
    File(EntryId),
    /// A delete marker.
    Marker(u64),
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::File(id) => id.fmt(f),
            Self::Marker(number) => write!(f, "d{number}"),
        }
    }
}
impl FromStr for VersionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let number =
            |digits: &str| digits.parse().ok().filter(|number| *number > 0 && !digits.starts_with('+'));
        let parsed = match text.strip_prefix('d') {
            _ if text == "null" => Some(Self::Null),
            Some(digits) => number(digits).map(Self::Marker),
            None => {
                number(text.strip_prefix('e').unwrap_or(text)).map(|id| Self::File(EntryId::from_raw(id)))
            }
        };
        parsed.ok_or_else(|| {
            Error::bad_argument(format!("{text:?} is not a version id: `gfs ls --versions` lists them"))
        })
    }
}
impl From<pb::VersionId> for VersionId {
    fn from(id: pb::VersionId) -> Self {
        match (id.file, id.marker) {
            (0, 0) => Self::Null,
            (0, marker) => Self::Marker(marker),
            (file, _) => Self::File(EntryId::from_raw(file)),
        }
    }
}
impl From<VersionId> for pb::VersionId {
    fn from(id: VersionId) -> Self {
        match id {
            VersionId::Null => Self::default(),
            VersionId::File(id) => Self { file: id.raw(), marker: 0 },
            VersionId::Marker(marker) => Self { file: 0, marker },
        }
    }
}

/// Who can end a retention early.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RetentionMode {
    /// Administrators, if they ask for it.
    Governance,
    /// Nobody.
    Compliance,
}

impl RetentionMode {
    /// The mode that a flag in a message means.
    pub fn compliance_if(is_compliance: bool) -> Self {
        if is_compliance { Self::Compliance } else { Self::Governance }
    }
}

impl fmt::Display for RetentionMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Governance => "governance",
            Self::Compliance => "compliance",
        })
    }
}

macro_rules! version_rules {
    ($($(#[$doc:meta])* $tag:literal $name:ident,)*) => {
        /// The rule of versions or object locks by which a call is refused. Names are sent, and tags are stored.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum VersionRule {
            $($(#[$doc])* $name = $tag,)*
        }
        impl VersionRule {
            /// The rule with this tag.
            pub fn from_tag(tag: u8) -> Option<Self> {
                match tag {
                    $($tag => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}
version_rules! {
    /// No directory above the path has versions.
    1 NoVersions,
    /// The path has no such version.
    2 NoSuchVersion,
    /// The version is a delete marker, but a file is needed.
    3 IsMarker,
    /// A directory with versions would be inside another one.
    4 Nested,
    /// Versions and the border of a volume don't go together, nor versions and the root.
    5 Border,
    /// Versions can't be turned off while there are old ones.
    6 HasVersions,
    /// A tree inside a directory with versions can't be removed in one step.
    7 WholeTree,
    /// A file that would become an old version can't be removed for good.
    8 Forever,
    /// The version comes from a directory that was more private than the one that has its name now.
    9 Private,
    /// No directory above the path has an object lock.
    10 NoLock,
    /// Only a directory without files and versions can be locked.
    11 LockNeedsEmpty,
    /// A locked directory keeps its versions on.
    12 LockNeedsVersions,
    /// A compliance retention would be longer than the directory allows.
    13 TooLong,
    /// The retention would be over already.
    14 InThePast,
    /// The version has a compliance retention.
    15 Compliance,
    /// The version has a governance retention, and the call does not bypass it.
    16 Governance,
    /// The version has a legal hold.
    17 LegalHold,
    /// A file in a locked directory can't be changed, moved or linked.
    18 Immutable,
    /// Only finished uploads get a name in a locked directory.
    19 OnlyUploads,
    /// The directory is locked, or lies above or in a locked one.
    20 HoldsLock,
    /// Orphans may be the content of locked files.
    21 LockedOrphans,
    /// The call takes a retention or a legal hold only for a file that it gives a name in a locked directory.
    22 NotANewFile,
    /// The file of a removed hard link has become an old version under another of its names.
    23 LinkToOldVersion,
}

impl VersionRule {
    /// Whether an object lock forbids the call, as opposed to a mistake in it.
    pub fn is_protection(self) -> bool {
        use VersionRule::*;
        matches!(
            self,
            Compliance | Governance | LegalHold | Immutable | OnlyUploads | HoldsLock | LockedOrphans
        )
    }

    /// What is so, and the next step. `until` is the date of the rules that have one.
    pub fn explain(self, until: UnixMs) -> String {
        let until = show_date(until);
        let text = match self {
            Self::NoVersions => {
                "no directory above it has versions: `gfs set DIRECTORY versions=on` turns them on"
            }
            Self::NoSuchVersion => "no such version: `gfs ls --versions` lists them",
            Self::IsMarker => "this version is a delete marker: `gfs ls --versions` lists the others",
            Self::Nested => {
                "a directory with versions can't be inside another one: `gfs set PATH` shows which one has them"
            }
            Self::Border => {
                "versions can't be turned on for the root or across a volume boundary: choose a directory below it"
            }
            Self::HasVersions => {
                "it has old versions: set versions=suspended, or turn them off when `gfs ls --versions` shows no old one"
            }
            Self::WholeTree => {
                "a directory above it has versions, so remove its files one by one: `gfs rm -r` of release 0.7 does that"
            }
            Self::Forever => {
                "a directory above it has versions: remove it as usual, or with `gfs rm --all-versions`"
            }
            Self::Private => {
                "this version comes from a more private directory: restrict the new one with `gfs chmod`, or use `gfs cat --id`"
            }
            Self::NoLock => {
                "no directory above it has an object lock: an administrator can lock an empty directory with `gfs set DIRECTORY lock=on`"
            }
            Self::LockNeedsEmpty => {
                "only a directory without files and versions can be locked: make a new one"
            }
            Self::LockNeedsVersions => "it has an object lock, so its versions must stay on",
            Self::TooLong => {
                return format!(
                    "a compliance retention must end by {until}: an administrator can raise the directory's longest-retention"
                );
            }
            Self::InThePast => "the retention date is in the past: choose a date in the future",
            Self::Compliance => {
                return format!(
                    "nobody can remove this version or shorten its compliance retention until {until}"
                );
            }
            Self::Governance => {
                return format!(
                    "this version is retained until {until}: an administrator can override that with --bypass-governance"
                );
            }
            Self::LegalHold => "this version has a legal hold: `gfs retain --legal-hold off` removes it",
            Self::Immutable => {
                "a file in a locked directory can't be changed, moved or linked: copy it with `gfs get`, and store a new \
                 version with `gfs put`"
            }
            Self::OnlyUploads => "a locked directory accepts only whole files: store the file with `gfs put`",
            Self::HoldsLock => {
                "an object lock prevents moving or removing this directory: copy it with `gfs get -r`, or empty the locked \
                 directory with `gfs rm -r --all-versions` when its retentions are over"
            }
            Self::LockedOrphans => {
                "orphaned chunks may be all that is left of locked files: add --even-locked to delete them anyway"
            }
            Self::LinkToOldVersion => {
                "this was a hard link to a file that is an old version of another path now: `gfs ls --versions` finds its id, and `gfs undelete --id` restores it; then repeat this"
            }
            Self::NotANewFile => "this call sets the retention only of a new file: use `gfs retain`",
        };
        text.to_owned()
    }
}

/// A date in UTC, rounded up to the second.
fn show_date(date: UnixMs) -> String {
    let seconds = i64::try_from(date.raw().div_ceil(1000)).ok();
    let shown =
        seconds.and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(&Rfc3339).ok());
    shown.unwrap_or_else(|| "after the year 9999".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_ids_round_trip_as_text_and_in_messages() {
        let ids = [VersionId::Null, VersionId::File(EntryId::from_raw(17)), VersionId::Marker(17)];
        assert_eq!(ids.map(|id| id.to_string()), ["null", "e17", "d17"]);
        for id in ids {
            assert_eq!((id.to_string().parse(), pb::VersionId::from(id).into()), (Ok(id), id));
        }
        for text in ["", "e", "d0", "e+1", "e-1", "NULL", "x17", "e18446744073709551616"] {
            assert!(text.parse::<VersionId>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_the_exact_names_of_uploads_are_hidden() {
        assert!(is_hidden_name(".gfs-uploads") && is_hidden_name(".gfs-put-0123456789abcdef"));
        assert!(![".gfs-x", ".gfs-uploads2", ".gfs-put-1", ".gfs"].into_iter().any(is_hidden_name));
    }

    #[test]
    fn refusal_names_the_second_after_which_a_retention_is_over() {
        let text = VersionRule::Compliance.explain(UnixMs::from_raw(1_800_000_000_001));
        assert!(text.ends_with("until 2027-01-15T08:00:01Z"), "{text}");
    }
}
