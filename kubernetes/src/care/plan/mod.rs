//! The decisions: pure functions from what was observed to the next steps. Each plan is made anew in every tick, so it
//! may be broken off after any step.
//!
//! May use: `objects`, `status`.

pub(super) mod budgets;
pub(super) mod disks;
#[cfg(test)]
pub(super) mod example;
pub(super) mod images;
pub(super) mod maintenance;
pub(super) mod racks;
pub(super) mod scaling;
pub(super) mod upgrades;
pub(super) mod version;

use std::collections::BTreeSet;

use super::objects::{Groups, ImageNote, Removal};
use super::status::Status;
use crate::release::Role;

#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) groups: Groups,
    pub(super) status: Status,
    pub(super) settings: Settings,
    pub(super) cordoned_nodes: BTreeSet<String>,
    /// Seconds since 1970.
    pub(super) now: i64,
}

/// The values of the chart below `care`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Settings {
    /// How many replicas each chunk keeps while a chunkserver is stopped. With 0, files hold up nothing.
    pub(super) keep_replicas: u32,
    pub(super) maintenance_minutes: u32,
    pub(super) hold_version_hours: u32,
}

/// The steps of a plan are taken in order, until one fails. Ordinals are those of the role that the plan is for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// An Event that says what is waited for.
    Wait(String),
    /// An Event that says what was done.
    Tell(String),

    Resize {
        replicas: u32,
    },
    /// Evicts the pod, so that its budget keeps this and the drain of a node from stopping two servers at once.
    Evict {
        ordinal: u32,
    },
    /// Deletes a pod that serves nobody, or that stops together with an evicted pod of its rack. Its budget would refuse an eviction.
    DeletePod {
        ordinal: u32,
    },
    EnlargeClaim {
        ordinal: u32,
    },
    DeleteClaim {
        ordinal: u32,
    },
    NoteNode {
        ordinal: u32,
        node: String,
    },
    NoteMaintenance {
        ordinal: u32,
        is_ours: bool,
    },
    NoteRemoval {
        ordinal: u32,
        removal: Option<Removal>,
    },
    NoteImages(Vec<ImageNote>),
    NoteUpgrade(Option<String>),

    /// Fails if a file would keep too few replicas without the chunkserver.
    CheckStop {
        server: u64,
    },
    BeginMaintenance {
        server: u64,
        minutes: u32,
    },
    EndMaintenance {
        server: u64,
    },
    Drain {
        server: u64,
    },
    CancelDrain {
        server: u64,
    },
    RevokeAndForget {
        server: u64,
    },
    RemoveMaster {
        master: u64,
    },
    HandOver {
        master: u64,
    },
    HoldVersion(bool),
}

impl Facts {
    /// Another master than that of this pod which could lead now.
    fn successor(&self, ordinal: u32) -> Option<u64> {
        let can_lead = |other: u32| other != ordinal && self.groups.of(Role::Master).is_ready(other);
        let masters = self.status.masters.iter().filter(|master| master.votes() && master.is_caught_up());
        let masters = masters.filter(|master| master.ordinal.is_some_and(can_lead));
        // The first pods are the last to be removed.
        masters.min_by_key(|master| master.ordinal).map(|master| master.id)
    }

    fn leads(&self, ordinal: u32) -> bool {
        self.status.masters_of(ordinal).any(|master| master.leader)
    }
}
