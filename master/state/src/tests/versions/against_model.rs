//! Compares versions with a naive model of an S3 bucket, which has a stack of versions for each key.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::lookup::file_versions::{Version, VersionPath};
use crate::tests::config;

/// `-` sorts before the slash, and `0` after it.
const KEYS: [&str; 5] = ["d-", "d/e/y", "d/x", "d0", "é"];

#[derive(Clone, Copy, PartialEq, Debug)]
struct ModelVersion {
    id: VersionId,
    /// `None` for a marker.
    file: Option<EntryId>,
}

/// The versions of each key, the newest last.
#[derive(Default)]
struct Bucket {
    stacks: BTreeMap<&'static str, Vec<ModelVersion>>,
    is_on: bool,
}

impl Bucket {
    fn push(&mut self, key: &'static str, id: VersionId, file: Option<EntryId>) -> VersionId {
        let id = if self.is_on { id } else { VersionId::Null };
        let stack = self.stacks.entry(key).or_default();
        stack.retain(|version| version.id != id);
        stack.push(ModelVersion { id, file });
        id
    }
    fn file_versions(&self) -> Vec<String> {
        let of_key = |(key, stack): (&&str, &Vec<ModelVersion>)| {
            let current = usize::from(stack.last().is_some_and(|latest| latest.file.is_some()));
            stack
                .iter()
                .rev()
                .skip(current)
                .map(|version| format!("{key} {}", version.id))
                .collect::<Vec<_>>()
        };
        self.stacks.iter().flat_map(of_key).collect()
    }
}

fn step(world: &mut World, bucket: &mut Bucket, (verb, key, choice): (u8, usize, usize)) {
    let (key, path) = (KEYS[key], format!("/v/{}", KEYS[key]));
    let stack = bucket.stacks.entry(key).or_default();
    let chosen = choice.checked_rem(stack.len());
    match (verb, chosen) {
        (0..=2, _) => {
            world.run_lines("mkdir -p /v/d/e");
            let file = world.put(&path);
            bucket.push(key, VersionId::File(file), Some(file));
        }
        (3, _) => {
            let marked = world.propose_own(Command::MarkDeleted { at: at(&path) }).unwrap();
            let id = bucket.push(key, VersionId::Marker(world.index), None);
            assert!(matches!(marked, Applied::Marked { marker, .. } if marker == id), "{marked}");
            // A gateway removes directories with their last object.
            for directory in ["/v/d/e", "/v/d"] {
                world.line(&format!("rm {directory}"));
            }
        }
        (4 | 5, Some(chosen)) => {
            world.propose_own(remove_version(&path, stack.remove(chosen).id)).unwrap();
        }
        (6, Some(chosen)) if stack[chosen].file.is_some() => {
            let version = stack.remove(chosen);
            stack.push(version);
            world.propose_own(Command::RestoreVersion { at: at(&path), version: Some(version.id) }).unwrap();
        }
        (7, _) => {
            bucket.is_on = !bucket.is_on;
            let versioning = if bucket.is_on { Versioning::On } else { Versioning::Suspended };
            world.propose_own(set_versions("/v", versioning)).unwrap();
        }
        _ => {
            world.now += 600;
            world.run_lines("collect 100");
        }
    }
}

fn compare(world: &World, bucket: &Bucket) {
    let expected = bucket.file_versions();
    assert_eq!(world.all_file_versions("/v"), expected);
    let mut paged: Vec<String> = Vec::new();
    for _ in 0..=expected.len() {
        let after = paged.last().and_then(|last| last.split_once(' '));
        let (after_key, after_version) = after.map_or(("", None), |(key, id)| (key, id.parse().ok()));
        let page = world.file_versions(
            None,
            "/v",
            &Selection { after_key, after_version, limit: 2, ..Selection::default() },
        );
        paged.extend(page);
    }
    assert_eq!(paged, expected);
    let (below, mut beside): (Vec<String>, Vec<String>) =
        expected.into_iter().partition(|line| line.starts_with("d/"));
    assert_eq!(world.all_file_versions("/v/d"), below.iter().map(|line| &line[2..]).collect::<Vec<_>>());
    beside.extend(below.first().map(|_| "d/".to_owned()));
    assert_eq!(
        world.file_versions(None, "/v", &Selection { delimiter: "/", ..Selection::default() }),
        beside
    );
    for (key, stack) in &bucket.stacks {
        let at = at(&format!("/v/{key}"));
        let path = VersionPath::find(&world.memory, &at).unwrap();
        let find = |id| match path.version(&world.memory, id, &at).ok()? {
            Version::Current(file) => {
                Some(ModelVersion { id: path.id_of_current(&world.memory, &file), file: Some(file.id) })
            }
            Version::Old(place, file_version) => {
                Some(ModelVersion { id: file_version.id(&place), file: file_version.file })
            }
        };
        assert_eq!(find(None).as_ref(), stack.last(), "the latest of {key}");
        assert!(stack.iter().all(|version| find(Some(version.id)) == Some(*version)), "{key}: {stack:?}");
    }
}

proptest! {
    #![proptest_config(config(60))]

    #[test]
    fn versions_equal_those_of_a_naive_bucket(steps in proptest::collection::vec((0..9_u8, 0..KEYS.len(), 0..99_usize), 0..60)) {
        let (mut world, mut bucket) = (World::with_versions(), Bucket { is_on: true, ..Bucket::default() });
        for next in steps {
            step(&mut world, &mut bucket, next);
            compare(&world, &bucket);
        }
    }
}
