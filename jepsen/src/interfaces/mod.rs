//! Two mounts on hosts of their own, and an S3 gateway and commands on the clients' host. All show the same directory.
//!
//! May use: `check`, `history`, `hosts`.

mod commands;
pub(crate) mod holders;
mod mount;
mod s3;

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::{Cluster, Need, Prerequisite, eventually};
use rustix::mount::{UnmountFlags, unmount};
use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::check::ends;
use crate::check::interfaces::{Action, Interface};
use crate::check::tagged_files::Reply;
use crate::history::outcome::Outcome;
use crate::history::verdict::Verdict;
use crate::hosts::{CLIENTS, Site};

use commands::Commands;
use mount::Threads;
pub(crate) use s3::Gateway;

/// The bucket, and the directory of the cluster that is mounted.
pub(crate) const ROOT: &str = "/doors";
/// How long a mount or a gateway may take to start, and to stop.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The names of the mounts, and of their hosts.
pub(crate) const MOUNTS: [&str; 2] = ["mount-1", "mount-2"];
/// Timeout of the calls of a mount or a command: short enough that some outcomes stay unknown.
const CALL_TIMEOUT: &str = "10s";
/// Most files are small. Some are too large to be stored in one step.
const SMALL_BYTES: u64 = 5000;
const LARGE_BYTES: u64 = 1_200_000;
const LARGE_ONE_IN: u64 = 101;
/// The least size of a part of an upload, unless it is the last one.
const PART_BYTES: usize = 5 << 20;
/// Files whose tags have this bit are longer by [`PART_BYTES`].
pub(crate) const TWO_PARTS: u64 = 1 << 48;
/// The tag of a record has these bits if a mount is to append it across a chunk border.
pub(crate) const CROSSING: u64 = 0xcc_cccc << 40;
/// What the packets with such a record contain.
pub(crate) const CROSSING_MARKER: &[u8] = b"cccccc";

/// Why nothing can be mounted here, if that is so.
pub(crate) fn obstacle() -> Option<String> {
    if !geteuid().is_root() {
        return Some("its mounts need root".into());
    }
    Need::Fuse.obstacle().map(|why| format!("each mount {why}"))
}

/// The content of the file with this tag.
pub(crate) fn content(tag: u64) -> Vec<u8> {
    let length =
        if tag.is_multiple_of(LARGE_ONE_IN) { LARGE_BYTES } else { 8 + tag.wrapping_mul(997) % SMALL_BYTES };
    let length =
        usize::try_from(length).unwrap_or_default() + if tag & TWO_PARTS == 0 { 0 } else { PART_BYTES };
    let mut bytes = tag.to_le_bytes().repeat(length.div_ceil(size_of::<u64>()));
    bytes.truncate(length);
    bytes
}

/// The tag of a file; `None` unless these bytes are its whole content.
fn tag_of(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.first_chunk()?)).filter(|tag| content(*tag) == bytes)
}

/// Access to the mounts and the gateway.
pub(crate) struct Interfaces {
    first: PathBuf,
    second: PathBuf,
    pub(crate) mount_processes: [Pid; 2],
    is_second_synced: bool,
    pub(crate) commands: Commands,
    threads: Threads,
    gateway: Gateway,
}

impl Interfaces {
    /// Makes [`ROOT`], and starts the mounts and the gateway for this many clients. With an odd seed, the second mount has `-o sync`.
    pub(crate) async fn start(
        cluster: &Cluster,
        site: &Site,
        clients: u64,
        seed: u64,
        processes: &mut Processes,
    ) -> Result<Self> {
        cluster.connect().await?.create_dir(ROOT).parents().await?;
        let [first, second] = MOUNTS.map(|name| Placed { name, host: name });
        let is_second_synced = !seed.is_multiple_of(2);
        let arguments: &[&str] = if is_second_synced { &["-o", "sync", ROOT] } else { &[ROOT] };
        let first = processes.mount(cluster, site, first, &[ROOT]).await?;
        let second = processes.mount(cluster, site, second, arguments).await?;
        let address = site.hosts().address(CLIENTS)?;
        let beside_clients = Placed { name: "gateway", host: CLIENTS };
        processes.start(cluster, site, beside_clients, &["gateway", "--s3", &address], None)?;
        let key = cluster.run_gfs(&["--json", "key", "create"])?;
        ensure!(key.status.success(), "{}", String::from_utf8_lossy(&key.stderr));
        let gateway = Gateway::new(&address, &key.stdout)?;
        eventually("the gateway answers", TIMEOUT, async || gateway.check().await).await?;
        let mount_processes = [processes.id_of(MOUNTS[0])?, processes.id_of(MOUNTS[1])?];
        let (commands, threads) = (Commands::of(cluster)?, Threads::start(clients)?);
        Ok(Self { first, second, mount_processes, is_second_synced, commands, threads, gateway })
    }

