//! Decides what master 0 does with an empty disk. It makes a cluster only if nothing shows that there is one.

use crate::disk::Content;

/// What the pod of another server says about its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Report {
    Has(Content),
    /// The pod doesn't exist yet, or its init container has not succeeded.
    Awaited,
    /// No node can take the pod.
    Unschedulable,
}

#[derive(Clone, Debug)]
pub(super) struct Witness {
    pub(super) pod: String,
    pub(super) report: Report,
}

#[derive(Clone, Debug)]
pub(super) struct Evidence {
    /// All but master 0.
    pub(super) masters: Vec<Witness>,
    pub(super) chunkservers: Vec<Witness>,
    /// The name of the Secret that says that there is a cluster, if it exists.
    pub(super) cluster_secret: Option<String>,
    pub(super) wants_restore: bool,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Step {
    Create,
    Restore,
    Join,
    /// For the report of this pod.
    Await(String),
    /// All masters have lost their disks. This names what is left of their cluster.
    Refuse(String),
}

pub(super) fn next_step(evidence: &Evidence) -> Step {
    let Evidence { masters, chunkservers, cluster_secret, wants_restore } = evidence;
    if first_pod_that_reports(masters, |report| report == Report::Has(Content::Used)).is_some() {
        return Step::Join;
    }
    // Any one of them may have the only disk that is left.
    if let Some(master) = first_pod_that_reports(masters, |report| report != Report::Has(Content::Empty)) {
        return Step::Await(master);
    }
    if *wants_restore {
        return Step::Restore;
    }
    if let Some(chunkserver) =
        first_pod_that_reports(chunkservers, |report| report == Report::Has(Content::Used))
    {
        return Step::Refuse(format!("{chunkserver} has the disk of an earlier cluster"));
    }
    if let Some(secret) = cluster_secret {
        return Step::Refuse(format!("the Secret {secret} shows that a cluster existed here before"));
    }
    // A chunkserver too many for the nodes must not hold up the cluster. A new cluster would not touch its old disk.
    let has_any_reported =
        first_pod_that_reports(chunkservers, |report| report == Report::Has(Content::Empty)).is_some();
    let awaited =
        first_pod_that_reports(chunkservers, |report| report == Report::Awaited || !has_any_reported);
    awaited.map_or(Step::Create, Step::Await)
}

fn first_pod_that_reports(witnesses: &[Witness], is_sought: impl Fn(Report) -> bool) -> Option<String> {
    witnesses.iter().find(|witness| is_sought(witness.report)).map(|witness| witness.pod.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each pod: empty, used, awaited, or pending on no node.
    fn evidence(masters: &str, chunkservers: &str) -> Evidence {
        let witnesses = |role: &str, letters: &str| {
            let witness = |(index, letter)| Witness {
                pod: format!("{role}{index}"),
                report: match letter {
                    'e' => Report::Has(Content::Empty),
                    'u' => Report::Has(Content::Used),
                    'a' => Report::Awaited,
                    _ => Report::Unschedulable,
                },
            };
            letters.chars().enumerate().map(witness).collect()
        };
        Evidence {
            masters: witnesses("m", masters),
            chunkservers: witnesses("s", chunkservers),
            cluster_secret: None,
            wants_restore: false,
        }
    }

    #[test]
    fn cluster_is_made_when_all_disks_are_empty() {
        assert_eq!(next_step(&evidence("ee", "eee")), Step::Create);
        assert_eq!(next_step(&evidence("", "e")), Step::Create);
        assert_eq!(next_step(&evidence("ee", "eep")), Step::Create);
    }

    #[test]
    fn disk_that_was_not_seen_is_not_empty() {
        assert_eq!(next_step(&evidence("ea", "eee")), Step::Await("m1".to_owned()));
        assert_eq!(next_step(&evidence("pe", "eee")), Step::Await("m0".to_owned()));
        assert_eq!(next_step(&evidence("ee", "eea")), Step::Await("s2".to_owned()));
        assert_eq!(next_step(&evidence("ee", "ppp")), Step::Await("s0".to_owned()));
    }

    #[test]
    fn one_old_master_is_enough_to_join() {
        assert_eq!(next_step(&evidence("au", "aaa")), Step::Join);
        assert_eq!(next_step(&Evidence { wants_restore: true, ..evidence("eu", "eee") }), Step::Join);
    }

    #[test]
    fn remains_of_a_cluster_allow_only_a_restore() {
        let with_secret =
            Evidence { cluster_secret: Some("gfs-cluster".to_owned()), ..evidence("ee", "eee") };
        for remains in [with_secret, evidence("ee", "aua")] {
            assert!(matches!(next_step(&remains), Step::Refuse(_)));
            assert_eq!(next_step(&Evidence { wants_restore: true, ..remains }), Step::Restore);
        }
    }
}
