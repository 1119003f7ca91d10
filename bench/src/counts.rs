//! Counts what the servers do for each operation, and while they are idle. Unlike times, these figures hardly vary between
//! machines. Needs `perf` and the right to use tracepoints, which root has.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, gfs_binary};

use crate::large_objects::PIECE_BYTES;
use crate::machine::Processors;
use crate::s3::{BUCKET, Endpoint, start_gateway_with};
use crate::table::Table;
use crate::uploads::{self, Single};
use crate::{Arguments, Bench, append, baselines, metadata, processes, run_command, sdk, small_objects};

/// The columns, each with the events of `perf` that it adds up.
const COLUMNS: [(&str, &[&str]); 4] = [
    ("writes to sockets", &["sock:sock_send_length"]),
    ("system calls", &["raw_syscalls:sys_enter"]),
    ("context switches", &["context-switches"]),
    ("syncs", &["syscalls:sys_enter_fdatasync", "syscalls:sys_enter_fsync"]),
];
/// How long a new cluster settles, and how long it is then measured without calls.
const IDLE: Duration = Duration::from_secs(5);
const OBJECTS: u32 = 8;
const PUT: &str = "PUT of 16 MiB, three replicas";
const MULTIPART: &str = "upload of 64 MiB by boto3, three replicas";
const SINGLE_GET: &str = "GET of 16 MiB, gfs single";
/// The highest count that a row may have in a column.
const LIMITS: [(&str, &str, f64); 3] =
    [(PUT, "syncs", 18.0), (MULTIPART, "syncs", 120.0), (SINGLE_GET, "system calls", 300.0)];

pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    if let Err(error) = Counters::start(&[std::process::id()]).and_then(Counters::stop) {
        gfs_tests::skip(&format!("the counts, which need root and `perf` (Debian: linux-perf): {error:#}"));
        return Ok(());
    }
    for program in [Some(gfs_binary()?), arguments.beside.clone()].into_iter().flatten() {
        let rows = [count_with(arguments, &program).await?, count_large_objects(arguments, &program).await?];
        let (counted, rows) = (rows.concat(), rows.iter().flatten().map(Row::text).collect::<String>());
        let titles = COLUMNS.map(|(title, _)| title).join(" | ");
        let rule = "---|".repeat(COLUMNS.len() + 2);
        table.note(format!(
            "| all servers of {} | processor, us | {titles} |\n|{rule}\n{rows}",
            program.display()
        ));
        if Some(&program) != arguments.beside.as_ref() {
            check_limits(&counted)?;
        }
    }
    Ok(())
}

#[derive(Clone)]
struct Row {
    name: String,
    used_us: f64,
    /// For each operation, in the order of `COLUMNS`.
    counts: Vec<f64>,
}

impl Row {
    fn text(&self) -> String {
        let counts: Vec<String> = self.counts.iter().map(|count| format!("{count:.1}")).collect();
        format!("| {} | {:.0} | {} |\n", self.name, self.used_us, counts.join(" | "))
    }
}

fn check_limits(rows: &[Row]) -> Result<()> {
    for (name, column, limit) in LIMITS {
        let Some(row) = rows.iter().find(|row| row.name == name) else { continue };
        let (_, count) =
            COLUMNS.iter().zip(&row.counts).find(|((title, _), _)| *title == column).context(column)?;
        ensure!(*count <= limit, "{name} takes {count:.1} {column}, and may take {limit}");
    }
    Ok(())
}

async fn count_large_objects(arguments: &Arguments, program: &Path) -> Result<Vec<Row>> {
    let piece = &baselines::noise(PIECE_BYTES);
    let put = async |endpoint: &Endpoint| {
        let mut connection = endpoint.connect().await?;
        for number in 0..OBJECTS {
            connection.put(&number.to_string(), piece, uploads::OBJECT_PIECES).await?;
        }
        Ok(f64::from(OBJECTS))
    };
    let cluster = Cluster::start_with_program(arguments.shape(), program).await?;
    let (gateway, endpoint) = start_gateway_with(|| cluster.gfs(&[])).await?;
    endpoint.connect().await?.create_bucket().await?;
    // Otherwise the deletion of replaced objects would be counted.
    run_command(&mut cluster.gfs(&["set", &format!("/{BUCKET}"), "trash=1d"])?)?;
    let servers = [processes(&cluster), vec![gateway.0.id()]].concat();
    let mut rows = vec![measure_row(PUT, &servers, async || put(&endpoint).await).await?];
    if uploads::has_boto3() {
        let upload = async || uploads::upload_with_boto3(&endpoint, OBJECTS).map(|_| f64::from(OBJECTS));
        rows.push(measure_row(MULTIPART, &servers, upload).await?);
    }
    drop((gateway, cluster));

    let single = Single::start(program, 1).await?;
    let parent = single.process.0.id();
    let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))?;
    let servers: Vec<u32> = children.split_whitespace().flat_map(str::parse).chain([parent]).collect();
    rows.push(
        measure_row("PUT of 16 MiB, gfs single", &servers, async || put(&single.endpoint).await).await?,
    );
    let get = async || {
        let mut connection = single.endpoint.connect().await?;
        for number in 0..OBJECTS {
            connection.get(&number.to_string(), uploads::OBJECT_BYTES).await?;
        }
        Ok(f64::from(OBJECTS))
    };
    rows.push(measure_row(SINGLE_GET, &servers, get).await?);
    Ok(rows)
}

