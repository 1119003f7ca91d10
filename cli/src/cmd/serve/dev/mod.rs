//! `gfs dev`: a whole cluster on this machine, one child process per server.
//!
//! May use: `master_and_chunkserver`, `supervisor`.

mod child_processes;
mod credentials;
mod plan;
mod preflight;
mod s3;
mod volumes;
mod web_ui;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use gfs_proto::pb;
use gfs_proto::text::{count_of, shell_quote};
use serde::{Deserialize, Serialize};

use self::child_processes::ServerProcesses;
use self::plan::{ClusterPlan, Role, Server};
use self::s3::RunningGateway;
use crate::args;
use crate::cmd::serve::master_and_chunkserver::create_data_directory;
use crate::cmd::serve::supervisor::{Event, RestartPolicy};
use crate::output::{print_json, print_line};
use crate::process::stop_signal::StopSignal;
use crate::values::local_path;

/// Time for all servers to come up: a slow machine needs long to prepare the data directories.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const START_POLL: Duration = Duration::from_millis(100);
/// Servers that take longer to stop are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

const CLUSTER_FILE: &str = "cluster.json";

/// Contents of `DIR/cluster.json`.
#[derive(Serialize, Deserialize, Debug)]
#[cfg_attr(test, derive(PartialEq))]
struct ClusterFile {
    /// Addresses of the masters, without the shadows.
    masters: Vec<String>,
    processes: Vec<ProcessEntry>,
    /// URL of the S3 gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    s3: Option<String>,
}

#[derive(Serialize, Deserialize, Debug)]
#[cfg_attr(test, derive(PartialEq))]
struct ProcessEntry {
    role: Role,
    name: String,
    pid: u32,
    addr: String,
    /// The path of the volume whose master it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    volume: Option<String>,
}

pub(crate) async fn run(flags: args::Dev) -> Result<()> {
    let flags = args::Dev { dir: local_path::resolve_directory(&flags.dir)?, ..flags };
    // Others may read cluster.json and the logs. The directories of the servers are private.
    std::fs::create_dir_all(&flags.dir).or_else(|_| create_data_directory(&flags.dir))?;
    let plan = ClusterPlan::from_flags_and_saved(&flags, &flags.dir)?;
    let servers = plan.servers(&flags.dir);
    preflight::ensure_ports_are_free(&flags.dir, &plan, &servers)?;
    if !ClusterPlan::is_saved(&flags.dir) {
        preflight::ensure_disk_has_room(&flags.dir, servers.len())?;
    }
    plan.save(&flags.dir)?;
    // Create the directories now. A server takes an existing path literally, but would expand a `$` in a missing
    // one.
    servers.iter().try_for_each(|server| create_data_directory(&flags.dir.join(&server.name)))?;
    remove_if_exists(&flags.dir.join(CLUSTER_FILE))?;

    let mut stop = StopSignal::listen()?;
    let (of_volumes, servers) = servers.into_iter().partition(|server| server.volume.is_some());
    let policy = if flags.restart { RestartPolicy::Always } else { RestartPolicy::Never };
    let mut children = ServerProcesses::start_all(&flags.dir, servers, policy)?;
    let outcome = tokio::select! {
        outcome = supervise(&flags, &plan, of_volumes, &mut children) => outcome,
        () = stop.wait() => Ok(()),
    };
    tracing::info!("stopping {} processes", children.supervisor.running().count());
    remove_if_exists(&flags.dir.join(CLUSTER_FILE))?;
    children.supervisor.stop(|_| true, tokio::time::Instant::now() + STOP_TIMEOUT).await;
    // Wait for killed servers too, so that their ports and locks are free again.
    children.supervisor.wait_until_ended(|_| true).await;
    outcome
}

