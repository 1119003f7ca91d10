//! Checks before a dev cluster starts. Otherwise its servers would fail later, and the error would be in one
//! of many logs.

use std::io;
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, Result, bail};
use gfs_chunkserver::store::Options;

use super::plan::{ClusterPlan, Server};
use super::{CLUSTER_FILE, ClusterFile};

/// Disk space that a new server needs for its log and tables.
const SERVER_BYTES: u64 = 72 << 20;
/// If a port is in use, other ranges of ports are tried. They begin this far apart.
const PORT_STEP: u16 = 100;

pub(crate) fn ensure_ports_are_free(dir: &Path, plan: &ClusterPlan, servers: &[Server]) -> Result<()> {
    for Server { address, name, .. } in servers {
        match TcpListener::bind(address) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                bail!(
                    "{address} is in use, and {name} needs it: {}",
                    advice_for_used_address(dir, plan, address)
                )
            }
            Err(error) => {
                return Err(error).with_context(|| format!("can't use the address {address} for {name}"));
            }
        }
    }
    Ok(())
}

fn advice_for_used_address(dir: &Path, plan: &ClusterPlan, address: &str) -> String {
    let shown = dir.display();
    if has_process_at(dir, address) {
        let masters = plan.master_addresses().join(",");
        return format!("the cluster in {shown} is already running; to use it: export GFS_MASTERS={masters}");
    }
    let Some(port) = first_port_of_free_range(plan, |address| TcpListener::bind(address).is_ok()) else {
        return "stop the program that uses it".into();
    };
    if ClusterPlan::is_saved(dir) {
        return format!(
            "stop the program that uses it, as the ports of the cluster in {shown} can't change, or make another cluster \
             with --dir {shown}-2 --port {port}"
        );
    }
    format!("choose other ports with --port {port}")
}

/// Whether a process of the cluster in this directory uses the address.
fn has_process_at(dir: &Path, address: &str) -> bool {
    let Ok(bytes) = std::fs::read(dir.join(CLUSTER_FILE)) else { return false };
    let Ok(file) = serde_json::from_slice::<ClusterFile>(&bytes) else { return false };
    let mut at_address = file.processes.iter().filter(|process| process.addr == address);
    at_address.any(|process| Path::new("/proc").join(process.pid.to_string()).exists())
}

fn first_port_of_free_range(plan: &ClusterPlan, is_free: impl Fn(&str) -> bool) -> Option<u16> {
    let free = |first: &u16| {
        let moved = ClusterPlan { port: *first, ..plan.clone() };
        moved.validate().is_ok() && moved.servers(Path::new("")).iter().all(|server| is_free(&server.address))
    };
    (plan.port..=u16::MAX).step_by(PORT_STEP.into()).skip(1).find(free)
}

/// Checks that a new cluster has room to start and to store something.
pub(crate) fn ensure_disk_has_room(dir: &Path, servers: usize) -> Result<()> {
    let disk = rustix::fs::statvfs(dir)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    // Chunkservers keep the headroom for their logs and tables, and never fill it with chunks.
    let needed = Options::default().headroom_bytes + SERVER_BYTES * servers as u64;
    if free < needed {
        bail!(
            "{} has {} MiB of free space, and a new cluster of {servers} servers needs {} MiB: choose a directory on a larger \
             disk with --dir, or start fewer servers with --masters 1 --shadows 0 --chunkservers 1",
            dir.display(),
            free >> 20,
            needed >> 20
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_about_a_port_in_use_names_a_free_port() {
        let dir = tempfile::tempdir().unwrap();
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let plan = ClusterPlan {
            masters: 1,
            shadows: 0,
            chunkservers: 1,
            port,
            chunk_bytes: 1 << 26,
            closed: false,
            volumes: 0,
        };
        let refuse =
            || ensure_ports_are_free(dir.path(), &plan, &plan.servers(dir.path())).unwrap_err().to_string();
        let error = refuse();
        let named: u16 = error.rsplit_once("--port ").unwrap().1.parse().unwrap();
        assert!(named > port && (named - port).is_multiple_of(PORT_STEP), "{error}");
        // Other programs take and release real ports at any time, so the choice is checked with made-up ones.
        let low = ClusterPlan { port: 7000, ..plan.clone() };
        assert_eq!(first_port_of_free_range(&low, |_| true), Some(7100));
        assert_eq!(first_port_of_free_range(&low, |address| !address.ends_with(":7100")), Some(7200));
        // A saved cluster can't change its ports.
        plan.save(dir.path()).unwrap();
        assert!(refuse().contains("stop the program"), "{}", refuse());
        // The program that uses the port is a server of this cluster.
        let file = format!(
            r#"{{"masters": [], "processes": [{{"role": "master", "name": "m", "pid": {}, "addr": "127.0.0.1:{port}"}}]}}"#,
            std::process::id()
        );
        std::fs::write(dir.path().join(CLUSTER_FILE), file).unwrap();
        assert!(refuse().ends_with(&format!("GFS_MASTERS=127.0.0.1:{port}")), "{}", refuse());
    }

    #[test]
    fn new_cluster_is_refused_if_the_disk_is_too_full() {
        let dir = tempfile::tempdir().unwrap();
        let error = ensure_disk_has_room(dir.path(), usize::MAX >> 30).unwrap_err().to_string();
        assert!(error.contains("--dir"), "{error}");
    }
}
