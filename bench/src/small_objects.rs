//! Measures PUT and GET of small objects through S3, with the processor time of each role. With `--rivals`, a secured
//! cluster and other systems take turns with gfs. With `--beside`, another program does.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_tests::{Cluster, Role, Shape};
use tokio::sync::Mutex;

use crate::machine::Processors;
use crate::s3::{BUCKET, ConnectionPool, Endpoint, Process, start_gateway, start_gateway_with};
use crate::table::{Round, Table};
use crate::timing::{Calls, Rate, closed_loop, in_turns, median};
use crate::{Arguments, Bench, Workload, baselines, rivals, run_command};

const SIZES_KIB: [usize; 2] = [4, 64];
const CLIENTS: [usize; 2] = [1, 32];
const MEDIUM_SIZES_KIB: [usize; 2] = [1 << 10, 16 << 10];
const MEDIUM_CLIENTS: [usize; 2] = [1, 4];
/// Objects of this size are also stored with two replicas: as many bytes as MinIO's two data and two parity shards.
const EQUAL_BYTES_KIB: usize = 16 << 10;
const TWO_REPLICAS_BUCKET: &str = "two-replicas";
/// A larger body repeats one piece, so that the client spends little time on it.
const PIECE_BYTES: usize = 1 << 20;
/// Work that servers do after a PUT, such as reports, still counts if it ends within this time.
const AFTERMATH: Duration = Duration::from_millis(600);
/// Number of objects of each size that are read in a comparison with another program.
const STORED: u64 = 256;

/// One of the compared systems.
struct Contender {
    name: &'static str,
    endpoint: Endpoint,
    roles: Vec<(&'static str, Processors)>,
    _gateway: Option<Process>,
}

/// The objects' size and the number of clients in one row.
struct Load {
    kib: usize,
    clients: usize,
}

/// What one contender has done in one measurement.
struct Measured {
    rate: Rate,
    /// Microseconds of each role for each operation.
    costs: Vec<f64>,
}

pub(crate) async fn run(
    arguments: &Arguments,
    bench: &Bench,
    cluster: &Cluster,
    table: &mut Table,
) -> Result<()> {
    let rounds = arguments.rounds.max(1);
    let loads = wanted_loads(arguments);
    ensure!(
        !loads.is_empty(),
        "no row has this --object-kib and --object-clients: see --help for their values"
    );
    let mut all = vec![Contender::start_gateway("gfs", cluster, BUCKET).await?];
    let secured;
    if bench.rivals {
        secured = Cluster::start(Shape { closed: true, ..arguments.shape() }).await?;
        all.push(Contender::start_gateway("a closed gfs", &secured, BUCKET).await?);
    }
    table.note("A PUT to gfs: three copies and the name on two of three masters, all synced.".to_owned());
    let rivals = if bench.rivals { rivals::start_object_stores().await? } else { Vec::new() };
    for rival in &rivals {
        let roles =
            vec![(rival.name, Processors::only(rival.processes.iter().map(|process| process.0.id())))];
        all.push(Contender { name: rival.name, endpoint: rival.endpoint.clone(), roles, _gateway: None });
        table.note(format!("A PUT to {}: {}.", rival.name, rival.promise));
    }
    let minio = all.iter().position(|one| one.name == rivals::MINIO);
    let mut two_replicas = None;
    if minio.is_some() && loads.iter().any(|load| load.kib == EQUAL_BYTES_KIB) {
        two_replicas = Some(Contender::start_gateway("gfs", cluster, TWO_REPLICAS_BUCKET).await?);
        let directory = format!("/{TWO_REPLICAS_BUCKET}");
        run_command(&mut cluster.gfs(&["set", "--recursive", &directory, "replication=2"])?)?;
    }
    for Load { kib, clients } in loads {
        let two_replicas = two_replicas.as_ref().filter(|_| kib == EQUAL_BYTES_KIB);
        let contenders: Vec<&Contender> = all.iter().chain(two_replicas).collect();
        // For each contender, its rounds of PUT and GET.
        let mut results: Vec<Vec<[Measured; 2]>> = contenders.iter().map(|_| Vec::new()).collect();
        for round in 0..rounds {
            let prefix = format!("{kib}-{clients}-{round}");
            let measure =
                async |one: &&Contender| one.put_and_get(&prefix, kib << 10, clients, bench.duration).await;
            for (rounds, measured) in results.iter_mut().zip(in_turns(&contenders, round, measure).await?) {
                rounds.push(measured);
            }
        }
        for (verb, name) in ["PUT", "GET"].into_iter().enumerate() {
            let of_verb: Vec<Vec<&Measured>> =
                results.iter().map(|rounds| rounds.iter().map(|both| &both[verb]).collect()).collect();
            let name = format!("S3: {name} {kib} KiB, {clients} at a time");
            add_rows(table, &name, &contenders[..all.len()], &of_verb);
            if let (Some(ours), Some(minio)) = (two_replicas, minio) {
                let both = [of_verb[all.len()].clone(), of_verb[minio].clone()];
                add_rows(table, &format!("{name}, two replicas"), &[ours, &all[minio]], &both);
            }
        }
    }
    Ok(())
}

fn wanted_loads(arguments: &Arguments) -> Vec<Load> {
    let workloads = [
        (Workload::SmallObjects, SIZES_KIB, CLIENTS),
        (Workload::MediumObjects, MEDIUM_SIZES_KIB, MEDIUM_CLIENTS),
    ];
    let allows = |only: &[usize], value: usize| only.is_empty() || only.contains(&value);
    workloads
        .into_iter()
        .filter(|(workload, ..)| arguments.wants(*workload))
        .flat_map(|(_, sizes, counts)| sizes.map(|kib| counts.map(|clients| Load { kib, clients })))
        .flatten()
        .filter(|load| {
            allows(&arguments.object_kib, load.kib) && allows(&arguments.object_clients, load.clients)
        })
        .collect()
}

/// A gateway with its bucket, and the requests that are measured in short turns.
pub(crate) struct GatewayLoad {
    pub(crate) gateway: Process,
    pub(crate) calls: Vec<Calls>,
}

pub(crate) async fn prepare_load(bench: &Bench) -> Result<GatewayLoad> {
    let (gateway, endpoint) = start_gateway(bench).await?;
    let mut first = endpoint.connect().await?;
    first.create_bucket().await?;
    let mut calls = Vec::new();
    for kib in SIZES_KIB {
        let content: Arc<[u8]> = baselines::noise(kib << 10).into();
        for number in 0..STORED {
            first.put(&format!("read-{kib}-{number}"), &content, 1).await?;
        }
        for clients in CLIENTS {
            let (pool, content) = (Arc::new(ConnectionPool::new(&endpoint)), content.clone());
            let reading = pool.clone();
            calls.push(Calls::new(&format!("S3: PUT {kib} KiB"), clients, move |_, number| {
                let (pool, content, name) =
                    (pool.clone(), content.clone(), format!("{kib}-{clients}-{number}"));
                async move {
                    let mut connection = pool.take().await?;
                    connection.put(&name, &content, 1).await?;
                    pool.give_back(connection).await;
                    Ok(())
                }
            }));
            calls.push(Calls::new(&format!("S3: GET {kib} KiB"), clients, move |_, _| {
                let (pool, name) = (reading.clone(), format!("read-{kib}-{}", rand::random_range(0..STORED)));
                async move {
                    let mut connection = pool.take().await?;
                    connection.get(&name, kib as u64 * 1024).await?;
                    pool.give_back(connection).await;
                    Ok(())
                }
            }));
        }
    }
    Ok(GatewayLoad { gateway, calls })
}

/// Adds a row for gfs beside each rival, or beside itself if there is none, and a note with the processor times.
fn add_rows(table: &mut Table, name: &str, all: &[&Contender], results: &[Vec<&Measured>]) {
    for (other, theirs) in all.iter().zip(results).skip(usize::from(all.len() > 1)) {
        for (Measured { rate, costs }, theirs) in results[0].iter().zip(theirs) {
            let times_ms = Some((rate.p50_ms, rate.p99_ms));
            let round = Round {
                ours: rate.per_second,
                limit: theirs.rate.per_second,
                times_ms,
                cost: costs.iter().sum(),
            };
            table.add(format!("{name}, beside {}", other.name), "ops/s", other.name, round);
        }
    }
    let costs = all.iter().zip(results).flat_map(|(contender, rounds)| {
        contender.roles.iter().enumerate().map(|(at, (role, _))| {
            format!("{role} {:.0}", median(&rounds.iter().map(|round| round.costs[at]).collect::<Vec<_>>()))
        })
    });
    table.note(format!("{name}, processor time in us: {}.", costs.collect::<Vec<_>>().join(", ")));
}

impl Contender {
    async fn start_gateway(name: &'static str, cluster: &Cluster, bucket: &'static str) -> Result<Self> {
        let (gateway, endpoint) = start_gateway_with(|| cluster.gfs(&[])).await?;
        let endpoint = endpoint.with_bucket(bucket);
        endpoint.connect().await?.create_bucket().await?;
        let role =
            |role| Processors::only(cluster.names(role).iter().filter_map(|name| cluster.process_id(name)));
        let roles = vec![
            ("gateway", Processors::only([gateway.0.id()])),
            ("masters", role(Role::Master)),
            ("chunkservers", role(Role::Chunkserver)),
        ];
        Ok(Self { name, endpoint, roles, _gateway: Some(gateway) })
    }