/// Waits until the cluster is up, announces it, then watches its processes.
async fn supervise(
    flags: &args::Dev,
    plan: &ClusterPlan,
    of_volumes: Vec<Server>,
    children: &mut ServerProcesses,
) -> Result<()> {
    let missing = async || {
        let root = credentials::log_in(&flags.dir, plan).await?.admin().of_volume("/").await?;
        Ok(describe_missing_servers(plan, &root.cluster_status().await?))
    };
    wait_until_up(&flags.dir, children, missing).await?;
    volumes::start_volumes(&flags.dir, plan, of_volumes, children).await?;
    let s3 = s3::start_gateway(flags, &plan.master_addresses(), children).await;
    let page = web_ui::start_web_ui(flags, &plan.master_addresses()).await;
    write_cluster_file(&flags.dir, plan, children)?;
    // The cluster keeps running even if nobody reads its output any more.
    if let Err(error) = print_instructions(flags, plan, children, s3, page.as_ref().map(|page| &*page.link)) {
        tracing::debug!(%error, "can't print the announcement");
    }
    let next_step = if flags.restart { "restarting it" } else { "`gfs dev --restart` would restart it" };
    loop {
        match children.supervisor.next_event().await {
            Event::Died(name, status) => {
                tracing::warn!("{}; {next_step}", children.describe_death(&name, status))
            }
            Event::RestartDue(name) => {
                children.start_server(&flags.dir, &name)?;
                write_cluster_file(&flags.dir, plan, children)?;
            }
        }
    }
}

/// Waits until `missing` names nothing any more.
async fn wait_until_up(
    dir: &Path,
    children: &mut ServerProcesses,
    missing: impl AsyncFn() -> Result<Option<String>>,
) -> Result<()> {
    let waited = tokio::time::timeout(START_TIMEOUT, async {
        loop {
            tokio::select! {
                Event::Died(name, status) = children.supervisor.next_event() => {
                    return Err(exit_at_start_error(dir, &name, &children.describe_death(&name, status)));
                }
                () = tokio::time::sleep(START_POLL) => {}
            }
            match missing().await {
                Ok(None) => return Ok(()),
                Ok(Some(missing)) => tracing::debug!(%missing, "the cluster is not up yet"),
                Err(error) => tracing::debug!(%error, "the cluster is not up yet"),
            }
        }
    });
    let logs = dir.join("logs");
    waited.await.unwrap_or_else(|_| {
        bail!("the cluster is not up after {START_TIMEOUT:?}; the logs in {} may say why", logs.display())
    })
}

/// The first kind of server that is not complete yet, such as `2 of 3 masters`; `None` if all servers are up.
fn describe_missing_servers(plan: &ClusterPlan, status: &pb::ClusterStatusReply) -> Option<String> {
    let heard = |voter| {
        let of_kind = status.masters.iter().filter(|master| master.voter == voter);
        of_kind.filter(|master| master.lag.is_some() || master.address == status.leader).count()
    };
    // A server is alive once it has registered, but gets no replicas until a heartbeat has reported its size.
    let ready = status.servers.iter().filter(|server| server.alive && server.total_bytes > 0).count();
    [
        ("masters", heard(true), plan.masters),
        ("shadows", heard(false), plan.shadows),
        ("chunkservers", ready, plan.chunkservers),
    ]
    .into_iter()
    .find(|(_, here, wanted)| *here < usize::from(*wanted))
    .map(|(what, here, wanted)| format!("{here} of {wanted} {what}"))
}

fn exit_at_start_error(dir: &Path, name: &str, exit: &str) -> anyhow::Error {
    let log = child_processes::log_path(dir, name);
    let text = std::fs::read_to_string(&log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().rev().take(5).collect();
    let tail: String = lines.into_iter().rev().map(|line| format!("\n  {line}")).collect();
    anyhow::anyhow!("{exit} while the cluster was starting; its log {} ends with:{tail}", log.display())
}

fn write_cluster_file(dir: &Path, plan: &ClusterPlan, children: &ServerProcesses) -> Result<()> {
    let bytes = serde_json::to_vec_pretty(&cluster_file(plan, children.servers_with_pids()))?;
    plan::write_atomically(&dir.join(CLUSTER_FILE), &bytes)
}

fn cluster_file<'a>(plan: &ClusterPlan, children: impl Iterator<Item = (&'a Server, u32)>) -> ClusterFile {
    let processes = children.map(|(server, pid)| ProcessEntry {
        role: server.role,
        name: server.name.clone(),
        pid,
        addr: server.address.clone(),
        volume: server.volume.clone(),
    });
    let processes: Vec<ProcessEntry> = processes.collect();
    let gateway = processes.iter().find(|process| process.role == Role::Gateway);
    let s3 = gateway.map(|gateway| format!("http://{}", gateway.addr));
    ClusterFile { masters: plan.master_addresses(), processes, s3 }
}

