//! A virtual network: hosts that are network namespaces, and the software switch between them.
//!
//! Each host has a tun device (IP packets, no Ethernet). Without ARP a host notices a cut link only by
//! missing packets, as between real hosts that know each other's hardware address.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_tests::Hosts;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tun_rs::{DeviceBuilder, Layer, SyncDevice};

use super::CONTROL;
use super::namespace::Namespace;
use super::packet;
use super::switch::{Fate, HoldStart, LinkFault, Switch};

/// Hosts have the addresses 10.77.0.1 and up, which exist only inside the namespaces.
const SUBNET: [u8; 3] = [10, 77, 0];
/// Maximum number of hosts.
const HOSTS_MAX: usize = 64;
/// Name of the device in each namespace.
const DEVICE: &str = "net0";
/// Ports of servers; each new address gets the next one.
const PORTS: std::ops::Range<u16> = 7000..20_000;
/// Largest packet, in bytes.
const MTU: u16 = 1500;
/// Maximum number of packets forwarded from one host before the next host has its turn.
const TURN: usize = 64;
/// How often the switch checks for new hosts and for its stop flag.
const IDLE: Duration = Duration::from_millis(20);

/// Hosts and the switch between them. Dropping this value stops the switch.
#[derive(Debug)]
pub(crate) struct Network {
    shared: Arc<Shared>,
    /// Locked because hosts are created on first use.
    hosts: Mutex<BTreeMap<String, Host>>,
    next_port: AtomicU16,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Host {
    number: usize,
    namespace: Namespace,
}

/// State shared between the thread of the switch and the code that sets faults.
struct Shared {
    started: Instant,
    /// One device for each host, by the host's number.
    devices: Mutex<Vec<Arc<SyncDevice>>>,
    switch: Mutex<Switch>,
    stop: AtomicBool,
}
impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "switch of {} hosts", self.devices.lock().len())
    }
}

impl Network {
    /// A network without hosts.
    pub(crate) fn start() -> Result<Self> {
        let installed = Command::new("ip").arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status();
        ensure!(installed.is_ok(), "the command `ip` is missing: install iproute2");
        let shared = Arc::new(Shared {
            started: Instant::now(),
            devices: Mutex::default(),
            switch: Mutex::new(Switch::new(1)),
            stop: AtomicBool::new(false),
        });
        let carrier = shared.clone();
        let thread = std::thread::Builder::new().name("switch".into()).spawn(move || carrier.carry())?;
        Ok(Self { shared, hosts: Mutex::default(), next_port: AtomicU16::new(0), thread: Some(thread) })
    }

    /// Moves this thread to a host for good.
    pub(crate) fn enter(&self, host: &str) -> Result<()> {
        self.with(host, |host| host.namespace.enter())
    }

    /// Sets the fault of the link from one host to another.
    pub(crate) fn set(&self, from: &str, to: &str, fault: LinkFault) -> Result<()> {
        let from = self.number(from)?;
        let to = self.number(to)?;
        self.shared.switch.lock().set(from, to, fault);
        Ok(())
    }

    /// Sets the packet from which on links with the fault `holds` hold packets back. With `None`, they hold all packets back.
    pub(crate) fn set_hold_start(&self, start: Option<HoldStart>) {
        self.shared.switch.lock().hold_start = start;
    }

    pub(crate) fn awaits_hold_start(&self) -> bool {
        self.shared.switch.lock().hold_start.is_some()
    }

    /// Limits the total bandwidth of a host's links, in each direction.
    pub(crate) fn limit(&self, host: &str, bytes_per_second: u32) -> Result<()> {
        let host = self.number(host)?;
        self.shared.switch.lock().limit(host, bytes_per_second);
        Ok(())
    }

    /// Cuts all links of a host except the one to the control host.
    pub(crate) fn isolate(&self, host: &str) -> Result<()> {
        let others: Vec<String> = self.hosts.lock().keys().cloned().collect();
        for other in others.iter().filter(|other| *other != host && *other != CONTROL) {
            let cut = LinkFault { cut: true, ..LinkFault::default() };
            self.set(host, other, cut)?;
            self.set(other, host, cut)?;
        }
        Ok(())
    }

    /// Removes all faults.
    pub(crate) fn clear(&self) {
        self.shared.switch.lock().clear();
    }

    fn number(&self, host: &str) -> Result<usize> {
        self.with(host, |host| Ok(host.number))
    }

    /// Calls `action` with a host, which is created if missing.
    fn with<T>(&self, name: &str, action: impl FnOnce(&Host) -> Result<T>) -> Result<T> {
        let mut hosts = self.hosts.lock();
        if !hosts.contains_key(name) {
            let host = self.add(hosts.len()).with_context(|| format!("can't add the host {name}"))?;
            hosts.insert(name.to_owned(), host);
        }
        action(hosts.get(name).with_context(|| format!("the network lacks the host {name}"))?)
    }

