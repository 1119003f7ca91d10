//! Load that exceeds the links or the disks of the servers.
//!
//! The clients append large records, together far more than the servers can store in a second. The servers
//! are slow but make progress, so every append must succeed in the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_client::fs::{File, Gfs};
use gfs_tests::Role;
use tokio::task::JoinSet;

use super::{NO_INSIDE, Nemesis};

/// Number of clients, and the size of their records. With chunks of 1 MiB, records can't be much larger.
const CLIENTS: u64 = 16;
const RECORD_BYTES: usize = 200_000;
/// How long the clients append, and how long their last append may take.
const OVERLOADED: Duration = Duration::from_secs(4);
const LAST_APPEND_TIMEOUT: Duration = Duration::from_secs(60);
/// Bandwidth of a server's network device. Sending one record of every client takes 4 s.
const LINK_BYTES_PER_SECOND: u32 = 800_000;
/// How long each write and sync of a chunkserver's disk takes.
const DISK_MILLIS: u64 = 250;
/// The fail points before each access to a chunkserver's disk.
const ACCESSES: [&str; 4] = [
    "store::file::before_write",
    "store::file::before_sync",
    "store::log::before_write",
    "store::log::before_sync",
];

/// The result of a client's appends.
#[derive(Default)]
struct Appended {
    records: u64,
    errors: Vec<String>,
}

impl Nemesis<'_> {
    /// Overloads the links of all servers.
    pub(super) async fn overload_links(&mut self) -> Result<()> {
        let network = self.network()?;
        let servers = [Role::Master, Role::Shadow, Role::Chunkserver]
            .map(|role| self.cluster.names_in_all_groups(role));
        let what = format!("links of all servers carry {LINK_BYTES_PER_SECOND} bytes a second");
        for name in servers.concat() {
            network.limit(&name, LINK_BYTES_PER_SECOND)?;
        }
        let overloaded = self.overload(&what).await;
        network.clear();
        overloaded
    }

    /// Overloads the disks of all chunkservers.
    pub(super) async fn overload_disks(&mut self) -> Result<()> {
        let points: String = ACCESSES.iter().map(|point| format!("{point}=sleep({DISK_MILLIS});")).collect();
        for name in self.cluster.names(Role::Chunkserver) {
            self.inside.as_ref().context(NO_INSIDE)?.arm(&name, &points)?;
        }
        let what = format!("each access to a disk of a chunkserver takes {DISK_MILLIS} ms");
        let overloaded = self.overload(&what).await;
        self.quicken_disks()?;
        overloaded
    }

    /// Appends until the time is over, and reports failed appends.
    async fn overload(&mut self, what: &str) -> Result<()> {
        self.recorder
            .nemesis(&format!("{what}, and {CLIENTS} clients append up to {RECORD_BYTES} bytes each"))?;
        let masters = self.cluster.masters();
        let environment = self.cluster.environment()?;
        let stop = Arc::new(AtomicBool::new(false));
        let number = self.fault_counts.counts.values().sum::<u64>();
        // This task runs on the clients' runtime, so that its connections start on the clients' host.
        let path = format!("/overload-{number}");
        let open = async move {
            let client = Gfs::connect(masters).environment(&environment).await?;
            anyhow::Ok(Arc::new(client.create(&path).await?))
        };
        let file = self.clients.spawn(open).await??;
        let mut clients = JoinSet::new();
        for _ in 0..CLIENTS {
            clients.spawn_on(append(file.clone(), stop.clone()), &self.clients);
        }
        tokio::time::sleep(OVERLOADED).await;
        stop.store(true, Ordering::Relaxed);
        let ended = tokio::time::timeout(LAST_APPEND_TIMEOUT, clients.join_all()).await;
        let appended = ended.context("an append under overload takes more than a minute")?;
        let records: u64 = appended.iter().map(|one| one.records).sum();
        let errors: Vec<&String> = appended.iter().flat_map(|one| &one.errors).collect();
        self.recorder
            .nemesis(&format!("{records} appends succeeded under overload, {} failed", errors.len()))?;
        if let Some(first) = errors.first() {
            let all = records + errors.len() as u64;
            self.findings.push(format!("{} of {all} appends failed while {what}: {first}", errors.len()));
        }
        // Count the fault last: a run that waits for its first fault ends soon after that fault is counted.
        self.struck();
        ensure!(records > 0, "no append succeeded while {what}");
        Ok(())
    }
}

/// Appends records until it is told to stop.
async fn append(file: Arc<File>, stop: Arc<AtomicBool>) -> Appended {
    let record = Bytes::from(vec![0xA5; RECORD_BYTES.min(file.chunk_bytes().record_bytes_max() as usize)]);
    let mut appended = Appended::default();
    while !stop.load(Ordering::Relaxed) {
        match file.append_padded(record.clone()).await {
            Ok(_) => appended.records += 1,
            Err(error) => appended.errors.push(error.to_string()),
        }
    }
    appended
}
