//! Measures what processes and their data directories use.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use gfs_tests::Role;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Gauge {
    /// Bytes of anonymous memory, resident or swapped out. The pages of the program's file are no leak.
    Memory,
    Descriptors,
    Threads,
    /// Bytes on disk that are no file data: a server's logs, tables and databases.
    Overhead,
    /// Bytes on disk of all replicas and shards. Repairs move them, so only the sum of a cluster is steady.
    Data,
    /// Rows of the masters' replicated state. Their database hides the size of these behind buffers and compactions.
    Rows,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    Master,
    Chunkserver,
    Gateway,
    /// A mount, or `gfs standby run`.
    Command,
    Cluster,
}

/// A process or a whole cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Owner {
    pub(super) kind: Kind,
    pub(super) name: String,
}

impl Owner {
    pub(super) fn server(role: Role, name: &str) -> Self {
        Self {
            kind: if role == Role::Chunkserver { Kind::Chunkserver } else { Kind::Master },
            name: name.into(),
        }
    }
    pub(super) fn gateway(name: &str) -> Self {
        Self { kind: Kind::Gateway, name: name.into() }
    }
    pub(super) fn command(name: &str) -> Self {
        Self { kind: Kind::Command, name: name.into() }
    }
    pub(super) fn cluster(name: &str) -> Self {
        Self { kind: Kind::Cluster, name: name.into() }
    }
}

/// The values of all gauges at one moment.
#[derive(Default)]
pub(super) struct Sample(pub(super) BTreeMap<(Owner, Gauge), u64>);

impl Sample {
    pub(super) fn add(&mut self, owner: &Owner, gauge: Gauge, value: u64) {
        *self.0.entry((owner.clone(), gauge)).or_default() += value;
    }

    pub(super) fn add_process(&mut self, owner: &Owner, id: Option<u32>) -> Result<()> {
        let has_ended = || format!("{} has ended", owner.name);
        let process = Path::new("/proc").join(id.with_context(has_ended)?.to_string());
        let status = std::fs::read_to_string(process.join("status")).with_context(has_ended)?;
        // The status of a zombie has no lines about memory.
        let field = |name| {
            let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
            anyhow::Ok(value.with_context(has_ended)?.parse::<u64>()?)
        };
        self.add(owner, Gauge::Memory, (field("RssAnon:")? + field("VmSwap:")?) << 10);
        self.add(owner, Gauge::Threads, field("Threads:")?);
        self.add(owner, Gauge::Descriptors, std::fs::read_dir(process.join("fd"))?.count() as u64);
        Ok(())
    }

    pub(super) fn add_disk(&mut self, server: &Owner, cluster: &Owner, directory: &Path) {
        self.add(cluster, Gauge::Data, 0);
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_name() == "chunks" || entry.file_name() == "packs" {
                self.add(cluster, Gauge::Data, allocated_bytes(&entry.path()));
            } else {
                self.add(server, Gauge::Overhead, allocated_bytes(&entry.path()));
            }
        }
    }
}

/// Like `du`. A file that vanishes meanwhile counts as empty.
fn allocated_bytes(path: &Path) -> u64 {
    let Ok(metadata) = path.symlink_metadata() else { return 0 };
    let entries = metadata.is_dir().then(|| std::fs::read_dir(path).ok()).flatten().into_iter().flatten();
    metadata.blocks() * 512 + entries.flatten().map(|entry| allocated_bytes(&entry.path())).sum::<u64>()
}
