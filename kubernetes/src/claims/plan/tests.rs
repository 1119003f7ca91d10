//! Tests of the decisions, on objects as the API server writes them.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::new_claims::PROVISIONER;
use super::snapshots::SNAPSHOT_IS_GONE;
use super::*;
use crate::claims::layout::Kind;
use crate::claims::manifests::FINALIZER;
use crate::claims::objects::{CONTENT_FINALIZER, Claim, SNAPSHOT_GROUP};
use crate::claims::world::{Audit, Snapshots};

const DRIVER: &str = "gfs.storage.gfs";
const NOTHING: [&str; 0] = [];

fn uid(number: u8) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}

fn name(number: u8) -> Name {
    Name::of_uid(Kind::Volume, &uid(number)).unwrap()
}

fn merge(into: &mut Value, changes: Value) {
    match changes {
        Value::Object(fields) => fields.into_iter().for_each(|(key, value)| merge(&mut into[key], value)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            *into = changes
        }
    }
}

fn object<T: DeserializeOwned>(mut base: Value, changes: Value) -> T {
    merge(&mut base, changes);
    serde_json::from_value(base).unwrap()
}

fn deleted() -> Value {
    json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})
}

fn request(size: &str) -> Value {
    json!({"spec": {"resources": {"requests": {"storage": size}}}})
}

fn copy_of(group: Option<&str>, kind: &str, name: &str) -> Value {
    json!({"spec": {"dataSourceRef": {"apiGroup": group, "kind": kind, "name": name}}})
}

fn with(mut first: Value, second: Value) -> Value {
    merge(&mut first, second);
    first
}

impl World {
    fn sample() -> Self {
        let class = json!({"metadata": {"name": "gfs"}, "provisioner": DRIVER, "reclaimPolicy": "Delete"});
        let classes = vec![object(class, json!({}))];
        Self { driver: DRIVER.to_owned(), namespace: "storage".to_owned(), classes, ..Self::default() }
    }

    /// Adds or replaces the claim `apps/claim-NUMBER`.
    fn claim(&mut self, number: u8, changes: Value) {
        let base = json!({
            "metadata": {
                "namespace": "apps", "name": format!("claim-{number}"), "uid": uid(number),
                "annotations": {PROVISIONER: DRIVER},
            },
            "spec": {"storageClassName": "gfs", "accessModes": ["ReadWriteMany"]},
        });
        self.claims.insert(uid(number), object::<Claim>(with(base, request("2Gi")), changes));
    }

    fn bound_claim(&mut self, number: u8, changes: Value) {
        let bound = json!({
            "spec": {"volumeName": name(number).as_str()}, "status": {"phase": "Bound", "capacity": {"storage": "2Gi"}},
        });
        self.claim(number, with(bound, changes));
    }

    /// Adds or replaces the volume that the claim with this number gets.
    fn volume(&mut self, number: u8, changes: Value) {
        let base = with(manifest(number).to_json(), json!({"status": {"phase": "Bound"}}));
        let volume: Volume = object(base, changes);
        self.volumes.insert(volume.metadata.name.clone(), volume);
    }

    fn with_bound_volume() -> Self {
        let mut world = Self::sample();
        world.bound_claim(1, json!({}));
        world.volume(1, json!({}));
        world.secrets.insert(name(1));
        world
    }

    fn release(&mut self, number: u8, changes: Value) {
        self.claims.remove(&uid(number));
        self.volume(number, with(json!({"status": {"phase": "Released"}}), changes));
    }

    /// Adds the snapshot `apps/snapshot-NUMBER` of the first volume, and its content.
    fn snapshot(&mut self, number: u8, changes: Value) {
        let link =
            json!({"namespace": "apps", "name": format!("snapshot-{number}"), "uid": uid(number + 100)});
        let content = json!({
            "metadata": {"name": format!("content-{number}"), "uid": uid(number), "finalizers": [CONTENT_FINALIZER]},
            "spec": {
                "driver": DRIVER, "deletionPolicy": "Delete", "volumeSnapshotRef": link,
                "source": {"volumeHandle": name(1).as_str()},
            },
        });
        let status = json!({"status": {"boundVolumeSnapshotContentName": format!("content-{number}")}});
        let all = self.snapshots.get_or_insert_with(Snapshots::default);
        all.snapshots.push(object(json!({"metadata": link}), status));
        all.contents.retain(|content| content.metadata.uid != uid(number));
        all.contents.push(object(content, changes));
    }

