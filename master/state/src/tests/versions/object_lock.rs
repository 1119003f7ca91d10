//! What an object lock refuses, also to administrators.

use std::collections::{BTreeMap, BTreeSet};

use gfs_fuzz::Dice;
use gfs_proto::id::ChunkIndex;
use gfs_proto::versions::RetentionMode::{self, Compliance, Governance};

use super::*;
use crate::fuzz::generator::{Generator, Scope, versioned_trees};
use crate::lookup::file_versions;
use crate::metadata::extended_attributes;
use crate::schema::codec::decode;
use crate::schema::file_versions::{DefaultRetention, ObjectLock, ProtectionChange, Retention};
use crate::tests::generated::invariants::bytes_of_seed;
use crate::tests::user_sessions::user;
use crate::{Chunk, Table, View};

fn lock(path: &str) -> Command {
    Command::SetVersions {
        at: at(path),
        versioning: None,
        lock: Some(ObjectLock { default: None, longest_ms: 1000 }),
    }
}
fn until(mode: RetentionMode, until: u64) -> Option<Retention> {
    Some(Retention { mode, until: UnixMs::from_raw(until) })
}
fn retain(retention: Option<Retention>, bypasses_governance: bool) -> Command {
    let change = ProtectionChange { retention: Some(retention), legal_hold: None, bypasses_governance };
    Command::Retain { at: at("/v/f"), version: None, change }
}
fn remove_with_bypass(file: VersionId) -> Command {
    let options = VersionRemoval { bypasses_governance: true, ..VersionRemoval::default() };
    Command::RemoveVersion { at: at("/v/f"), version: file, options }
}

/// `/v` is locked, and has the file `f`.
fn locked_world(changes: Changes) -> (World, VersionId) {
    let mut world = World::with_versions();
    world.propose_own(lock("/v")).unwrap();
    world.propose_own(publish("/v/f", changes)).unwrap();
    let file = VersionId::File(world.entry_at("/v/f").unwrap().id);
    (world, file)
}

#[test]
fn only_an_administrator_locks_and_only_an_empty_directory() {
    let mut world = World::with_versions();
    world.run_lines("change /v owner=1000");
    assert!(matches!(world.propose_as(&user(1000, &[]), lock("/v")), Err(Rejected::Denied { .. })));
    world.put("/v/f");
    assert_eq!(rule(world.propose_own(lock("/v"))), Some(VersionRule::LockNeedsEmpty));
    assert_eq!(rule(world.propose_own(retain(None, false))), Some(VersionRule::NoLock));
    let held = Changes { legal_hold: Some(true), ..Changes::default() };
    assert_eq!(rule(world.propose_own(publish("/v/g", held))), Some(VersionRule::NoLock));
}

#[test]
fn locked_directory_takes_only_finished_uploads() {
    let (mut world, _) = locked_world(Changes::default());
    world.run_lines(
        "mkdir /v/d
         create /g
         mkdir /a
         make -p file /v/.gfs-uploads/u
         xattr /v/f trusted.gfs.s3.tags 1",
    );
    for line in
        ["create /v/g", "make link:/g /v/g", "mv /g /v/g", "link /g /v/g", "snapshot /g /v/g", "mv /a /v/a"]
    {
        world.assert_refuses(line, VersionRule::OnlyUploads);
    }
    for line in [
        "mv /v/f /h",
        "move /v/f /v/f length=0",
        "link /v/f /h",
        "add e3 0 1 1",
        "truncate e3 0",
        "change /v/f mode=0",
        "change /v/f replication=1",
        "xattr /v/f trusted.gfs.s3 1",
    ] {
        world.assert_refuses(line, VersionRule::Immutable);
    }
    for line in ["mv /v /w", "mv /v/d /v/e", "rm -r /v"] {
        world.assert_refuses(line, VersionRule::HoldsLock);
    }
    assert_eq!(
        rule(world.propose_own(set_versions("/v", Versioning::Suspended))),
        Some(VersionRule::LockNeedsVersions)
    );
    world.run_lines("change /v/f replication=4; mv -f /v/.gfs-uploads/u /v/f");
    assert!(world.entry_at("/v/f").unwrap().more.is_immutable);
}