    fn add(&self, number: usize) -> Result<Host> {
        ensure!(number < HOSTS_MAX, "a network has at most {HOSTS_MAX} hosts");
        let namespace = Namespace::create()?;
        let device = namespace.visit(|| {
            let device = DeviceBuilder::new().name(DEVICE).layer(Layer::L3).enable(false);
            let device = device.build_sync().context("can't create a tun device with /dev/net/tun")?;
            device.set_nonblocking(true)?;
            configure(address_of(number)?)?;
            Ok(device)
        })?;
        self.shared.devices.lock().push(Arc::new(device));
        Ok(Host { number, namespace })
    }
}

impl Hosts for Network {
    fn address(&self, name: &str) -> Result<String> {
        let step = self.next_port.fetch_add(1, Ordering::Relaxed);
        let port = PORTS.start + step % (PORTS.end - PORTS.start);
        Ok(format!("{}:{port}", address_of(self.number(name)?)?))
    }

    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child> {
        let start = || command.spawn().with_context(|| format!("{name} can't be started"));
        self.with(name, |host| host.namespace.visit(start))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been printed on stderr.
            thread.join().ok();
        }
    }
}

/// The address of a host.
fn address_of(number: usize) -> Result<Ipv4Addr> {
    let [a, b, c] = SUBNET;
    Ok([a, b, c, u8::try_from(number + 1)?].into())
}

/// The number of the host with this address.
fn number_of(address: Ipv4Addr) -> Option<usize> {
    let [a, b, c, last] = address.octets();
    usize::from(last).checked_sub(1).filter(|_| [a, b, c] == SUBNET)
}

/// Configures the devices of this thread's namespace.
fn configure(address: Ipv4Addr) -> Result<()> {
    let orders = format!(
        "link set lo up\n\
         link set {DEVICE} mtu {MTU} txqueuelen 4000\n\
         addr add {address}/24 dev {DEVICE}\n\
         link set {DEVICE} up\n"
    );
    let mut command = Command::new("ip");
    command.args(["-batch", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().context("the command `ip` is missing: install iproute2")?;
    child.stdin.take().context("can't write to the command `ip`")?.write_all(orders.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "ip: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

impl Shared {
    /// Forwards packets until the stop flag is set.
    fn carry(&self) {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while !self.stop.load(Ordering::Relaxed) {
            let devices = self.devices.lock().clone();
            for from in self.wait(&devices) {
                self.forward(&devices, from, &mut buffer);
            }
            self.deliver_due(&devices);
        }
    }

    /// Waits until a host has sent something or a packet is due; returns the numbers of the sending hosts.
    fn wait(&self, devices: &[Arc<SyncDevice>]) -> Vec<usize> {
        let due = self.switch.lock().next_due();
        let timeout = due.map_or(IDLE, |due| due.saturating_sub(self.started.elapsed()).min(IDLE));
        let timeout = Timespec { tv_sec: 0, tv_nsec: i64::from(timeout.subsec_nanos()) };
        let mut polls: Vec<_> =
            devices.iter().map(|device| PollFd::new(device.as_ref(), PollFlags::IN)).collect();
        // An interrupted call counts as a timeout.
        if poll(&mut polls, Some(&timeout)).is_err() {
            return Vec::new();
        }
        let ready = polls.iter().enumerate().filter(|(_, poll)| !poll.revents().is_empty());
        ready.map(|(number, _)| number).collect()
    }

    fn forward(&self, devices: &[Arc<SyncDevice>], from: usize, buffer: &mut [u8]) {
        let Some(device) = devices.get(from) else { return };
        for _ in 0..TURN {
            let Ok(length) = device.recv(buffer) else { return };
            let packet = &mut buffer[..length];
            let Some(to) = packet::destination(packet).and_then(number_of) else { continue };
            let fate = self.switch.lock().take(from, to, packet, self.started.elapsed());
            if let Fate::Deliver(to) = fate {
                deliver(devices, to, packet);
            }
        }
    }

    fn deliver_due(&self, devices: &[Arc<SyncDevice>]) {
        for _ in 0..TURN {
            let due = self.switch.lock().due(self.started.elapsed());
            let Some((to, packet)) = due else { return };
            deliver(devices, to, &packet);
        }
    }
}

/// A packet that its host can't accept is dropped, as on a real link.
fn deliver(devices: &[Arc<SyncDevice>], to: usize, packet: &[u8]) {
    if let Some(device) = devices.get(to) {
        device.send(packet).ok();
    }
}