    /// The plan, as the name of each step with the last digit of its subject, and the text of each obstacle.
    fn outcome(&self) -> Vec<String> {
        let plan = plan(self);
        let steps = plan.work.iter().map(|work| {
            let text = format!("{:?}", work.step);
            format!(
                "{} {}",
                text.split(['(', ' ']).next().unwrap(),
                work.step.subject().chars().last().unwrap()
            )
        });
        steps.chain(plan.notices.iter().map(|notice| format!("{:?}", notice.obstacle))).collect()
    }

    #[track_caller]
    fn assert_obstacle(&self, kind: &str, words: &str) {
        let outcome = self.outcome();
        assert!(matches!(&outcome[..], [one] if one.starts_with(kind) && one.contains(words)), "{outcome:?}");
    }

    fn only_step(&self) -> Step {
        let mut work = plan(self).work;
        assert_eq!(work.len(), 1, "{:?}", self.outcome());
        work.remove(0).step
    }

    fn new_volume(&self) -> NewVolume {
        let Step::Provision(new) = self.only_step() else { panic!("{:?}", self.outcome()) };
        *new
    }
}

fn manifest(number: u8) -> VolumeManifest {
    let mut world = World::sample();
    world.claim(number, json!({}));
    world.new_volume().manifest
}

#[test]
fn new_claim_gets_a_quota_and_the_settings_of_its_class() {
    let mut world = World::sample();
    world.classes[0].parameters.insert("replication".to_owned(), "2".to_owned());
    world.claim(1, request("10Mi"));
    let new = world.new_volume();
    assert_eq!(new.settings, ["replication=2", "trash=0s", "max-entries=none", "max-bytes=1073741824"]);
    assert_eq!((new.manifest.name, new.manifest.claim.uid, new.source), (name(1), uid(1), None));
}

#[test]
fn claims_of_others_are_left_alone() {
    let other_driver = json!({"metadata": {"annotations": {PROVISIONER: "other"}}});
    for changes in [other_driver, deleted(), json!({"spec": {"volumeName": "mine"}})] {
        let mut world = World::sample();
        world.claim(1, changes);
        assert_eq!(world.outcome(), NOTHING);
    }
    let mut world = World::sample();
    world.classes[0].provisioner = "other".to_owned();
    world.claim(1, json!({}));
    world.assert_obstacle("Waiting", "no storage class");
}

#[test]
fn impossible_claims_are_refused_with_the_reason() {
    let refusals = [
        (json!({"volumeMode": "Block"}), "block"),
        (json!({"selector": {"matchLabels": {"a": "b"}}}), "selector"),
        (json!({"volumeAttributesClassName": "gold"}), "attributes"),
        (json!({"resources": {"requests": {"storage": "9E18"}, "limits": {"storage": "1Mi"}}}), "limit"),
        (json!({"resources": {"requests": {"storage": "100E"}}}), "not a valid size"),
        (
            json!({"dataSourceRef": {"kind": "PersistentVolumeClaim", "name": "a", "namespace": "b"}}),
            "namespace",
        ),
    ];
    for (spec, words) in refusals {
        let mut world = World::sample();
        world.claim(1, json!({"spec": spec}));
        world.assert_obstacle("Refused", words);
    }
    let mut world = World::sample();
    world.classes[0].parameters.insert("replicas".to_owned(), "2".to_owned());
    world.claim(1, json!({}));
    world.assert_obstacle("Refused", "replication, trash");
}

