//! Measures `Log`: many records in one call, and how soon a waiting reader has a record. With `--rivals`, appends take turns
//! with those to NATS JetStream and etcd.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use gfs_client::fs::Log;

use crate::rivals::{self, LogRival};
use crate::table::{Round, Table};
use crate::timing::{Calls, rate};
use crate::{Bench, baselines};

const RECORD_BYTES: usize = 4096;
const RECORDS_PER_CALL: usize = 64;
const APPENDERS: [usize; 2] = [1, 64];
/// The time between two records for the waiting reader, in which it begins to wait again.
const READER_PAUSE: Duration = Duration::from_millis(20);

pub(crate) async fn run(bench: &Bench, rounds: usize, table: &mut Table) -> Result<()> {
    let fs = bench.client().await?;
    let log = fs.log("/bench/log").replication(3).await?;
    let record = Bytes::from(baselines::noise(RECORD_BYTES));
    // The first record creates the chunk and its lease, which are not measured.
    log.append(&record).await?;
    for _ in 0..rounds {
        measure_waiting_reader(bench, &log, &record, table).await?;
        measure_many_in_one_call(bench, &log, &record, table).await?;
    }
    for rival in if bench.rivals { rivals::start_logs().await? } else { Vec::new() } {
        compare_with_rival(bench, &log, &record, &Arc::new(rival), rounds, table).await?;
    }
    fs.remove(log.path()).await?;
    Ok(())
}

async fn measure_waiting_reader(bench: &Bench, log: &Log, record: &Bytes, table: &mut Table) -> Result<()> {
    let mut reader = bench.client().await?.log(log.path()).await?.read_new().await?;
    let (mut appends, mut arrivals) = (Vec::new(), Vec::new());
    let started = Instant::now();
    while started.elapsed() < bench.duration {
        let append = async {
            tokio::time::sleep(READER_PAUSE).await;
            let began = Instant::now();
            log.append(record).await?;
            appends.push(began.elapsed());
            anyhow::Ok(began)
        };
        let read = async {
            reader.wait().await?;
            reader.next().await?.context("a reader was woken without a record")?;
            Ok(Instant::now())
        };
        let (began, arrived) = tokio::try_join!(append, read)?;
        arrivals.push(arrived - began);
    }
    let [append, arrival] = [appends, arrivals].map(|times| rate(times, bench.duration));
    let times_ms = Some((arrival.p50_ms, arrival.p99_ms));
    let round = Round { ours: 1e3 / arrival.p50_ms, limit: 1e3 / append.p50_ms, times_ms, cost: 0.0 };
    table.add(
        "log: from the start of an append to a waiting reader".into(),
        "ops/s",
        "the append alone",
        round,
    );
    Ok(())
}

async fn measure_many_in_one_call(bench: &Bench, log: &Log, record: &Bytes, table: &mut Table) -> Result<()> {
    let bare =
        baselines::synced_log(&bench.directory, RECORD_BYTES * RECORDS_PER_CALL, 1, bench.duration / 2)?;
    let (log, records) = (log.clone(), vec![record.clone(); RECORDS_PER_CALL]);
    let calls =
        Calls::new(&format!("log: append {RECORDS_PER_CALL} x 4 KiB with one call"), 1, move |_, _| {
            let (log, records) = (log.clone(), records.clone());
            async move { Ok(log.append_all(&records).await.map(drop)?) }
        });
    let round = bench.operations(bare, calls.repeat_for(bench.duration)).await?;
    table.add(calls.name, "ops/s", "3 logs at once, one fdatasync for each call", round);
    Ok(())
}

async fn compare_with_rival(
    bench: &Bench,
    log: &Log,
    record: &Bytes,
    rival: &Arc<LogRival>,
    rounds: usize,
    table: &mut Table,
) -> Result<()> {
    table.note(format!("An append to {}: {}. gfs syncs all three copies.", rival.name, rival.promise));
    for appenders in APPENDERS {
        let what = format!("log beside {}: append 4 KiB", rival.name);
        let (log, our_record) = (log.clone(), record.clone());
        let ours = Calls::new(&what, appenders, move |_, _| {
            let (log, record) = (log.clone(), our_record.clone());
            async move { Ok(log.append(record).await.map(drop)?) }
        });
        let (other, record) = (rival.clone(), record.clone());
        let theirs = Calls::new(&what, appenders, move |_, _| (other.append)(record.clone()));
        for _ in 0..rounds {
            bench.compare_in_turns(&ours, &theirs, rival.name, table).await?;
        }
    }
    Ok(())
}