/// Parses the files of a dev cluster, and compares its plan with a status: for fuzzing.
#[cfg(test)]
pub(crate) fn fuzz_directory(bytes: &[u8], status: &pb::ClusterStatusReply) {
    if let Some(plan) = ClusterPlan::fuzz_parse(bytes) {
        let servers = plan.servers(Path::new("no-such-directory"));
        let written = cluster_file(&plan, servers.iter().zip(1..));
        let read =
            serde_json::to_vec(&written).and_then(|bytes| serde_json::from_slice::<ClusterFile>(&bytes));
        assert!(read.is_ok_and(|read| read == written && read.processes.len() == servers.len()));
        let alive = status.servers.iter().filter(|server| server.alive).count();
        assert!(describe_missing_servers(&plan, status).is_some() || alive >= usize::from(plan.chunkservers));
    }
    if let Ok(file) = serde_json::from_slice::<ClusterFile>(bytes) {
        let again = serde_json::to_vec(&file).and_then(|bytes| serde_json::from_slice::<ClusterFile>(&bytes));
        assert!(again.is_ok_and(|again| again == file));
    }
}

#[derive(Serialize)]
struct StartedJson<'a> {
    #[serde(flatten)]
    cluster: ClusterFile,
    #[serde(skip_serializing_if = "Option::is_none")]
    page: Option<&'a str>,
}

fn print_instructions(
    flags: &args::Dev,
    plan: &ClusterPlan,
    children: &ServerProcesses,
    s3: Option<RunningGateway>,
    page: Option<&str>,
) -> Result<()> {
    if flags.json {
        return print_json(&StartedJson { cluster: cluster_file(plan, children.servers_with_pids()), page });
    }
    print_line(&format!(
        "A cluster of {}, {} and {} is up in {}. To use it, run in another terminal:",
        count_of(plan.masters.into(), "master"),
        count_of(plan.shadows.into(), "shadow"),
        count_of(plan.chunkservers.into(), "chunkserver"),
        flags.dir.display()
    ))?;
    print_line(&format!(
        "  export {}GFS_MASTERS={}{}",
        path_assignment_if_needed(),
        plan.master_addresses().join(","),
        token_assignment_if_needed(&flags.dir)?
    ))?;
    if plan.volumes > 0 {
        print_line("  gfs volume list")?;
    }
    if plan.chunkservers == 0 {
        print_line("The cluster has no chunkserver: it can make directories, but can't store files.")?;
        print_line("To store files, stop the cluster, and start it again with --chunkservers 3.")?;
    } else {
        print_line("  echo hello | gfs put - /hello")?;
        print_line("  gfs cat /hello")?;
        if let Some(s3) = s3 {
            s3.print_instructions()?;
        }
    }
    if let Some(link) = page {
        print_line("To see and manage the cluster in a browser, open this link. It works once:")?;
        print_line(&format!("  {link}"))?;
    }
    print_line("Ctrl-C stops the cluster; the same command starts it again with its data.")
}

fn token_assignment_if_needed(dir: &Path) -> Result<String> {
    let file = std::path::absolute(credentials::token_file(dir))?;
    Ok(if file.exists() {
        format!(" GFS_TOKEN_FILE={}", shell_quote(&file.display().to_string()))
    } else {
        String::new()
    })
}

/// The `PATH` setting with which a shell finds this program as `gfs`; empty if the shell finds it anyway.
fn path_assignment_if_needed() -> String {
    let Ok(program) = std::env::current_exe().and_then(std::fs::canonicalize) else {
        return String::new();
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).find_map(|dir| std::fs::canonicalize(dir.join("gfs")).ok());
    match program.parent() {
        Some(dir) if found.as_deref() != Some(&program) => {
            format!("PATH='{}':\"$PATH\" ", dir.display().to_string().replace('\'', r"'\''"))
        }
        _ => String::new(),
    }
}

fn remove_if_exists(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("can't remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunkserver_is_missing_until_its_first_heartbeat() {
        let plan = r#"{"masters": 0, "shadows": 0, "chunkservers": 1, "port": 7000, "chunk_bytes": 1048576}"#;
        let plan: ClusterPlan = serde_json::from_str(plan).unwrap();
        let missing = |total_bytes| {
            let servers = vec![pb::ServerStatus { alive: true, total_bytes, ..Default::default() }];
            describe_missing_servers(&plan, &pb::ClusterStatusReply { servers, ..Default::default() })
        };
        assert_eq!(missing(0).as_deref(), Some("0 of 1 chunkservers"));
        assert_eq!(missing(1 << 30), None);
    }
}