    pub(crate) async fn perform(&self, interface: Interface, action: Action) -> Outcome<Reply> {
        match interface {
            Interface::FirstMount => self.threads.perform(self.first.clone(), action).await,
            Interface::SecondMount => self.threads.perform(self.second.clone(), action).await,
            Interface::S3 => self.gateway.perform(&action).await,
            Interface::Command => self.commands.perform(&action).await,
        }
    }

    /// Whether this is a mount with `-o sync`.
    pub(crate) fn syncs_each_write(&self, mount: Interface) -> bool {
        self.is_second_synced && mount == Interface::SecondMount
    }

    /// Changes a file through one of the mounts.
    pub(crate) async fn change(
        &self,
        mount: Interface,
        name: String,
        call: ends::Call,
    ) -> Outcome<ends::Reply> {
        let path = if mount == Interface::FirstMount { &self.first } else { &self.second }.join(name);
        let calls = move || match mount::change(&path, &call) {
            Ok(still_open) => (Outcome::Ok { value: ends::Reply::Done }, still_open),
            Err(error) => (Outcome::Info { reason: error.to_string() }, None),
        };
        self.threads.run(calls).await
    }
}

/// Each third client has no mount.
pub(crate) fn mount_of_client(number: u64) -> Option<Interface> {
    [Interface::FirstMount, Interface::SecondMount].get((number % 3) as usize).copied()
}

/// The processes of the mounts and the gateway. They are killed when this value is dropped.
#[derive(Default)]
pub(crate) struct Processes(Vec<Process>);

/// The name of a process, and the host on which it runs.
#[derive(Clone, Copy)]
pub(crate) struct Placed {
    pub(crate) name: &'static str,
    pub(crate) host: &'static str,
}

struct Process {
    name: &'static str,
    child: Child,
    log: PathBuf,
    mount_point: Option<PathBuf>,
}

impl Processes {
    /// Starts a command of `gfs`, and returns the path of its log.
    fn start(
        &mut self,
        cluster: &Cluster,
        site: &Site,
        Placed { name, host }: Placed,
        arguments: &[&str],
        mount_point: Option<PathBuf>,
    ) -> Result<PathBuf> {
        let log = cluster.directory().join("logs").join(format!("{name}.log"));
        let output = File::create(&log)?;
        let mut command = cluster.gfs(arguments)?;
        command.args(&mount_point).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let child = site.hosts().spawn(host, &mut command)?;
        self.0.push(Process { name, child, log: log.clone(), mount_point });
        Ok(log)
    }

    pub(crate) fn id_of(&self, name: &str) -> Result<Pid> {
        let process = self.0.iter().find(|process| process.name == name);
        Ok(Pid::from_child(&process.with_context(|| format!("{name} was not started"))?.child))
    }

    /// Mounts the directory of the cluster with which the arguments end, and returns the mount point.
    pub(crate) async fn mount(
        &mut self,
        cluster: &Cluster,
        site: &Site,
        placed: Placed,
        arguments: &[&str],
    ) -> Result<PathBuf> {
        let name = placed.name;
        let point = cluster.directory().join(name);
        std::fs::create_dir(&point)?;
        let arguments = [&["mount", "--timeout", CALL_TIMEOUT], arguments].concat();
        let log = self.start(cluster, site, placed, &arguments, Some(point.clone()))?;
        eventually("the cluster is mounted", TIMEOUT, async || {
            let said = std::fs::read_to_string(&log)?;
            ensure!(said.contains("is mounted at"), "{name} says {said:?}");
            Ok(())
        })
        .await?;
        Ok(point)
    }

    /// Stops the processes as systemd does. Reports those that have ended by themselves, panicked, or don't stop.
    pub(crate) async fn stop_and_judge(self, verdict: &mut Verdict) -> Result<()> {
        for mut process in self.0 {
            let Process { name, child, log, .. } = &mut process;
            if let Some(status) = child.try_wait()? {
                verdict.violation(format!("ended: {name} with {status}"));
            } else {
                kill_process(Pid::from_child(child), Signal::TERM)?;
                let stopped = eventually("it stops", TIMEOUT, async || child.try_wait()?.context("it runs"));
                if let Err(error) = stopped.await {
                    verdict.violation(format!("hangs: {name}: {error:#}"));
                }
            }
            for line in String::from_utf8_lossy(&std::fs::read(log)?).lines() {
                if line.contains("panicked at") {
                    verdict.violation(format!("panic: {name}: {line}"));
                }
            }
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // After a clean stop there is nothing left to kill or to unmount.
        self.child.kill().ok();
        self.child.wait().ok();
        if let Some(point) = &self.mount_point {
            unmount(point, UnmountFlags::DETACH).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_content_has_a_tag() {
        let whole = content(3);
        assert_eq!(tag_of(&whole), Some(3));
        let mixed = [&whole[..8], &content(4)[8..whole.len()]].concat();
        for wrong in [&whole[..whole.len() - 1], &mixed, &vec![0; whole.len()], &[]] {
            assert_eq!(tag_of(wrong), None);
        }
    }
}
