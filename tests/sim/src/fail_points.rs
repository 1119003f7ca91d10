//! Fail points in the simulation: finds the host that reaches a fail point, defines what a crash or pause
//! does there, and arms fail points as the seed decides. Builds without the feature `faults` have none.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use gfs_proto::fault::{self, POINTS, Point, SimulationHooks};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::runtime::{Handle, Id};

use crate::hosts::{Role, Server, Servers};
use crate::plan::Plan;

/// Number of the first client host. Servers are numbered from 1.
pub(crate) const CLIENTS: u64 = 1_000;
/// Maximum number of fail points armed at a time on one host.
const ARMED_MAX: usize = 3;
/// Number of fail points that are armed on many hosts from the start.
const FOCUS: usize = 3;
/// Choices for the pass at which a fail point triggers: 2 means the second time that the host reaches it.
const PASSES: [u64; 8] = [1, 1, 1, 2, 3, 10, 40, 150];
/// Choices for how often a fail point triggers, if it doesn't end its server.
const TIMES: [u64; 5] = [1, 1, 1, 3, 10];

/// A host and its tokio runtime.
struct Host {
    runtime: Id,
    number: u64,
    server: Option<Rc<Server>>,
}

thread_local! {
    /// All started hosts with their latest runtime. All of them run on this thread.
    static HOSTS: RefCell<Vec<Host>> = const { RefCell::new(Vec::new()) };
}

/// Registers the current runtime as the runtime of this host.
pub(crate) fn begin(number: u64, server: Option<Rc<Server>>) {
    let runtime = Handle::current().id();
    HOSTS.with_borrow_mut(|hosts| {
        hosts.retain(|host| host.number != number);
        hosts.push(Host { runtime, number, server });
    });
}

/// Drops all hosts while their directories still exist. Without its directory, a database would wait for a
/// second when it is closed.
pub(crate) fn end() {
    drop(HOSTS.take());
}

/// Calls `look` with the host whose code is running now.
fn here<T>(look: impl FnOnce(&Host) -> T) -> Option<T> {
    let runtime = Handle::try_current().ok()?.id();
    HOSTS.with_borrow(|hosts| hosts.iter().find(|host| host.runtime == runtime).map(look))
}

fn number() -> u64 {
    here(|host| host.number).unwrap_or(0)
}

/// The server whose code is running now. `None` on a host of clients.
fn server() -> Option<Rc<Server>> {
    here(|host| host.server.clone()).flatten()
}

/// The server whose code is running now. `None` if this server has died at a fail point, because it must have
/// no effect any more.
pub(crate) fn living_server() -> Option<Rc<Server>> {
    server().filter(|server| !server.knobs.dead.load(Ordering::Relaxed))
}

fn crash(point: &'static str) {
    if let Some(server) = server() {
        server.die(point);
    }
}

/// Simulates a pause of the server whose code is running. All hosts share one thread, which must not block.
/// So the server's next disk accesses are delayed instead.
fn pause(time: Duration) {
    if let Some(server) = server() {
        let stall_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        server.knobs.stall_us.fetch_add(stall_us, Ordering::Relaxed);
    }
}

/// Registers the simulated actions of fail points.
pub(crate) fn simulate() {
    fault::set_simulation_hooks(SimulationHooks { host: number, crash, pause });
}

/// Draws and arms fail points.
pub(crate) struct Points {
    dice: StdRng,
}

impl Points {
    pub(crate) fn new(seed: u64) -> Self {
        Self { dice: StdRng::seed_from_u64(seed ^ 0xFA11) }
    }

    /// Decides at random whether some fail points are armed before the clients start.
    pub(crate) fn are_early(&mut self) -> bool {
        self.dice.random_bool(0.25)
    }

    /// In half of the seeds: arms a few fail points on about every second host before any host starts. They
    /// trigger when the host reaches them for the first time. Returns what was armed.
    ///
    /// Fail points that a host passes only once, or rarely, would almost never trigger through
    /// [`arm`](Self::arm).
    pub(crate) fn focus(&mut self, servers: &Servers, plan: &Plan) -> Result<Vec<String>> {
        if plan.points.is_none() || self.dice.random_bool(0.5) {
            return Ok(Vec::new());
        }
        let chosen: Vec<Point> = POINTS.sample(&mut self.dice, FOCUS).copied().collect();
        let clients = plan.client_hosts as u64;
        let servers = servers.all.values().map(|server| (server.number, Some(server.role)));
        let hosts: Vec<_> = servers.chain((0..clients).map(|client| (CLIENTS + client, None))).collect();
        let mut armed = Vec::new();
        for (number, role) in hosts {
            for point in chosen.iter().filter(|point| fits(point.name, role)) {
                if self.dice.random_bool(0.5) {
                    // Trigger only once, because a cluster whose disks stall again and again does not start.
                    let line = format!("{}={}", point.name, self.action(*point, role, 1, 1));
                    fault::arm_host(number, &line)?;
                    armed.push(format!("host {number}: {line}"));
                }
            }
        }
        Ok(armed)
    }

    /// The pause until the next fail points are armed.
    pub(crate) fn pause(&mut self, mean: Duration) -> Duration {
        mean.mul_f64(self.dice.random_range(0.25..1.75))
    }

    /// Arms some fail points on one host: a server, or one of the `clients` hosts that run clients. Returns
    /// what was armed.
    pub(crate) fn arm(&mut self, servers: &[Rc<Server>], clients: u64) -> Result<String> {
        let server = servers.choose(&mut self.dice).filter(|_| clients == 0 || self.dice.random_bool(0.9));
        let (number, role) = match server {
            Some(server) => (server.number, Some(server.role)),
            None => (CLIENTS + self.dice.random_range(0..clients.max(1)), None),
        };
        let fitting: Vec<Point> = POINTS.iter().filter(|point| fits(point.name, role)).copied().collect();
        let count = self.dice.random_range(1..=ARMED_MAX);
        let chosen: Vec<Point> = fitting.sample(&mut self.dice, count).copied().collect();
        let lines: Vec<String> = chosen
            .iter()
            .map(|point| {
                let pass = PASSES.choose(&mut self.dice).copied().unwrap_or(1);
                let times = TIMES.choose(&mut self.dice).copied().unwrap_or(1);
                format!("{}={}", point.name, self.action(*point, role, pass, times))
            })
            .collect();
        let line = lines.join("; ");
        fault::arm_host(number, &line)?;
        Ok(format!("{}: {line}", server.map_or("a client", |server| &server.name)))
    }

    /// Draws the action of a fail point.
    fn action(&mut self, point: Point, role: Option<Role>, pass: u64, times: u64) -> String {
        let dice = &mut self.dice;
        match dice.random_range(0..3) {
            0 if role.is_some() => format!("crash@{pass}*1"),
            1 if point.fails => format!("error@{pass}*{times}"),
            _ => {
                let millis = match dice.random_range(0..10) {
                    0 => 3_000..20_000,
                    1..4 => 100..3_000,
                    _ => 1..100,
                };
                format!("sleep({})@{pass}*{times}", dice.random_range(millis))
            }
        }
    }
}

/// Whether servers of this role, or clients, can pass a fail point.
fn fits(point: &str, role: Option<Role>) -> bool {
    let is_master = matches!(role, Some(Role::Master | Role::Shadow));
    match point.split("::").next() {
        Some("raft" | "grant" | "leader" | "registry") => is_master,
        // Servers can pass two of these fail points, because they send requests to the masters as well.
        Some("client") => {
            role.is_none() || matches!(point, "client::request_sent" | "client::reply_received")
        }
        _ => role == Some(Role::Chunkserver),
    }
}