#[test]
fn interrupted_provisioning_goes_on_where_it_was() {
    let mut world = World::sample();
    world.claim(1, json!({}));
    world.audit = Some(Audit { unfinished: vec![name(1)], ..Audit::default() });
    assert_eq!(world.outcome(), ["Provision 1"]);
    world.volume(1, json!({}));
    assert_eq!(world.outcome(), ["GiveToken 1"]);
    world.audit = Some(Audit { users: [name(1)].into(), ..Audit::default() });
    assert_eq!(world.outcome(), ["GiveToken 1"]);
    world.secrets.insert(name(1));
    assert_eq!(world.outcome(), NOTHING);
}

#[test]
fn claim_deleted_half_way_leaves_nothing() {
    let mut world = World::sample();
    world.audit = Some(Audit { unfinished: vec![name(1)], ..Audit::default() });
    assert_eq!(world.outcome(), ["RemoveUnfinished 1"]);
    world.release(1, json!({}));
    assert_eq!(world.outcome(), ["Delete 1"]);
}

#[test]
fn token_is_replaced_only_if_it_is_lost_or_refused() {
    let mut world = World::with_bound_volume();
    assert_eq!(world.outcome(), NOTHING);
    world.audit = Some(Audit::default());
    assert_eq!(world.outcome(), ["GiveToken 1"]);
    world.audit = Some(Audit { users: [name(1)].into(), sample: [name(1)].into(), unfinished: Vec::new() });
    assert_eq!(world.outcome(), ["CheckToken 1"]);
}

#[test]
fn token_stays_while_anything_names_it() {
    let mut world = World::with_bound_volume();
    world.volumes.clear();
    assert_eq!(world.outcome(), NOTHING, "the claim is still in use");
    world.claims.clear();
    world.volume(1, json!({"metadata": {"name": "by-hand"}}));
    assert_eq!(world.outcome(), NOTHING, "another volume uses the Secret");
    world.volumes.clear();
    assert_eq!(world.outcome(), ["RemoveToken 1"]);
}

#[test]
fn enlarging_is_repeated_until_the_claim_shows_it() {
    let mut world = World::with_bound_volume();
    world.bound_claim(1, request("3Gi"));
    assert!(matches!(world.only_step(), Step::Enlarge { bytes, .. } if bytes == 3 << 30));
    world.volume(1, json!({"spec": {"capacity": {"storage": "5Gi"}}}));
    assert!(matches!(world.only_step(), Step::Enlarge { bytes, .. } if bytes == 5 << 30), "it never shrinks");
    world.bound_claim(1, with(request("3Gi"), json!({"status": {"capacity": {"storage": "5Gi"}}})));
    assert_eq!(world.outcome(), ["SaveManifest 1"]);
}

#[test]
fn claim_made_again_gets_another_directory() {
    let mut world = World::with_bound_volume();
    world.release(1, json!({}));
    world.claim(2, json!({"metadata": {"name": "claim-1"}}));
    assert_eq!(world.outcome(), ["Provision 2", "Delete 1"]);
}

