//! The network of GFS §6.1: each machine has 100 Mbit/s in both directions, and 1 Gbit/s joins the switch of the servers
//! with that of the clients. Machines are network namespaces without names, which end with this process.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::{Child, Command};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use gfs_tests::Hosts;
use nix::sched::{CloneFlags, setns, unshare};

use crate::run_command;

pub(crate) const LINK_MBITS: u32 = 100;
pub(crate) const TRUNK_MBITS: u32 = 1000;
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";

#[derive(Debug)]
pub(crate) struct Network {
    servers: BTreeMap<String, Machine>,
    pub(crate) clients: Vec<Arc<Machine>>,
}

#[derive(Debug)]
pub(crate) struct Machine {
    namespace: File,
    address: String,
    /// The other end of its link, in the switch.
    port: String,
}

impl Network {
    /// Puts the switches into the namespace of this process, which must be its own.
    pub(crate) fn build(servers: impl Iterator<Item = String>, clients: u32) -> Result<Self> {
        run_lines(&format!(
            "ip link set lo up
             ip link add servers up type bridge
             ip link add clients up type bridge
             ip address add 10.0.0.254/24 dev servers
             ip link add trunk0 up master servers type veth peer name trunk1
             ip link set trunk1 up master clients
             {}
             {}",
            limit_command("trunk0", TRUNK_MBITS),
            limit_command("trunk1", TRUNK_MBITS)
        ))?;
        let servers =
            servers.zip(clients + 1..).map(|(name, number)| Ok((name, Machine::add("servers", number)?)));
        let clients = (1..=clients).map(|number| Machine::add("clients", number).map(Arc::new));
        Ok(Self { servers: servers.collect::<Result<_>>()?, clients: clients.collect::<Result<_>>()? })
    }

    /// Gives the links of all servers another speed.
    pub(crate) fn limit_servers(&self, mbits: u32) -> Result<()> {
        self.servers.values().try_for_each(|machine| {
            run_lines(&limit_command(&machine.port, mbits))?;
            machine.run(|| run_lines(&limit_command("eth0", mbits)))
        })
    }

    /// The bytes that a server has sent, with the headers of the packets.
    pub(crate) fn sent_by(&self, server: &str) -> Result<u64> {
        let port = format!("{}:", self.machine_of(server)?.port);
        let devices = std::fs::read_to_string("/proc/thread-self/net/dev")?;
        let counts = devices.lines().find_map(|line| line.trim_start().strip_prefix(&port));
        Ok(counts
            .and_then(|counts| counts.split_whitespace().next())
            .context("a port has no counts")?
            .parse()?)
    }

    fn machine_of(&self, server: &str) -> Result<&Machine> {
        self.servers.get(server).with_context(|| format!("{server} has no machine"))
    }
}

impl Hosts for Network {
    fn address(&self, name: &str) -> Result<String> {
        Ok(format!("{}:7000", self.machine_of(name)?.address))
    }

    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child> {
        self.machine_of(name)?.run(|| Ok(command.spawn()?))
    }
}

impl Machine {
    fn add(switch: &str, number: u32) -> Result<Self> {
        let (address, port) = (format!("10.0.0.{number}"), format!("port{number}"));
        let inside = format!(
            "ip link set lo up
             ip link add eth0 up type veth peer name {port} netns {}
             ip address add {address}/24 dev eth0
             {}",
            std::process::id(),
            limit_command("eth0", LINK_MBITS)
        );
        let making = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            run_lines(&inside)?;
            anyhow::Ok(File::open(OWN_NAMESPACE)?)
        });
        let namespace = making.join().map_err(|_| anyhow!("making a machine has panicked"))??;
        run_lines(&format!("ip link set {port} up master {switch}\n{}", limit_command(&port, LINK_MBITS)))?;
        Ok(Self { namespace, address, port })
    }

    /// Moves this thread to the machine for the time of `work`.
    pub(crate) fn run<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let home = File::open(OWN_NAMESPACE)?;
        setns(&self.namespace, CloneFlags::CLONE_NEWNET)?;
        let result = work();
        setns(home, CloneFlags::CLONE_NEWNET)?;
        result
    }
}

/// The command that limits what a device sends. The burst holds the largest packet that the kernel has not split yet.
fn limit_command(device: &str, mbits: u32) -> String {
    format!(
        "tc qdisc replace dev {device} root tbf rate {mbits}mbit burst {}kb latency 20ms",
        64 + mbits / 10
    )
}

fn run_lines(commands: &str) -> Result<()> {
    run_command(Command::new("sh").args(["-ec", commands])).map(drop)
}
