//! Defines the hosts of a test. Servers and clients have hosts of their own, or all of them use the loopback
//! device.
//!
//! A host is a network namespace with one tun device, connected to a software switch that is a thread of this
//! process ([`Network`]). The namespaces have no names in the file system: the kernel removes them when their
//! last process ends, so nothing is left behind.
//!
//! May use: nothing beside it.

pub(crate) mod flaky_network;
pub(crate) mod injected_faults;
mod namespace;
mod needs;
mod network;
mod packet;
mod switch;

use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Context, Result};
use gfs_tests::{Disks, Hosts, Loopback, Need, Prerequisite, gfs_has_faults};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

pub use needs::Needs;
pub(crate) use network::Network;
pub(crate) use switch::{HoldStart, LinkFault};

/// The host of the runner, which observes and repairs the cluster. No fault affects its links.
pub(crate) const CONTROL: &str = "control";
/// The host of all clients.
pub(crate) const CLIENTS: &str = "clients";

/// Where servers and clients run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Placement {
    /// Uses network namespaces if possible, otherwise the loopback.
    #[default]
    Auto,
    /// Uses the loopback of this host. Network faults are left out.
    Loopback,
    /// Uses network namespaces; fails if that is impossible.
    Namespaces,
}

/// The hosts for the servers and clients of one test.
#[derive(Debug)]
pub struct Site {
    network: Option<Arc<Network>>,
    clients: Option<ClientHost>,
}

/// A runtime whose threads run on the clients' host.
#[derive(Debug)]
struct ClientHost {
    handle: Handle,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Site {
    /// Sets up the hosts of a test. If `Auto` falls back to the loopback, also returns why separate hosts are
    /// impossible.
    ///
    /// Moves this thread to the control host. All runtimes and threads that this thread starts afterwards can
    /// reach all servers.
    ///
    /// # Errors
    /// Separate hosts are requested but impossible.
    pub fn open(placement: Placement) -> Result<(Self, Option<String>)> {
        let loopback = || Self { network: None, clients: None };
        if placement == Placement::Loopback {
            return Ok((loopback(), None));
        }
        match Self::on_hosts() {
            Ok(site) => Ok((site, None)),
            Err(error) if placement == Placement::Auto => {
                let why = format!("network faults are left out, everything runs on the loopback: {error:#}");
                Ok((loopback(), Some(why)))
            }
            Err(error) => Err(error.context("can't create network namespaces")),
        }
    }

    fn on_hosts() -> Result<Self> {
        let network = Arc::new(Network::start()?);
        network.enter(CONTROL)?;
        let clients = ClientHost::start(network.clone())?;
        Ok(Self { network: Some(network), clients: Some(clients) })
    }

    /// Whether the requirement of a fault is met.
    pub fn has(&self, needs: Needs) -> bool {
        match needs {
            // `Workload::can_suffer` checks whether there are chunks, mounts, and holders of locks.
            Needs::Nothing | Needs::Chunks | Needs::Mounts => true,
            Needs::Network | Needs::Holders | Needs::MountHosts => self.network.is_some(),
            Needs::Compiler => Need::Program("cc").obstacle().is_none(),
            Needs::Disks => Disks::obstacle().is_none(),
            // If the program `gfs` is missing, the start of the servers reports it.
            Needs::Inside => gfs_has_faults().unwrap_or(false),
        }
    }

    /// The hosts of the servers.
    pub(crate) fn hosts(&self) -> Arc<dyn Hosts> {
        match &self.network {
            Some(network) => network.clone(),
            None => Arc::new(Loopback),
        }
    }

    /// The network between the hosts, unless they share the loopback.
    pub(crate) fn network(&self) -> Option<Arc<Network>> {
        self.network.clone()
    }

    /// The runtime for the tasks of clients.
    pub(crate) fn clients(&self) -> Handle {
        self.clients.as_ref().map_or_else(Handle::current, |clients| clients.handle.clone())
    }
}

impl ClientHost {
    fn start(network: Arc<Network>) -> Result<Self> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (ready, started) = std::sync::mpsc::channel();
        let thread = std::thread::Builder::new().name("clients".into()).spawn(move || {
            // A thread inherits the network namespace of its parent, so the whole runtime is on this host.
            let runtime = network
                .enter(CLIENTS)
                .and_then(|()| Ok(Builder::new_multi_thread().worker_threads(2).enable_all().build()?));
            match runtime {
                Ok(runtime) => {
                    ready.send(Ok(runtime.handle().clone())).ok();
                    // The wait also ends when the sender is dropped.
                    runtime.block_on(stopped).ok();
                    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
                }
                Err(error) => {
                    ready.send(Err(error)).ok();
                }
            }
        })?;
        let handle = started.recv().context("the clients' thread has ended")??;
        Ok(Self { handle, stop: Some(stop), thread: Some(thread) })
    }
}
impl Drop for ClientHost {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been printed on stderr.
            thread.join().ok();
        }
    }
}
