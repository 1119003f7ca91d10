//! How to make the commands of versions and object locks from random values.

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{RetentionMode, VersionId, Versioning};
use gfs_state::lookup::{file_versions, read};
use gfs_state::schema::file_versions::{
    DefaultRetention, ObjectLock, ProtectionChange, Retention, VersionRemoval,
};
use gfs_state::{Address, Changes, Command, Condition, Entry};

use super::pick::Pick;

/// An opening for a cluster without files. `/a/b` is locked, and its files have a compliance retention of a day. `/b` only has
/// versions. Each has old versions, a marker, and an unfinished upload.
pub(crate) fn versioned_trees() -> Vec<Command> {
    let path = |text: &str| FilePath::parse(text).unwrap_or_else(|_| FilePath::root());
    let default =
        DefaultRetention { mode: RetentionMode::Compliance, period_ms: 86_400_000, is_in_years: false };
    let lock = ObjectLock { default: Some(default), longest_ms: 0 };
    let day = Retention { mode: default.mode, until: UnixMs::from_raw(default.period_ms) };
    let mut commands = vec![
        Command::OpenSession { nonce: [0; 16] },
        Command::OpenDrafts { count: 16, given_up: Vec::new() },
    ];
    let mut handles = (6..).map(ChunkHandle::from_raw);
    for (top, lock) in [("/a/b", Some(lock)), ("/b", None)] {
        for directory in ["c", ".gfs-uploads"] {
            commands.push(Command::Mkdir { path: path(&format!("{top}/{directory}")), parents: true });
        }
        commands.push(Command::SetVersions {
            at: Address::from(&path(top)),
            versioning: Some(Versioning::On),
            lock,
        });
        for (key, handle) in ["a", "a", "c/a", "c/b", ".gfs-uploads/a"].into_iter().zip(&mut handles) {
            // An opening has no date, from which the default could count.
            let retention = lock.filter(|_| !key.starts_with('.')).map(|_| day);
            commands.push(Command::Publish {
                at: Address::from(&path(&format!("{top}/{key}"))),
                replace: true,
                condition: Condition::default(),
                length: 5,
                handle,
                members: vec![ServerId::from_raw(1)],
                changes: Changes { retention, ..Changes::default() },
            });
        }
        commands.push(Command::Delete { path: path(&format!("{top}/c/b")), recursive: false });
    }
    commands
}

pub(super) fn retention(pick: &mut Pick<'_, '_>) -> Retention {
    let until = UnixMs::from_raw(pick.soon().raw().saturating_add(pick.number(3).saturating_mul(50_000_000)));
    Retention { mode: RetentionMode::compliance_if(pick.coin()), until }
}

/// Usually a version that exists.
fn version(pick: &mut Pick<'_, '_>, top: &Entry) -> (Address, VersionId) {
    let rows = if pick.one_in(3) { Vec::new() } else { file_versions::first_rows(pick.view, top.id, 20) };
    if let Some((at, file_version)) =
        pick.usually_one_of(rows).and_then(|row| file_versions::decode_file_version(&row).ok())
        && let Ok(path) = FilePath::parse(&format!("/{}", at.key))
    {
        return (Address { base: top.id, path, follow: false }, file_version.id(&at));
    }
    let path = pick.existing_path();
    let id = read::stat(pick.view, &path).map_or(VersionId::Null, |entry| VersionId::File(entry.id));
    (Address::from(&path), if pick.one_in(8) { VersionId::Marker(pick.number(40)) } else { id })
}

fn set_versions(pick: &mut Pick<'_, '_>) -> Command {
    let at = Address::of_id(pick.id_of_entry_that(Entry::is_directory));
    let versioning = [None, Some(Versioning::On), Some(Versioning::Suspended), Some(Versioning::Off)];
    let mode = RetentionMode::compliance_if(pick.coin());
    let default =
        pick.coin().then(|| DefaultRetention { mode, period_ms: pick.number(300), is_in_years: false });
    let lock = pick.one_in(3).then(|| ObjectLock { default, longest_ms: pick.number(3).saturating_mul(200) });
    Command::SetVersions { at, versioning: versioning[pick.dice.index(versioning.len())], lock }
}

pub(super) fn any_command(pick: &mut Pick<'_, '_>) -> Command {
    let Some(top) = pick.entry_that(Entry::has_versions) else { return set_versions(pick) };
    let (at, version) = version(pick, &top);
    let bypasses_governance = pick.coin();
    match pick.dice.below(10) {
        0 => set_versions(pick),
        1 => Command::MarkDeleted { at },
        2 => Command::MarkDeleted { at: pick.target_address() },
        3 | 4 => Command::RestoreVersion { at, version: (!pick.one_in(4)).then_some(version) },
        5 | 6 => {
            let retention = pick.coin().then(|| pick.coin().then(|| retention(pick)));
            let legal_hold = pick.coin().then(|| pick.coin());
            Command::Retain {
                at,
                version: Some(version),
                change: ProtectionChange { retention, legal_hold, bypasses_governance },
            }
        }
        _ => {
            let (only_if_old, only_if_alone) = (pick.one_in(8), pick.one_in(8));
            let options = VersionRemoval {
                only_if_old,
                only_if_alone,
                bypasses_governance,
                for_directories: Vec::new(),
            };
            Command::RemoveVersion { at, version, options }
        }
    }
}
