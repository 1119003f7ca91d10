//! Figure 3 of the GFS paper: reads, writes and record appends of 1 and of 16 clients, with 16 chunkservers on links that
//! are as slow as the paper's. Needs root and iproute2.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Shape};
use tokio::io::AsyncWriteExt;

use crate::baselines::{COPIES, gigabytes, noise};
use crate::links::{LINK_MBITS, Network, TRUNK_MBITS};
use crate::table::{Round, Table};
use crate::{machine, network_delay};

const MASTERS: usize = 3;
const CHUNKSERVERS: usize = 16;
const CLIENTS: u32 = 16;
const READ_BYTES: u64 = 4 << 20;
/// The size of a write. The paper doesn't name that of its records, so they have it, too.
const WRITE_BYTES: u64 = 1 << 20;
/// The length of each measurement.
const DURATION: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
enum Work {
    /// Each client writes a new file.
    Write,
    /// Each client reads at random places of all these files.
    Read,
    /// All clients append to one file.
    Append,
}

impl Work {
    /// What the links allow, in MB/s.
    fn limit(self, clients: u32) -> f64 {
        let link = f64::from(LINK_MBITS);
        let of_servers = match self {
            Self::Write => link * CHUNKSERVERS as f64 / COPIES as f64,
            Self::Read => f64::from(TRUNK_MBITS),
            Self::Append => link,
        };
        of_servers.min(link * f64::from(clients)) / 8.0
    }

    /// Works until `end`, and returns the number of bytes.
    async fn run_until(self, fs: &Gfs, end: Instant) -> Result<u64> {
        let data = Bytes::from(noise(usize::try_from(WRITE_BYTES)?));
        let mut bytes = 0;
        match self {
            Self::Write => {
                let mut writer = fs.create(format!("/files/{}", rand::random::<u64>())).await?.writer(0);
                while Instant::now() < end {
                    writer.write_all(&data).await?;
                }
                bytes = writer.finish().await?;
            }
            Self::Read => {
                let mut places = Vec::new();
                for entry in fs.list("/files").await? {
                    let file = fs.open(entry.id).await?;
                    let count = entry.length.unwrap_or_default() / READ_BYTES;
                    places.extend((0..count).map(|number| (file.clone(), number * READ_BYTES)));
                }
                ensure!(!places.is_empty(), "too little was written");
                while Instant::now() < end {
                    let (file, offset) = &places[rand::random_range(..places.len())];
                    bytes += file.read_at(*offset, READ_BYTES).await?.len() as u64;
                }
            }
            Self::Append => {
                let file = fs.open_or_create("/records").await?;
                while Instant::now() < end {
                    file.append_padded(&data).await?;
                    bytes += WRITE_BYTES;
                }
            }
        }
        Ok(bytes)
    }
}

pub(crate) async fn run() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "limiting links needs root");
    network_delay::restart_in_own_network()?;
    let names = |role: &'static str, count| (1..=count).map(move |number| format!("{role}-{number}"));
    let servers = names("master", MASTERS).chain(names("chunkserver", CHUNKSERVERS));
    let network = Arc::new(Network::build(servers, CLIENTS)?);
    let shape = Shape {
        masters: MASTERS,
        chunkservers: CHUNKSERVERS,
        chunk_bytes: 64 << 20,
        closed: false,
        ..Shape::default()
    };
    let cluster = Cluster::start_on(shape, network.clone()).await?;
    cluster.connect().await?.create_dir("/files").parents().await?;
    let mut table = Table::default();
    for (work, name) in [(Work::Write, "write"), (Work::Read, "read"), (Work::Append, "append")] {
        for clients in [1, CLIENTS] {
            let ours = measure(&network, &cluster, work, clients).await?;
            let round = Round { ours, limit: work.limit(clients), times_ms: None, cost: 0.0 };
            table.add(format!("{name}, {clients} at once"), "MB/s", "the links", round);
        }
    }
    Ok(writeln!(std::io::stdout(), "{}", table.text(&machine::describe(cluster.directory())))?)
}

/// Returns the MB/s of all clients together.
async fn measure(network: &Network, cluster: &Cluster, work: Work, clients: u32) -> Result<f64> {
    let started = Instant::now();
    let running = network.clients.iter().take(clients as usize).map(|machine| {
        let (machine, masters) = (machine.clone(), cluster.masters());
        let client = async move {
            let fs = Gfs::connect(&masters).await?;
            work.run_until(&fs, started + DURATION).await
        };
        // Only this thread is on the client's machine, so all of the client's tasks must run on it.
        tokio::task::spawn_blocking(move || {
            machine
                .run(|| tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(client))
        })
    });
    let bytes = try_join_all(running).await?.into_iter().sum::<Result<u64>>()?;
    Ok(gigabytes(bytes, started.elapsed()) * 1e3)
}
