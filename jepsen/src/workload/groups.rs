//! Spreads a workload over the root group and the volumes of a cluster.
//!
//! A workload runs once in each group, as a part of the history that its checker judges alone: each group has its own
//! log indexes. `mixed` gives each of its parts one group, and adds the workload `volumes`.

use std::sync::Arc;

use anyhow::Result;
use futures::future::{BoxFuture, try_join_all};
use futures::{FutureExt, TryFutureExt};
use gfs_proto::volume::Volume;

use super::{STANDING_VOLUMES_MAX, Scene, Workload, mixed, volumes};
use crate::history::recorder::{lines_of_part, part_of};
use crate::history::verdict::Verdict;

/// The names of the groups in a history, and of the volumes in the tree.
const GROUPS: [&str; STANDING_VOLUMES_MAX + 1] = ["root", "vol1", "vol2", "vol3", "vol4"];

/// A volume that lasts for the whole run.
#[derive(Clone)]
pub(crate) struct Home {
    /// Lists only the masters that vote.
    pub(crate) volume: Volume,
    pub(crate) shadows: Vec<String>,
}

/// One workload in one group.
struct Part {
    name: &'static str,
    workload: &'static Workload,
    /// 0 for the root group.
    group: usize,
}

/// A workload in a cluster with some volumes.
pub(crate) struct Spread {
    workload: &'static Workload,
    volumes: usize,
    /// Empty if the workload runs once, as in a cluster without volumes.
    parts: Vec<Part>,
}

impl Spread {
    /// The seed decides which groups the parts of `mixed` get.
    pub(crate) fn new(workload: &'static Workload, volumes: usize, seed: u64) -> Self {
        let groups = &GROUPS[..=volumes.min(STANDING_VOLUMES_MAX)];
        let parts = if volumes == 0 || workload.mounted_directory().is_some() || workload.makes_volumes {
            Vec::new()
        } else if workload.name == mixed::NAME {
            let first = usize::try_from(seed % groups.len() as u64).unwrap_or(0);
            let placed = mixed::parts().zip((0..groups.len()).cycle().skip(first));
            let all = placed.chain([(&volumes::WORKLOAD, 0)]);
            all.map(|(workload, group)| Part { name: workload.name, workload, group }).collect()
        } else {
            groups.iter().enumerate().map(|(group, name)| Part { name, workload, group }).collect()
        };
        Self { workload, volumes, parts }
    }

    /// How many volumes a history has parts of.
    pub(crate) fn count_volumes_in(history: &str) -> usize {
        let group_of = |line| GROUPS.iter().position(|name| Some(*name) == part_of(line));
        history.lines().filter_map(group_of).max().unwrap_or(0)
    }

    /// The paths of the volumes. A directory that is mounted becomes the first one.
    pub(crate) fn volume_paths(&self) -> Vec<String> {
        let mounted = self.workload.mounted_directory().map(str::to_owned);
        let others = GROUPS[1..].iter().map(|name| format!("/{name}"));
        mounted.into_iter().chain(others).take(self.volumes).collect()
    }

    /// Each workload with its scene.
    fn scenes(&self, scene: &Arc<Scene>) -> Vec<(&'static Workload, Arc<Scene>)> {
        if self.parts.is_empty() {
            return vec![(self.workload, scene.clone())];
        }
        let home = |part: &Part| scene.homes.get(part.group.checked_sub(1)?);
        self.parts.iter().map(|part| (part.workload, scene.part_in(part.name, home(part)))).collect()
    }

    pub(crate) async fn prepare(&self, scene: &Arc<Scene>) -> Result<()> {
        for (workload, scene) in self.scenes(scene) {
            (workload.prepare)(scene).await?;
        }
        Ok(())
    }

    /// Every client works in every part.
    pub(crate) fn client(&self, scene: &Arc<Scene>, number: u64) -> BoxFuture<'static, Result<()>> {
        let scenes = self.scenes(scene).into_iter();
        try_join_all(scenes.map(|(workload, scene)| (workload.client)(scene, number))).map_ok(drop).boxed()
    }

    pub(crate) async fn finish(&self, scene: &Arc<Scene>) -> Result<()> {
        let scenes = self.scenes(scene).into_iter();
        try_join_all(scenes.map(|(workload, scene)| (workload.finish)(scene))).await.map(drop)
    }

    pub(crate) fn check(&self, history: &str) -> Result<Verdict> {
        if self.parts.is_empty() {
            return (self.workload.check)(history);
        }
        let mut all = Verdict::new();
        for part in &self.parts {
            all.absorb(part.name, (part.workload.check)(&lines_of_part(history, part.name))?);
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{interfaces, namespace};
    use super::*;

    #[test]
    fn log_indexes_are_compared_within_each_group() {
        let create = |part: &str, at: u64, path: &str| {
            let value = format!(r#"{{"rev":7,"entries":[{{"name":"","id":{at},"directory":false}}]}}"#);
            format!(
                r#"{{"part":"{part}","event":"call","process":{at},"at_ns":{at},"call":{{"create":{{"path":"{path}"}}}}}}
{{"part":"{part}","event":"return","process":{at},"at_ns":{at},"outcome":{{"type":"ok","value":{value}}}}}
"#
            )
        };
        let spread = Spread::new(&namespace::WORKLOAD, 1, 0);
        let history = create("root", 1, "/a") + &create("vol1", 2, "/a");
        assert!(spread.check(&history).unwrap().is_good());
        assert_eq!(Spread::count_volumes_in(&history), 1);
        let findings = spread.check(&(history + &create("vol1", 3, "/b"))).unwrap().findings;
        assert!(findings[0].starts_with("vol1: twice"), "{findings:?}");
    }

    #[test]
    fn each_part_of_mixed_comes_to_each_group() {
        let group_of_first = |seed| Spread::new(&mixed::WORKLOAD, 2, seed).parts[0].group;
        assert_eq!((0..3).map(group_of_first).collect::<BTreeSet<_>>().len(), 3);
        assert_eq!(Spread::new(&interfaces::WORKLOAD, 2, 0).volume_paths(), ["/doors", "/vol1"]);
    }
}
