//! Repair on slow links, and drains of small replicas. Needs root and iproute2.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::ClusterStatusReply;
use gfs_client::fs::Gfs;
use gfs_proto::id::ServerId;
use gfs_tests::{Cluster, Role, Shape, eventually, gfs_binary, set_code, wait_until_coded};

use crate::baselines::noise;
use crate::links::Network;
use crate::table::{Round, Table};
use crate::{machine, network_delay, server_metrics};

const TIMEOUT: Duration = Duration::from_secs(600);
const CHUNK_BYTES: u64 = 64 << 20;
const SMALL_BYTES: usize = 4096;
const WRITERS: usize = 64;
const BEGUN_BYTES: u64 = 1 << 20;
/// The repair rate while the files are coded.
const HIGH_RATE: u64 = 1_000_000_000;

#[derive(clap::Args, Debug)]
pub(crate) struct Arguments {
    /// The speeds of the links, in MB/s.
    #[arg(long, value_delimiter = ',', default_value = "4,40")]
    links_mb: Vec<u32>,
    /// Number of files of 4 KiB in the cluster that is drained.
    #[arg(long, default_value_t = 20_000)]
    files: usize,
    /// Compares the drain with that of another gfs program, such as an earlier release.
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "limiting links needs root");
    network_delay::restart_in_own_network()?;
    let names = (1..=4).map(|number| format!("chunkserver-{number}")).chain(["master-1".to_owned()]);
    let network = Arc::new(Network::build(names, 0)?);
    let mut table = Table::default();
    for link_mb in &arguments.links_mb {
        for is_coded in [false, true] {
            repair_one_server(&network, *link_mb, is_coded, &mut table).await?;
        }
    }
    let ours = drain_small_replicas(&gfs_binary()?, arguments.files).await?;
    let row = |ours, limit| Round { ours, limit, times_ms: None, cost: 0.0 };
    table.add(
        "drain: log entries for 100 small replicas".into(),
        "entries",
        "the goal",
        row(100.0 * ours.entries, 5.0),
    );
    let (limit, theirs) = match &arguments.beside {
        Some(other) => ("the other program", drain_small_replicas(other, arguments.files).await?.per_second),
        None => ("unknown without --beside", ours.per_second),
    };
    table.add("drain: small replicas".into(), "a second", limit, row(ours.per_second, theirs));
    Ok(writeln!(std::io::stdout(), "{}", table.text(&machine::describe(&std::env::temp_dir())))?)
}