#[test]
fn volume_deleted_before_its_claim_follows_its_policy() {
    let mut world = World::with_bound_volume();
    world.volume(1, deleted());
    assert_eq!(world.outcome(), NOTHING);
    world.claims.clear();
    assert_eq!(world.outcome(), NOTHING, "it is not released yet");
    world.release(1, deleted());
    assert_eq!(world.outcome(), ["Delete 1"]);
    let retained = with(deleted(), json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    world.release(1, retained.clone());
    assert_eq!(world.outcome(), ["SaveManifest 1"]);
    let saved = json!({"metadata": {"annotations": {"gfs/saved": "apps/claim-1 2Gi released"}}});
    world.release(1, with(retained, saved));
    assert_eq!(world.outcome(), ["Retain 1"]);
}

#[test]
fn volume_given_to_another_claim_is_not_deleted() {
    let mut world = World::with_bound_volume();
    world.release(1, json!({"spec": {"claimRef": {"name": "claim-2", "uid": ""}}}));
    assert_eq!(world.outcome(), ["SaveManifest 1"]);
    world.claim(2, json!({"spec": {"volumeName": name(1).as_str()}}));
    world.release(1, json!({"spec": {"claimRef": {"name": "claim-2", "uid": uid(2)}}}));
    assert_eq!(world.outcome(), ["SaveManifest 1"]);
}

#[test]
fn hand_made_volume_never_deletes_a_directory() {
    let others_data = json!({"spec": {"csi": {"volumeAttributes": {"path": name(1).finished().data()}}}});
    for changes in [others_data.clone(), with(others_data, json!({"metadata": {"name": "by-hand"}}))] {
        let mut world = World::with_bound_volume();
        world.release(2, changes.clone());
        world.assert_obstacle("Refused", "made by hand");
        world.release(2, with(changes, deleted()));
        assert!(matches!(world.only_step(), Step::Retain(_)));
    }
}

#[test]
fn directory_stays_while_another_volume_leads_into_it() {
    let mut world = World::with_bound_volume();
    let path = format!("{}/reports/", name(1).finished().data());
    world.volume(
        2,
        json!({"metadata": {"name": "by-hand"}, "spec": {"csi": {"volumeAttributes": {"path": path}}}}),
    );
    world.release(1, json!({}));
    world.assert_obstacle("Waiting", "by-hand");
    world.volumes.remove("by-hand");
    assert_eq!(world.outcome(), ["Delete 1"]);
}

#[test]
fn volumes_of_another_release_are_left_alone() {
    let mut world = World::sample();
    world.release(1, json!({"spec": {"csi": {"driver": "gfs.other.gfs"}}}));
    assert_eq!(world.outcome(), NOTHING);
    world.bound_claim(1, json!({}));
    world.claim(2, copy_of(None, "PersistentVolumeClaim", "claim-1"));
    world.assert_obstacle("Refused", "not made by a storage class of this gfs");
}

#[test]
fn clone_needs_a_finished_source_that_fits() {
    let (mut world, clone) = (World::with_bound_volume(), copy_of(None, "PersistentVolumeClaim", "claim-1"));
    world.claim(2, clone.clone());
    assert_eq!(world.new_volume().source, Some(name(1)));
    world.claim(2, with(clone.clone(), request("1Gi")));
    world.assert_obstacle("Refused", "at least 2Gi");
    world.claim(2, with(clone.clone(), json!({"metadata": {"namespace": "elsewhere"}})));
    world.assert_obstacle("Waiting", "does not exist");
    world.claim(2, clone);
    world.secrets.clear();
    assert!(matches!(world.only_step(), Step::GiveToken(_)));
}

#[test]
fn claim_that_names_anothers_volume_is_no_source() {
    let mut world = World::with_bound_volume();
    world.claim(2, json!({"spec": {"volumeName": name(1).as_str()}}));
    world.claim(3, copy_of(None, "PersistentVolumeClaim", "claim-2"));
    world.assert_obstacle("Waiting", "has no volume yet");
}

#[test]
fn saved_manifest_binds_by_name_and_owns_its_directory() {
    let saved: Volume = object(manifest(1).to_saved_json(), json!({}));
    assert_eq!((saved.spec.claim_ref.name.as_str(), saved.spec.claim_ref.uid.as_str()), ("claim-1", ""));
    assert!(
        saved.spec.persistent_volume_reclaim_policy == "Retain" && saved.metadata.has_finalizer(FINALIZER)
    );
    let mut world = World::sample();
    world.volumes.insert(saved.metadata.name.clone(), saved);
    assert_eq!(world.outcome(), ["GiveToken 1"]);
    let released = VolumeManifest { is_released: true, ..manifest(1) }.to_saved_json();
    assert_eq!(released["spec"]["claimRef"]["uid"], uid(1));
}

fn ready() -> Value {
    json!({"status": {"readyToUse": true, "restoreSize": 2_u64 << 30}})
}

fn ended() -> Value {
    with(deleted(), json!({"metadata": {"annotations": {SNAPSHOT_IS_GONE: "yes"}}}))
}

#[test]
fn snapshot_is_taken_once_and_restored_when_ready() {
    let mut world = World::with_bound_volume();
    world.claim(2, copy_of(Some(SNAPSHOT_GROUP), "VolumeSnapshot", "snapshot-5"));
    world.assert_obstacle("Waiting", "install the VolumeSnapshot resources");
    world.snapshot(5, json!({"metadata": {"finalizers": []}}));
    world.assert_obstacle("Waiting", "not ready");
    world.snapshot(5, json!({}));
    assert!(matches!(world.only_step(), Step::TakeSnapshot { source, .. } if source == name(1)));
    world.snapshot(5, ready());
    assert_eq!(world.new_volume().source, Name::of_uid(Kind::Snapshot, &uid(5)));
    world.snapshot(5, with(ready(), json!({"spec": {"volumeSnapshotRef": {"namespace": "elsewhere"}}})));
    world.assert_obstacle("Waiting", "has no content");
}

#[test]
fn snapshot_is_removed_only_with_its_last_content() {
    let removes = |world: &World| matches!(world.only_step(), Step::EndSnapshot { remove: Some(_), .. });
    let mut world = World::with_bound_volume();
    world.snapshot(5, with(ready(), deleted()));
    assert_eq!(world.outcome(), NOTHING, "its VolumeSnapshot is still there");
    world.snapshot(5, with(ended(), json!({"spec": {"deletionPolicy": "Retain"}})));
    assert!(!removes(&world));
    world.snapshot(5, ended());
    assert!(removes(&world));
    world.snapshot(
        6,
        with(ready(), json!({"spec": {"source": {"snapshotHandle": format!("snapshot-{}", uid(5))}}})),
    );
    assert!(!removes(&world));
}

#[test]
fn handle_of_a_snapshot_is_never_a_path() {
    let mut world = World::with_bound_volume();
    let source = json!({"spec": {"source": {"snapshotHandle": format!("../volumes/{}", name(1))}}});
    world.snapshot(5, source.clone());
    world.assert_obstacle("Refused", "snapshotHandle");
    world.snapshot(5, with(source, ended()));
    assert!(matches!(world.only_step(), Step::EndSnapshot { remove: None, .. }));
}

#[test]
fn unfinished_snapshot_stays_while_contents_are_unknown() {
    let mut world = World::sample();
    let unfinished = Name::of_uid(Kind::Snapshot, &uid(5)).into_iter().collect();
    world.audit = Some(Audit { unfinished, ..Audit::default() });
    assert_eq!(world.outcome(), NOTHING);
    world.snapshots = Some(Snapshots::default());
    assert_eq!(world.outcome(), ["RemoveUnfinished 5"]);
}

#[test]
fn file_system_type_of_a_class_is_ignored() {
    let mut world = World::sample();
    world.claim(1, json!({}));
    let plain = world.new_volume();
    world.classes[0].parameters.insert("csi.storage.k8s.io/fstype".to_owned(), "ext4".to_owned());
    assert_eq!(world.new_volume(), plain);
}

#[test]
fn error_of_a_snapshot_is_reported_once_and_is_not_final() {
    let mut world = World::sample();
    world.snapshot(5, json!({}));
    let error = plan(&world).snapshot_errors.remove(0);
    assert!(error.message.contains("is gone"), "{error:?}");
    world.snapshot(5, json!({"status": {"error": {"message": error.message}}}));
    assert!(plan(&world).snapshot_errors.is_empty());
    let mended = World { snapshots: world.snapshots, ..World::with_bound_volume() };
    assert_eq!(mended.only_step().awaited_content(), Some(error.content));
}

#[test]
fn plan_is_idle_unless_something_is_under_way() {
    let mut world = World::with_bound_volume();
    world.audit = Some(Audit { users: [name(1)].into(), sample: [name(1)].into(), ..Audit::default() });
    world.claim(2, json!({"spec": {"volumeMode": "Block"}}));
    assert!(plan(&world).is_idle());
    for changes in [json!({}), json!({"spec": {"storageClassName": "missing"}})] {
        world.claim(2, changes);
        assert!(!plan(&world).is_idle());
    }
}