#[test]
fn upload_is_locked_only_when_nobody_can_write_it() {
    let (mut world, _) = locked_world(Changes::default());
    world.run_lines("make -p file /v/.gfs-uploads/u; add e5 0 1 1; confirm c1 v1 9");
    let is_early = |world: &mut World, line| world.line(line).ends_with("c1 may still be written");
    assert!(is_early(&mut world, "move /v/.gfs-uploads/u /v/g length=7"));
    world.run_lines("revoke c1 v1 1 1 1; confirm c1 v2 9");
    assert!(is_early(&mut world, "move /v/.gfs-uploads/u /v/g"));
    world.run_lines("move /v/.gfs-uploads/u /v/g length=7; finish c1 v2/5 3");
    world.assert_refuses("expect e5 0 c1", VersionRule::Immutable);
    world.assert_refuses("grant c1 v2 1 1 1", VersionRule::Immutable);
    assert_eq!(world.entry_at("/v/g").unwrap().length(), Some(7));
}

#[test]
fn writer_of_a_snapshot_does_not_take_over_a_locked_chunk() {
    let (mut world, _) = locked_world(Changes::default());
    world.run_lines("make -p file /v/.gfs-uploads/u; add e5 0 1 1; confirm c1 v1 9");
    world.run_lines(
        "revoke c1 v1 1 1 1
         confirm c1 v2 9
         move /v/.gfs-uploads/u /v/g length=7
         snapshot /v/g /x",
    );
    assert!(world.line("expect e6 0 c1").contains("belongs to several files"));
}

#[test]
fn default_retention_waits_for_a_known_date() {
    let mut world = World::with_versions();
    let default = Some(DefaultRetention { mode: Compliance, period_ms: 500, is_in_years: false });
    let lock = Some(ObjectLock { default, longest_ms: 0 });
    world.propose_own(Command::SetVersions { at: at("/v"), versioning: None, lock }).unwrap();
    world.now = 0;
    assert_eq!(world.propose_own(publish("/v/f", Changes::default())), Err(Rejected::DateUnknown {}));
    world.now = 9000;
    world.put("/v/f");
    assert_eq!(world.entry_at("/v/f").unwrap().more.retention, until(Compliance, 9500));
}

#[test]
fn compliance_only_grows_and_ends_by_a_known_date() {
    let (mut world, file) = locked_world(Changes { retention: until(Compliance, 500), ..Changes::default() });
    for weaker in [None, until(Compliance, 499), until(Governance, 900)] {
        assert_eq!(rule(world.propose_own(retain(weaker, true))), Some(VersionRule::Compliance));
    }
    assert_eq!(rule(world.propose_own(retain(until(Compliance, 1002), false))), Some(VersionRule::TooLong));
    world.propose_own(retain(until(Compliance, 600), false)).unwrap();
    // The clocks were wrong for a while. At the date 0 the leader does not know the time.
    world.run_lines("now 99999; rm /v/f");
    for now in [0, 600] {
        world.now = now;
        assert_eq!(rule(world.propose_own(remove_with_bypass(file))), Some(VersionRule::Compliance));
    }
    world.now = 601;
    world.propose_own(remove_version("/v/f", file)).unwrap();
    assert_eq!(world.trash_paths(), ["/v/f"]);
}

#[test]
fn governance_yields_only_to_an_administrator_who_asks() {
    let (mut world, file) =
        locked_world(Changes { retention: until(Governance, 5000), ..Changes::default() });
    world.run_lines("change /v owner=1000");
    assert_eq!(rule(world.propose_own(remove_version("/v/f", file))), Some(VersionRule::Governance));
    assert_eq!(
        rule(world.propose_as(&user(1000, &[]), remove_with_bypass(file))),
        Some(VersionRule::Governance)
    );
    assert_eq!(rule(world.propose_own(retain(until(Governance, 400), false))), Some(VersionRule::Governance));
    assert_eq!(rule(world.propose_own(retain(until(Governance, 1), true))), Some(VersionRule::InThePast));
    world.propose_own(retain(until(Governance, 400), true)).unwrap();
    world.propose_own(remove_with_bypass(file)).unwrap();
}