async fn count_with(arguments: &Arguments, program: &Path) -> Result<Vec<Row>> {
    let cluster = Cluster::start_with_program(arguments.shape(), program).await?;
    let bench = Bench { program: Some(program.to_owned()), ..Bench::new(arguments, Some(&cluster)) };
    let mut servers = processes(&cluster);
    let idle = async || {
        let began = Instant::now();
        tokio::time::sleep(IDLE).await;
        Ok(began.elapsed().as_secs_f64())
    };
    idle().await?;
    let mut rows = vec![measure_row("an idle second", &servers, idle).await?];

    let caller = metadata::Callers::prepare(&bench, 1).await?;
    let mut calls = vec![caller.lookup_calls(), caller.create_calls()];
    for appenders in [1, 64] {
        calls.push(append::prepare_appends(&bench, appenders, 1).await?);
    }
    calls.extend(sdk::prepare_new_and_replaced_files(&bench).await?);
    let s3 = small_objects::prepare_load(&bench).await?;
    servers.push(s3.gateway.0.id());
    for calls in calls.iter().chain(&s3.calls) {
        let work = async || Ok(calls.repeat_for(bench.duration).await?.count as f64);
        rows.push(measure_row(&calls.name, &servers, work).await?);
    }
    Ok(rows)
}

/// `work` returns its number of operations. It runs twice, because counting costs processor time.
async fn measure_row(name: &str, servers: &[u32], work: impl AsyncFn() -> Result<f64>) -> Result<Row> {
    let processors = Processors::only(servers.iter().copied());
    let before = processors.used();
    let operations = work().await?;
    let used_us = processors.used().saturating_sub(before).as_secs_f64() * 1e6 / operations;
    let counters = Counters::start(servers)?;
    let operations = work().await?;
    let counts = counters.stop()?.iter().map(|count| count / operations).collect();
    Ok(Row { name: name.to_owned(), used_us, counts })
}

/// `perf stat`, which counts as long as its command `cat` has an open input.
struct Counters(Child);

impl Counters {
    fn start(processes: &[u32]) -> Result<Self> {
        let processes: Vec<String> = processes.iter().map(u32::to_string).collect();
        let events = COLUMNS.map(|(_, events)| events.join(",")).join(",");
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x,", "-e", &events, "-p", &processes.join(","), "cat"]).env("LC_ALL", "C");
        let mut perf = perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (input, output) = perf.stdin.as_mut().zip(perf.stdout.as_mut()).context("`perf` has no pipes")?;
        // The echo shows that the counters run. If `perf` has failed, `stop` reports why.
        input.write_all(b"\n").and_then(|()| output.read_exact(&mut [0])).ok();
        Ok(Self(perf))
    }

    /// Returns the count of each column.
    fn stop(self) -> Result<Vec<f64>> {
        parse_counts(&String::from_utf8_lossy(&self.0.wait_with_output()?.stderr))
    }
}

fn parse_counts(report: &str) -> Result<Vec<f64>> {
    let count_of = |event: &&str| {
        let line = report.lines().find(|line| line.split(',').nth(2) == Some(event));
        let count = line.and_then(|line| line.split(',').next()?.parse::<f64>().ok());
        count.with_context(|| {
            format!("`perf` has not counted {event}: {}", report.lines().next().unwrap_or_default())
        })
    };
    COLUMNS.iter().map(|(_, events)| events.iter().map(count_of).sum()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_add_up_and_a_missing_one_is_no_zero() {
        let events = COLUMNS.iter().flat_map(|(_, events)| *events).zip(1..);
        let report: String = events.map(|(event, count)| format!("{count},,{event},99,100.00,,\n")).collect();
        assert_eq!(parse_counts(&report).unwrap(), [1.0, 2.0, 3.0, 9.0]);
        assert!(parse_counts(&report.replacen('1', "<not supported>", 1)).is_err());
    }
}
