//! Measures `gfs sync`: a first copy beside `gfs put -r`, and a run without changes beside rclone through the gateway.

use std::process::Command;
use std::time::Instant;

use anyhow::Result;
use gfs_tests::{Cluster, Need, Prerequisite, write_noise};

use crate::machine::{Processors, used_by_ended_children};
use crate::s3::start_gateway_with;
use crate::small_files::{FILES, write_tree};
use crate::table::{Round, Table};
use crate::timing::in_turns;
use crate::{Arguments, processes, run_command};

const LARGE_FILES: u64 = 4;

pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    let cluster = Cluster::start(arguments.shape()).await?;
    let (small, large) = (write_tree(FILES)?, tempfile::tempdir()?);
    for file in 0..LARGE_FILES {
        write_noise(&large.path().join(file.to_string()), (arguments.mib << 20) / LARGE_FILES, file)?;
    }
    let (small, large) = (small.path().display().to_string(), large.path().display().to_string());
    let rounds = 0..arguments.rounds.max(1);
    for (source, name, unit, amount, cost_factor) in [
        (&large, format!("{LARGE_FILES} large files"), "GB/s", (arguments.mib << 20) as f64 / 1e9, 1.0),
        (&small, format!("{FILES} files of 12 KiB"), "ops/s", FILES as f64, 1e6),
    ] {
        for round in rounds.clone() {
            let (url, path) = (format!("gfs:///copies/{round}-sync"), format!("/copies/{round}-put"));
            run_command(&mut cluster.gfs(&["mkdir", "-p", "/copies"])?)?;
            let lines = [
                ["sync", "-q", source.as_str(), url.as_str()],
                ["put", "-qr", source.as_str(), path.as_str()],
            ];
            let both =
                in_turns(&lines, round, async |line| measure(&cluster, cluster.gfs(line)?, amount)).await?;
            let result = Round { limit: both[1].ours, cost: both[0].cost * cost_factor, ..both[0] };
            table.add(format!("sync, first copy of {name}"), unit, "put -r", result);
        }
        if *source == large {
            run_command(&mut cluster.gfs(&["rm", "-r", "/copies"])?)?;
        }
    }

    if let Some(obstacle) = Need::Program("rclone").obstacle() {
        table.note(format!("A sync without changes is not measured: it {obstacle}."));
        return Ok(());
    }
    let (_gateway, endpoint) = start_gateway_with(|| cluster.gfs(&[])).await?;
    let command = |program: &str| {
        if program == "gfs" {
            return cluster.gfs(&["sync", "--delete", small.as_str(), "gfs:///copies/0-sync"]);
        }
        let mut rclone = endpoint.rclone();
        rclone.args(["sync", "--checkers=32", "--transfers=32", small.as_str(), ":s3:rclone"]);
        Ok(rclone)
    };
    run_command(&mut command("rclone")?)?;
    for round in rounds {
        let both = in_turns(&["gfs", "rclone"], round, async |program| {
            measure(&cluster, command(program)?, FILES as f64)
        })
        .await?;
        let result = Round { limit: both[1].ours, cost: both[0].cost * 1e6, ..both[0] };
        table.add(format!("sync, {FILES} unchanged files"), "ops/s", "rclone", result);
    }
    Ok(())
}

/// The result has no limit yet. Its cost is in seconds of processor time for each unit of `amount`.
fn measure(cluster: &Cluster, mut command: Command, amount: f64) -> Result<Round> {
    let processors = Processors::of(processes(cluster));
    let used = processors.used() + used_by_ended_children();
    let started = Instant::now();
    run_command(&mut command)?;
    let ours = amount / started.elapsed().as_secs_f64();
    let used = (processors.used() + used_by_ended_children()).saturating_sub(used);
    Ok(Round { ours, limit: 0.0, times_ms: None, cost: used.as_secs_f64() / amount })
}