/// Replaces the disk of a server that has a piece of each chunk. All that it gets must pass its link.
async fn repair_one_server(
    network: &Arc<Network>,
    link_mb: u32,
    is_coded: bool,
    table: &mut Table,
) -> Result<()> {
    network.limit_servers(8 * 1000)?;
    let chunkservers = if is_coded { 4 } else { 3 };
    let shape = Shape { chunkservers, chunk_bytes: CHUNK_BYTES, closed: false, ..Shape::default() };
    let mut cluster = Cluster::start_on(shape, network.clone()).await?;
    cluster.judge_elsewhere();
    let fs = cluster.connect().await?;
    let usual_rate = fs.admin().cluster_details().await?.repair_rate.context("no repair rate is known")?;
    fs.admin().set_repair_rate(HIGH_RATE).await?;
    // At least half a minute on the link.
    let chunks = (30 * u64::from(link_mb) * 1_000_000).div_ceil(CHUNK_BYTES);
    let content = Bytes::from(noise(usize::try_from(CHUNK_BYTES)?));
    if is_coded {
        set_code(&fs, "/", "2+2".parse()?).await?;
    }
    for number in 0..chunks {
        fs.write(format!("/{number}"), content.clone()).await?;
    }
    for number in (0..chunks).filter(|_| is_coded) {
        wait_until_coded(&fs, &format!("/{number}")).await?;
    }
    fs.admin().set_repair_rate(usual_rate).await?;
    network.limit_servers(8 * link_mb)?;

    let name = "chunkserver-1";
    let former = id_of(&cluster, name).await?;
    cluster.kill(name)?;
    cluster.empty_data(name, false)?;
    eventually("the server is forgotten", TIMEOUT, async || {
        Ok(fs.admin().forget_server(former, false).await?)
    })
    .await?;
    let servers = cluster.names(Role::Chunkserver);
    let sent = || servers.iter().map(|name| network.sent_by(name)).sum::<Result<u64>>();
    let before = sent()?;
    cluster.restart(name)?;
    cluster.wait_until_up().await?;
    // The leader first waits whether the lost server returns.
    let has_begun = async || {
        ensure!(sent()? > before + BEGUN_BYTES, "only heartbeats were sent");
        Ok(())
    };
    eventually("the repair begins", TIMEOUT, has_begun).await?;
    let (began, early) = (Instant::now(), (sent()? - before) as f64);
    let is_whole = |status: &ClusterStatusReply| status.counted && status.chunks_below_goal == 0;
    cluster.wait_for_status("the repair has ended", TIMEOUT, is_whole).await?;
    let seconds = began.elapsed().as_secs_f64();
    let after = sent()?;

    // A shard of 2+2 is made from two others, which are a chunk together.
    let needed = (chunks * CHUNK_BYTES) as f64;
    let what =
        format!("repair of {} on links of {link_mb} MB/s", if is_coded { "shards" } else { "replicas" });
    let row = |ours, limit| Round { ours, limit, times_ms: None, cost: 0.0 };
    table.add(what.clone(), "MB/s", "the link", row((needed - early) / 1e6 / seconds, link_mb.into()));
    table.add(
        format!("{what}: sent"),
        "MB",
        "the bytes needed",
        row((after - before) as f64 / 1e6, needed / 1e6),
    );
    Ok(())
}

struct Drain {
    per_second: f64,
    /// Entries of the masters' log for each replica.
    entries: f64,
}

async fn drain_small_replicas(program: &Path, files: usize) -> Result<Drain> {
    let shape =
        Shape { masters: 3, chunkservers: 4, chunk_bytes: CHUNK_BYTES, closed: false, ..Shape::default() };
    let cluster = Cluster::start_with_program(shape, program).await?;
    let (fs, content) = (cluster.connect().await?, Bytes::from(noise(SMALL_BYTES)));
    let write = |number| fs.write(format!("/{number}"), content.clone()).into_future();
    stream::iter(0..files).map(write).buffer_unordered(WRITERS).try_for_each(async |_| Ok(())).await?;
    cluster.wait_until_replicated().await?;
    let server = cluster.status().await?.servers.remove(0);
    let applied = async || server_metrics::read(&cluster, "master-1", "gfs_master_applied_index").await;
    let (before, began) = (applied().await?, Instant::now());
    drain(&fs, ServerId::from_raw(server.id)).await?;
    let (seconds, replicas) = (began.elapsed().as_secs_f64(), server.chunks as f64);
    Ok(Drain { per_second: replicas / seconds, entries: (applied().await? - before) / replicas })
}

async fn drain(fs: &Gfs, server: ServerId) -> Result<()> {
    fs.admin().drain_server(server, false).await?;
    let is_empty = async || {
        let servers = fs.admin().disk_free().await?;
        ensure!(servers.iter().any(|it| it.id == server.raw() && it.chunks == 0), "{servers:?}");
        Ok(())
    };
    eventually("the server has no replica", TIMEOUT, is_empty).await
}

async fn id_of(cluster: &Cluster, name: &str) -> Result<ServerId> {
    let (address, servers) = (cluster.address_of(name), cluster.status().await?.servers);
    let server = servers.iter().find(|server| Some(&server.address) == address.as_ref());
    Ok(ServerId::from_raw(server.with_context(|| format!("{name} is not listed"))?.id))
}
