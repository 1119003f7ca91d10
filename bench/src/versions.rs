//! `gfs-bench versions`: whether a page of `ListObjectVersions` takes longer in a bucket with many versions.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use futures::future::try_join_all;
use gfs_client::fs::{Gfs, Versioning};
use gfs_tests::{Cluster, Shape};

use crate::machine::{self, Processors};
use crate::s3::{ConnectionPool, Endpoint, start_gateway_of};
use crate::table::{Round, Table};
use crate::timing::{Calls, TURN, count_turns_for, in_turns};

const FEW_VERSIONS: u64 = 1000;
const VERSIONS_PER_KEY: u64 = 2;
const PAGE_ENTRIES: u64 = 250;
/// Writes that wait at the same time share one commit.
const WRITERS: usize = 512;
const CLIENTS: [usize; 2] = [1, 8];

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Number of versions in the large bucket. The two small ones have 1,000.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(FEW_VERSIONS..))]
    versions: u64,
    /// How long each bucket is listed for each row of the table, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Prints JSON instead of a table.
    #[arg(long)]
    json: bool,
}

struct FilledBucket {
    name: &'static str,
    keys: u64,
}

fn key_name(number: u64) -> String {
    format!("key-{number:09}")
}

impl FilledBucket {
    /// Stores empty files: lists don't read the content.
    async fn fill(fs: &Gfs, name: &'static str, versions: u64) -> Result<Self> {
        let (path, keys) = (format!("/{name}"), versions / VERSIONS_PER_KEY);
        fs.create_dir(&path).await?;
        fs.set_versioning(&path, Versioning::On).await?;
        let writers = (0..WRITERS as u64).map(|first| {
            let (fs, path) = (fs.clone(), path.clone());
            tokio::spawn(async move {
                for key in (first..keys).step_by(WRITERS) {
                    for _ in 0..VERSIONS_PER_KEY {
                        fs.write(format!("{path}/{}", key_name(key)), "").fresh().await?;
                    }
                }
                anyhow::Ok(())
            })
        });
        try_join_all(writers).await?.into_iter().collect::<Result<()>>()?;
        Ok(Self { name, keys })
    }

    /// Lists all pages once, which loads their rows into the master's cache.
    async fn warm_up(&self, gateway: &Endpoint) -> Result<()> {
        let mut connection = ConnectionPool::new(&gateway.with_bucket(self.name)).take().await?;
        for key in (0..self.keys).step_by(usize::try_from(PAGE_ENTRIES / VERSIONS_PER_KEY)?) {
            connection.list_versions(&key_name(key), PAGE_ENTRIES).await?;
        }
        Ok(())
    }

    /// Each call lists a full page after a random key.
    fn pages(&self, gateway: &Endpoint, clients: usize) -> Calls {
        let pool = Arc::new(ConnectionPool::new(&gateway.with_bucket(self.name)));
        let markers = 0..self.keys - PAGE_ENTRIES / VERSIONS_PER_KEY;
        Calls::new(&format!("S3: list {PAGE_ENTRIES} versions"), clients, move |_, _| {
            let (pool, marker) = (pool.clone(), key_name(rand::random_range(markers.clone())));
            async move {
                let mut connection = pool.take().await?;
                let listed =
                    connection.list_versions(&marker, PAGE_ENTRIES).await?.matches("<Version>").count();
                ensure!(listed as u64 == PAGE_ENTRIES, "the page after {marker} has {listed} versions");
                pool.give_back(connection).await;
                Ok(())
            }
        })
    }
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    // Followers take no part in a list, and would only slow down the storing.
    let cluster = Cluster::start(Shape { masters: 1, ..Shape::default() }).await?;
    let fs = cluster.connect().await?;
    let mut table = Table::default();
    writeln!(std::io::stderr(), "storing {} versions", arguments.versions)?;
    // The masters have their latest changes in memory, and all others in files, which are slower at any size.
    let older = FilledBucket::fill(&fs, "older", FEW_VERSIONS).await?;
    let began = Instant::now();
    let large = FilledBucket::fill(&fs, "large", arguments.versions).await?;
    table.note(format!(
        "{} versions of {} keys in one directory, stored in {:.0?}.",
        large.keys * VERSIONS_PER_KEY,
        large.keys,
        began.elapsed()
    ));
    let newer = FilledBucket::fill(&fs, "newer", FEW_VERSIONS).await?;
    let (gateway, endpoint) = start_gateway_of(&cluster.masters(), None).await?;
    let processors = Processors::of([crate::processes(&cluster), vec![gateway.0.id()]].concat());
    let mut compare = async |clients, small: &FilledBucket, cache: &str| {
        let both = [large.pages(&endpoint, clients), small.pages(&endpoint, clients)];
        for turn in 0..count_turns_for(Duration::from_secs(arguments.seconds)) {
            let measure = async |calls: &Calls| {
                let before = processors.used();
                let rate = calls.repeat_for(TURN).await?;
                let cost =
                    processors.used().saturating_sub(before).as_secs_f64() * 1e6 / rate.count.max(1) as f64;
                Ok(Round {
                    ours: rate.per_second,
                    limit: 0.0,
                    times_ms: Some((rate.p50_ms, rate.p99_ms)),
                    cost,
                })
            };
            let rounds = in_turns(&both, turn, measure).await?;
            let round = Round { limit: rounds[1].ours, ..rounds[0] };
            let name = format!("{}, {cache}, beside the {} bucket", both[0].name, small.name);
            table.add(name, "ops/s", "a bucket with 1,000 versions", round);
        }
        anyhow::Ok(())
    };
    // A small bucket is in the cache after a few pages. Here most pages of the large one are read for the first time.
    compare(1, &older, "cold").await?;
    large.warm_up(&endpoint).await?;
    for clients in CLIENTS {
        compare(clients, &older, "warm").await?;
        compare(clients, &newer, "warm").await?;
    }
    let machine = machine::describe(&std::env::temp_dir());
    let text = if arguments.json { table.json(&machine)? } else { table.text(&machine) };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