#[test]
fn legal_hold_does_not_yield_to_a_bypass() {
    let (mut world, file) =
        locked_world(Changes { legal_hold: Some(true), owner: Some(1000), ..Changes::default() });
    assert_eq!(rule(world.propose_own(remove_with_bypass(file))), Some(VersionRule::LegalHold));
    let change = ProtectionChange { legal_hold: Some(false), ..ProtectionChange::default() };
    let end = Command::Retain { at: at("/v/f"), version: None, change };
    assert!(matches!(world.propose_as(&user(1000, &[]), end.clone()), Err(Rejected::Denied { .. })));
    world.propose_own(end).unwrap();
    world.propose_own(remove_version("/v/f", file)).unwrap();
    world.run_lines("rm /v");
}

/// A version under a compliance retention, as far as it may never change, and what may only grow.
#[derive(Debug)]
struct Retained {
    fixed: String,
    until: UnixMs,
    replicas: u32,
}

fn retained_versions(view: &dyn View) -> BTreeMap<EntryId, Retained> {
    let rows = view.scan(Table::Entry, &[], &[0xff; 9], usize::MAX);
    let entries = rows.iter().filter(|(key, _)| key.len() == 8).map(|(_, row)| decode::<Entry>(row).unwrap());
    let describe = |file: Entry| {
        let until = file.more.retention.filter(|retention| retention.mode == Compliance)?.until;
        let path = read::path_of(view, file.id).unwrap().or(file_versions::former_path(view, &file).unwrap());
        let chunks = read::file_chunks(view, file.id, ChunkIndex::default(), 100).unwrap();
        let is_writable =
            |chunk: &Chunk| chunk.lease.is_some() || chunk.pending.as_ref().is_some_and(|grant| grant.writer);
        let content: Vec<_> = chunks.iter().map(|(_, chunk)| (chunk.handle, is_writable(chunk))).collect();
        let replicas = chunks.iter().map(|(_, chunk)| chunk.goal).fold(file.replication, u32::min);
        let attributes = (file.length(), file.modified_ns(), file.mode(), file.more.owner, file.more.group);
        let fixed =
            format!("{path:?} {content:?} {attributes:?} {:?}", extended_attributes::list(view, file.id));
        Some((file.id, Retained { fixed, until, replicas }))
    };
    entries.filter_map(describe).collect()
}

#[test]
fn random_commands_never_change_a_version_under_compliance() {
    let (mut refusals, mut commands) = (Vec::new(), BTreeSet::new());
    for seed in 0..150 {
        let level = if seed % 2 == 0 { VERSIONS_LEVEL } else { crate::schema::command::LEVEL };
        let mut world = world_at_cluster_version(level.into());
        let bytes = bytes_of_seed(seed);
        let (mut dice, mut generator) =
            (Dice::new(&bytes), Generator::new(Scope::AllCommands, versioned_trees()));
        let mut before = BTreeMap::<EntryId, Retained>::new();
        while let Some(proposal) = generator.next_proposal(&mut dice, &world.memory) {
            refusals.extend(rule(world.apply(&proposal).reply).filter(|rule| !refusals.contains(rule)));
            commands.extend((before.len() >= 4).then(|| proposal.command.tag()));
            let after = retained_versions(&world.memory);
            for (id, old) in before.iter().filter(|(_, old)| old.until >= proposal.now) {
                let is_intact = |new: &Retained| {
                    new.fixed == old.fixed && new.until >= old.until && new.replicas >= old.replicas
                };
                assert!(
                    after.get(id).is_some_and(is_intact),
                    "seed {seed}, {proposal}: {old:?} became {:?}",
                    after.get(id)
                );
            }
            before = after;
        }
        assert!(before.len() >= 4, "seed {seed} has locked nothing");
    }
    // These two need a group without files, or a volume, which no locked directory can have.
    let is_needed = |name: &str| !["BecomeVolume", "ChangeVolume"].contains(&name);
    let untried: Vec<_> =
        Command::TAGS.iter().filter(|(tag, name)| is_needed(name) && !commands.contains(tag)).collect();
    assert!(untried.is_empty(), "{untried:?}");
    for tried in
        [VersionRule::Compliance, VersionRule::Immutable, VersionRule::OnlyUploads, VersionRule::HoldsLock]
    {
        assert!(refusals.contains(&tried), "{tried:?} was never tried");
    }
}
