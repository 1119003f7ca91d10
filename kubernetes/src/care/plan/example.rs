//! A healthy cluster for the tests of decisions. The server of pod N has the id 10 + N, and master 0 leads.

use k8s_openapi::api::core::v1::ObjectReference;

use super::{Facts, Settings, Step};
use crate::care::objects::{Budget, Claim, Group, Groups, Pod};
use crate::care::status::{Chunkserver, Master, Status};
use crate::release::Role;

pub(in crate::care) fn cluster(masters: u32, chunkservers: u32) -> Facts {
    let master = |ordinal: u32| Master {
        server: gfs_output::Master {
            id: 10 + u64::from(ordinal),
            address: format!("master-{ordinal}"),
            role: "master".to_owned(),
            leader: ordinal == 0,
            lag: Some(0),
        },
        ordinal: Some(ordinal),
    };
    let chunkserver = |ordinal: u32| Chunkserver {
        server: gfs_output::Chunkserver {
            id: 10 + u64::from(ordinal),
            alive: true,
            last_heartbeat_ms: Some(0),
            ..Default::default()
        },
        ordinal: Some(ordinal),
    };
    Facts {
        groups: Groups {
            masters: group(Role::Master, masters),
            chunkservers: group(Role::Chunkserver, chunkservers),
        },
        status: Status {
            masters: (0..masters).map(master).collect(),
            chunkservers: (0..chunkservers).map(chunkserver).collect(),
            chunks_below_goal: Some(0),
            min_replicas: 2,
            version: 12,
            version_known: 12,
            version_held: true,
        },
        settings: Settings { keep_replicas: 2, maintenance_minutes: 30, hold_version_hours: 24 },
        cordoned_nodes: [].into(),
        now: 1_000_000,
    }
}

fn group(role: Role, count: u32) -> Group {
    let node = |ordinal| Some(format!("node{ordinal}"));
    let pod = |ordinal| Pod {
        revision: "a".to_owned(),
        image: "gfs:a".to_owned(),
        node: node(ordinal),
        is_ready: true,
        ..Pod::default()
    };
    let claim = |ordinal| Claim {
        capacity: "10Gi".parse().ok(),
        request: "10Gi".parse().unwrap(),
        has_disk: true,
        node: node(ordinal),
        ..Claim::default()
    };
    Group {
        role,
        reference: ObjectReference::default(),
        name: role.name().to_owned(),
        replicas: count,
        wanted: count,
        wanted_size: "10Gi".parse().unwrap(),
        is_sized: true,
        revision: Some("a".to_owned()),
        image: "gfs:a".to_owned(),
        images: Vec::new(),
        upgraded: None,
        pods: (0..count).map(|ordinal| (ordinal, pod(ordinal))).collect(),
        claims: (0..count).map(|ordinal| (ordinal, claim(ordinal))).collect(),
        budget: Some(Budget { max_unavailable: Some(1), obstacle: None, allows_eviction: true }),
    }
}

impl Facts {
    pub(in crate::care) fn group(&mut self, role: Role) -> &mut Group {
        match role {
            Role::Master => &mut self.groups.masters,
            Role::Chunkserver => &mut self.groups.chunkservers,
        }
    }

    pub(in crate::care) fn pod(&mut self, role: Role, ordinal: u32) -> &mut Pod {
        self.group(role).pods.get_mut(&ordinal).unwrap()
    }

    pub(in crate::care) fn claim(&mut self, role: Role, ordinal: u32) -> &mut Claim {
        self.group(role).claims.get_mut(&ordinal).unwrap()
    }

    /// Makes all pods outdated.
    pub(in crate::care) fn change_chart(&mut self, revision: &str) {
        for role in Role::ALL {
            self.group(role).revision = Some(revision.to_owned());
        }
    }

    pub(in crate::care) fn stop_chunkserver(&mut self, ordinal: u32, seconds: u64) {
        self.pod(Role::Chunkserver, ordinal).is_ready = false;
        let server = &mut self.status.chunkservers[ordinal as usize];
        (server.alive, server.last_heartbeat_ms) = (false, Some(seconds * 1000));
    }

    pub(in crate::care) fn stop_master(&mut self, ordinal: u32) {
        self.pod(Role::Master, ordinal).is_ready = false;
        self.status.masters[ordinal as usize].lag = None;
    }
}

/// The steps that change something.
pub(super) fn changes(mut steps: Vec<Step>) -> Vec<Step> {
    steps.retain(|step| !matches!(step, Step::Wait(_) | Step::Tell(_)));
    steps
}

#[track_caller]
pub(super) fn assert_waits(steps: &[Step], words: &str) {
    assert!(matches!(steps, [Step::Wait(text)] if text.contains(words)), "{steps:?}");
}
