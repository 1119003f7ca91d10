//! Golden bytes of the rows of versions and object locks, and samples of their commands.

use expect_test::expect;
use gfs_fuzz::hex;
use gfs_proto::id::ChunkHandle;
use gfs_proto::versions::RetentionMode;

use super::*;
use crate::schema::attributes::FormerDirectory;
use crate::schema::file_versions::{
    self, DefaultRetention, Edition, EditionKey, ObjectLock, ProtectionChange, Retention,
};
use crate::tests::compatibility::golden_version_1::golden;
use crate::{Attributes, Place, Sums};

const ID: EntryId = EntryId::from_raw(4);
const TIME: UnixMs = UnixMs::from_raw(300);
const RETENTION: Option<Retention> = Some(Retention { mode: RetentionMode::Compliance, until: TIME });
const LOCK: Option<ObjectLock> = Some(ObjectLock {
    default: Some(DefaultRetention { mode: RetentionMode::Governance, period_ms: 5, is_in_years: true }),
    longest_ms: 300,
});

pub(in crate::tests) fn commands() -> Vec<Command> {
    let for_directories = vec![("a".to_owned(), vec![7])];
    let options =
        VersionRemoval { only_if_old: true, only_if_alone: true, bypasses_governance: true, for_directories };
    let change =
        ProtectionChange { retention: Some(RETENTION), legal_hold: Some(false), bypasses_governance: true };
    vec![
        Command::SetVersions { at: at("/v"), versioning: Some(Versioning::On), lock: LOCK },
        Command::MarkDeleted { at: at("/v/f") },
        Command::RemoveVersion { at: at("/v/f"), version: VersionId::Marker(300), options },
        Command::RestoreVersion { at: at("/v/f"), version: Some(VersionId::File(ID)) },
        Command::Retain { at: at("/v/f"), version: Some(VersionId::Null), change },
    ]
}

pub(in crate::tests) fn rejected() -> Vec<Rejected> {
    vec![
        Rejected::Versions { what: "/v".to_owned(), rule: VersionRule::Compliance, until: TIME },
        Rejected::Unfinished { file: ID, handle: ChunkHandle::from_raw(1) },
        Rejected::DateUnknown {},
    ]
}

#[test]
fn rows_of_versions_keep_their_golden_bytes() {
    let at = EditionKey { top: ID, key: "d/f".to_owned(), order: 301 };
    let directories = vec![FormerDirectory { id: ID, owner: 1, group: 2, mode: 0o700, had_quota: false }];
    let file_version = Edition {
        file: Some(ID),
        is_null: true,
        made_at: TIME,
        old_since: Some(TIME),
        directories,
        is_private: true,
    };
    let attributes = Attributes {
        versioning: Versioning::Suspended,
        lock: LOCK,
        has_version_id: true,
        is_immutable: true,
        retention: RETENTION,
        legal_hold: Some(false),
        ..Attributes::default()
    };
    let keys = [at.row_key(), file_versions::null_key(ID, "d/f"), file_versions::marker_key(ID, 301)];
    let encoded = [
        golden("edition", &file_version),
        golden("place", &Place::Edition { at }),
        golden("attributes", &attributes),
        golden("changes", &Changes { retention: RETENTION, legal_hold: Some(true), ..Changes::default() }),
        golden("sums", &Sums { versions: 1, version_bytes: 300, versioned: 2, locked: 3, ..Sums::default() }),
        keys.map(|key| hex(&key) + "\n").concat(),
    ];
    expect![[r#"
        edition              01010401ac0201ac0201040102c0030001
        place                01040403642f66ad02
        attributes           0117021801000501ac0219011a011b01ac021c00
        changes              010d01ac020e01
        sums                 01040105ac0206020703
        000000000000000407642f6600fffffffffffffed2
        000000000000000408642f66
        000000000000000409000000000000012d
    "#]]
    .assert_eq(&encoded.concat());
}