    /// Stores new objects for `duration`, then reads random ones of them for as long.
    async fn put_and_get(
        &self,
        prefix: &str,
        bytes: usize,
        clients: usize,
        duration: Duration,
    ) -> Result<[Measured; 2]> {
        let mut connections = Vec::new();
        for _ in 0..clients {
            connections.push(Arc::new(Mutex::new(self.endpoint.connect().await?)));
        }
        let content: Arc<[u8]> = baselines::noise(bytes.min(PIECE_BYTES)).into();
        let stored = AtomicU64::new(0);
        let puts = closed_loop(clients, duration, |client, _| {
            let name = format!("{prefix}-{}", stored.fetch_add(1, Ordering::Relaxed));
            let (connection, content) = (connections[client].clone(), content.clone());
            async move { connection.lock().await.put(&name, &content, bytes / content.len()).await }
        });
        let puts = self.measure(puts, AFTERMATH).await?;
        let gets = closed_loop(clients, duration, |client, _| {
            let name = format!("{prefix}-{}", rand::random_range(0..puts.rate.count));
            let connection = connections[client].clone();
            async move { connection.lock().await.get(&name, bytes as u64).await }
        });
        let gets = self.measure(gets, Duration::ZERO).await?;
        Ok([puts, gets])
    }

    async fn measure(
        &self,
        work: impl Future<Output = Result<Rate>>,
        aftermath: Duration,
    ) -> Result<Measured> {
        let before: Vec<Duration> = self.roles.iter().map(|(_, role)| role.used()).collect();
        let rate = work.await?;
        tokio::time::sleep(aftermath).await;
        let cost = |((_, role), before): (&(_, Processors), Duration)| {
            role.used().saturating_sub(before).as_secs_f64() * 1e6 / rate.count.max(1) as f64
        };
        Ok(Measured { rate, costs: self.roles.iter().zip(before).map(cost).collect() })
    }
}
