//! Faults of hosts, network, clocks and disks, as the seed decides.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use gfs_chunkserver::store::Store;
use gfs_master::state::lookup::read;
use gfs_master::state::schema::format::Chunk;
use gfs_proto::fault;
use gfs_proto::files::Files;
use gfs_proto::id::ChunkHandle;
use gfs_proto::random::SeededRandom;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use crate::clients::Phase;
use crate::fail_points::Points;
use crate::hosts::{DISK_BYTES, ROOT_GROUP, Role, Server, Servers};
use crate::plan::Plan;
use crate::trace::Trace;
use crate::{disk_errors, environment};

/// Maximum number of chunks to examine in the search for a chunk with replicas on three running servers.
const CHUNKS_MAX: usize = 100;
/// When to look again whether the only server that still serves some chunks may be lost.
const LOSS_PAUSE: Duration = Duration::from_millis(300);

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Fault {
    /// Messages between two groups of hosts are lost.
    Cut,
    /// Messages from one group of hosts to another are lost. Messages in the other direction arrive.
    OneWay,
    /// Messages between two halves of the hosts are lost, but one host reaches both halves.
    Bridge,
    /// Messages between two groups of hosts are held back and then arrive together.
    Hold,
    /// Messages between two groups of hosts are slow.
    Delay,
    /// The processes of some servers die.
    Kill,
    /// Some servers lose power.
    PowerCut,
    /// All servers lose power.
    Blackout,
    /// Clocks run at different rates, and jump.
    Clock,
    /// A chunkserver's disks are full.
    DiskFull,
    /// A chunkserver's disks fail to sync.
    DiskError,
    /// A bit of a chunk flips, always on the same server.
    BitRot,
    /// A server's disks are slow.
    SlowDisk,
    /// File operations of all chunkservers fail, or the disks of the leader or of all servers hang.
    Transient,
}

impl Fault {
    /// Those of a usual run.
    pub(crate) const ALL: [Self; 13] = [
        Self::Cut,
        Self::OneWay,
        Self::Bridge,
        Self::Hold,
        Self::Delay,
        Self::Kill,
        Self::PowerCut,
        Self::Blackout,
        Self::Clock,
        Self::DiskFull,
        Self::DiskError,
        Self::BitRot,
        Self::SlowDisk,
    ];
}

/// A repair or another step of a fault that is due later.
enum Later {
    MendNetwork,
    Restart(Rc<Server>),
    MendDisk(Rc<Server>),
    QuickDisk(Rc<Server>),
    EndTransient,
    /// The first of these servers loses its disks. Then all of them start again.
    Lose(Vec<Rc<Server>>),
}

pub(crate) struct Nemesis {
    dice: StdRng,
    random: SeededRandom,
    plan: Rc<Plan>,
    servers: Servers,
    /// Servers and clients.
    hosts: Vec<String>,
    trace: Trace,
    next: Duration,
    later: Vec<(Duration, Later)>,
    network_is_ill: bool,
    /// Whether messages were lost since the last repair of the network.
    lossy: bool,
    down: BTreeSet<String>,
    ill_disk: Option<String>,
    has_transient: bool,
    /// Number of faults by kind.
    pub(crate) counts: BTreeMap<String, u64>,
    /// Why servers ended by themselves: those that may in this run, and the others.
    pub(crate) allowed_exits: Vec<String>,
    pub(crate) wrong_exits: Vec<String>,
    points: Points,
    /// When the next fail points are armed.
    next_points: Option<Duration>,
    /// Time from the start of the clients to the loss of the only server that still serves some chunks.
    last_lost: Option<Duration>,
    raging_since: Option<Duration>,
}

/// How many members it takes to read a chunk.
fn pieces_needed(chunk: &Chunk) -> usize {
    chunk.coded().map_or(1, |coded| coded.code.data().into())
}

impl Nemesis {
    pub(crate) fn new(plan: &Rc<Plan>, servers: &Servers, clients: &[String], trace: &Trace) -> Self {
        let hosts = servers.all.keys().chain(clients).cloned().collect();
        let mut points = Points::new(plan.seed);
        let early = plan.points.is_some() && points.are_early();
        Self {
            dice: StdRng::seed_from_u64(plan.seed ^ 0xBAD),
            random: SeededRandom::new(plan.seed ^ 0x0D15_C0FF),
            plan: plan.clone(),
            servers: servers.clone(),
            hosts,
            trace: trace.clone(),
            next: Duration::ZERO,
            later: Vec::new(),
            network_is_ill: false,
            lossy: false,
            down: BTreeSet::new(),
            ill_disk: None,
            has_transient: false,
            counts: BTreeMap::new(),
            allowed_exits: Vec::new(),
            wrong_exits: Vec::new(),
            points,
            next_points: early.then_some(Duration::ZERO),
            last_lost: plan.last_lost,
            raging_since: None,
        }
    }

    fn say(&self, sim: &Sim<'_>, what: &str) {
        self.trace.note(&format!("{:.3} nemesis: {what}", sim.elapsed().as_secs_f64()));
    }

    fn millis(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.dice.random_range(range))
    }

    /// Arms fail points before any host starts.
    pub(crate) fn begin(&mut self, sim: &Sim<'_>) -> Result<()> {
        for armed in self.points.focus(&self.servers, &self.plan)? {
            self.say(sim, &format!("arms {armed}"));
        }
        Ok(())
    }

    /// Carries out the repairs and other steps that are due. Starts new faults only while the clients work.
    pub(crate) fn act(&mut self, sim: &mut Sim<'_>, phase: Phase) -> Result<()> {
        let now = sim.elapsed();
        let raging = phase == Phase::Rage;
        self.bury(sim)?;
        let (due, rest) = std::mem::take(&mut self.later).into_iter().partition(|(at, _)| *at <= now);
        self.later = rest;
        for (_, later) in due {
            self.mend(sim, later)?;
        }
        self.bring_back(sim)?;
        if raging && now >= self.next && !self.plan.faults.is_empty() {
            if self.next > Duration::ZERO {
                self.strike(sim)?;
            }
            let mean = u64::try_from(self.plan.pause.as_millis()).unwrap_or(1000);
            self.next = now + self.millis(mean / 4..mean * 2);
        }
        if raging {
            let since = *self.raging_since.get_or_insert(now);
            if self.last_lost.is_some_and(|after| now >= since + after) {
                self.reboot_two_of_three(sim)?;
            }
        }
        if phase <= Phase::Rage
            && let Some(mean) = self.plan.points
        {
            self.arm_points(sim, raging, mean)?;
        }
        Ok(())
    }

    /// Arms fail points when they are due. Before the clients start, this happens at most once, and only on
    /// servers.
    fn arm_points(&mut self, sim: &Sim<'_>, raging: bool, mean: Duration) -> Result<()> {
        let now = sim.elapsed();
        if raging && self.next_points.is_none() {
            self.next_points = Some(now + self.points.pause(mean));
        }
        if self.next_points.is_none_or(|next| now < next) {
            return Ok(());
        }
        self.next_points = raging.then(|| now + self.points.pause(mean));
        let clients = if raging { self.plan.client_hosts as u64 } else { 0 };
        let up = self.up();
        let armed = self.points.arm(&up, clients)?;
        self.say(sim, &format!("arms {armed}"));
        Ok(())
    }

    /// Crashes servers that died at a fail point, some with a power cut, and schedules their restart.
    fn bury(&mut self, sim: &mut Sim<'_>) -> Result<()> {
        while let Some(server) = self.servers.find(|server| server.died.borrow().is_some()) {
            let Some(died) = server.died.take() else { continue };
            let point = died?;
            let power_cut = self.dice.random_bool(0.5);
            let lasts = self.down_time();
            self.say(sim, &format!("{} died at {point} for {lasts:?}", server.name));
            *self.counts.entry("FailPoint".to_owned()).or_default() += 1;
            self.crash(sim, &server, power_cut)?;
            self.later.push((sim.elapsed() + lasts, Later::Restart(server)));
        }
        Ok(())
    }

    /// How long a server stays down.
    fn down_time(&mut self) -> Duration {
        if self.dice.random_bool(0.3) { self.millis(2000..15_000) } else { self.millis(10..2000) }
    }

    /// Schedules the repair of disks that failed because of a fail point.
    pub(crate) fn look_at_disks(&mut self, sim: &Sim<'_>) {
        if self.plan.points.is_none() {
            return;
        }
        for server in self.up() {
            let failed = |store: &Store| store.disks().iter().any(|disk| disk.failure.is_some());
            let waits = |later: &(Duration, Later)| matches!(&later.1, Later::MendDisk(other) if Rc::ptr_eq(other, &server));
            if server.store.borrow().as_ref().is_some_and(failed) && !self.later.iter().any(waits) {
                let lasts = self.down_time();
                self.say(sim, &format!("a disk of {} failed, for {lasts:?}", server.name));
                self.later.push((sim.elapsed() + lasts, Later::MendDisk(server)));
            }
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self, sim: &mut Sim<'_>) -> Result<()> {
        self.say(sim, "heal");
        if self.plan.points.is_some() {
            fault::arm("")?;
            self.look_at_disks(sim);
        }
        for (_, later) in std::mem::take(&mut self.later) {
            self.mend(sim, later)?;
        }
        self.mend(sim, Later::MendNetwork)
    }

    /// Restarts servers that ended by themselves, as a supervisor would.
    fn bring_back(&mut self, sim: &mut Sim<'_>) -> Result<()> {
        while let Some(server) = self.servers.find(|server| server.ended.borrow().is_some()) {
            let Some(ended) = server.ended.take() else { continue };
            let why = format!("{} ended by itself: {ended:?}", server.name);
            self.say(sim, &why);
            // The first start of a volume's master fails if the root group does not answer.
            let is_allowed = self.plan.may_end(server.role)
                || (server.group != ROOT_GROUP && !server.has_started())
                || server.has_failed_write()
                // A chunkserver may refuse to start while its disks fail.
                || (self.has_transient && server.role == Role::Chunkserver && server.store.borrow().is_none());
            if is_allowed { &mut self.allowed_exits } else { &mut self.wrong_exits }.push(why);
            self.crash(sim, &server, false)?;
            let at = sim.elapsed() + Duration::from_millis(500);
            self.later.push((at, Later::Restart(server)));
        }
        Ok(())
    }

    fn mend(&mut self, sim: &mut Sim<'_>, later: Later) -> Result<()> {
        match later {
            Later::MendNetwork => {
                self.say(sim, "mend network");
                for (index, a) in self.hosts.iter().enumerate() {
                    for b in &self.hosts[index + 1..] {
                        if self.lossy {
                            environment::reset_between(sim.lookup(a.as_str()), sim.lookup(b.as_str()));
                        }
                        sim.release(a.as_str(), b.as_str());
                        sim.repair(a.as_str(), b.as_str());
                        sim.repair_oneway(a.as_str(), b.as_str());
                        sim.repair_oneway(b.as_str(), a.as_str());
                        sim.set_link_max_message_latency(a.as_str(), b.as_str(), self.plan.latency.1);
                    }
                }
                (self.network_is_ill, self.lossy) = (false, false);
            }
            Later::Restart(server) => {
                self.say(sim, &format!("restart {}", server.name));
                self.down.remove(&server.name);
                sim.bounce(server.name.as_str());
            }
            Later::MendDisk(server) => {
                self.say(sim, &format!("mend disk of {}", server.name));
                server.files.resize(DISK_BYTES);
                server.files.fail_syncs(false);
                self.ill_disk = self.ill_disk.take().filter(|name| *name != server.name);
                if self.down.insert(server.name.clone()) {
                    // A server uses a failed disk again only after a restart.
                    self.crash(sim, &server, true)?;
                    self.mend(sim, Later::Restart(server))?;
                }
            }
            Later::QuickDisk(server) => server.knobs.slow.store(1, Ordering::Relaxed),
            Later::EndTransient => self.end_transient(sim)?,
            Later::Lose(servers) => {
                if let Some(last) = servers.first() {
                    self.say(sim, &format!("{} is lost with its disks", last.name));
                    self.crash(sim, last, false)?;
                    last.lose_disks()?;
                }
                for server in servers {
                    let lasts = self.millis(10..2000);
                    self.later.push((sim.elapsed() + lasts, Later::Restart(server)));
                }
            }
        }
        Ok(())
    }

    fn crash(&mut self, sim: &mut Sim<'_>, server: &Rc<Server>, power_cut: bool) -> Result<()> {
        self.down.insert(server.name.clone());
        server.crash(sim, power_cut, &self.random)
    }

    fn strike(&mut self, sim: &mut Sim<'_>) -> Result<()> {
        let faults: Vec<Fault> = self.plan.faults.iter().copied().collect();
        let Some(fault) = faults.choose(&mut self.dice).copied() else { return Ok(()) };
        let done = match fault {
            Fault::Kill | Fault::PowerCut => self.strike_some(sim, fault)?,
            Fault::Blackout => self.black_out(sim)?,
            Fault::Transient => !self.has_transient && self.strike_transient(sim)?,
            Fault::Clock => self.strike_clock(sim),
            Fault::DiskFull | Fault::DiskError | Fault::BitRot | Fault::SlowDisk => {
                self.strike_disk(sim, fault)
            }
            Fault::Cut | Fault::OneWay | Fault::Bridge | Fault::Hold | Fault::Delay => {
                !self.network_is_ill && self.strike_network(sim, fault)
            }
        };
        if done {
            *self.counts.entry(format!("{fault:?}")).or_default() += 1;
        }
        Ok(())
    }

    /// The root group or a volume. Draws nothing in a run without volumes.
    fn some_group(&mut self) -> usize {
        let groups = self.servers.wanted_groups();
        let chosen = if groups.len() > 1 { groups.choose(&mut self.dice) } else { None };
        chosen.copied().unwrap_or(ROOT_GROUP)
    }

    /// Two groups of hosts; some hosts may be in neither.
    fn groups(&mut self) -> (Vec<String>, Vec<String>) {
        let group = self.some_group();
        let leader = self.servers.leader(group);
        let mut hosts = self.hosts.clone();
        hosts.retain(|host| {
            self.servers.all.get(host).is_none_or(|server| self.servers.is_wanted(server.group))
        });
        if self.plan.volumes.is_some() && self.dice.random_ratio(1, 4) {
            // One group of masters loses the other groups, the chunkservers, or both.
            let is_member = |host: &String| self.servers.members(group).any(|member| member.name == *host);
            let (members, mut others): (Vec<_>, Vec<_>) = hosts.into_iter().partition(is_member);
            let spared =
                ["master", "chunkserver", "client"].choose(&mut self.dice).copied().unwrap_or_default();
            others.retain(|host| !host.starts_with(spared) && !host.starts_with("client"));
            return (members, others);
        }
        hosts.shuffle(&mut self.dice);
        let is = |prefix: &'static str| move |host: &String| host.starts_with(prefix);
        match self.dice.random_range(0..8) {
            0 if leader.is_some() => hosts.into_iter().partition(|host| Some(host) == leader.as_ref()),
            1 => hosts.into_iter().partition(is("master")),
            2 => hosts.into_iter().filter(|host| !host.starts_with("client")).partition(is("master")),
            3 => hosts.into_iter().filter(|host| !host.starts_with("master")).partition(is("client")),
            4 => {
                let mut servers: Vec<_> = hosts.into_iter().filter(is("chunkserver")).collect();
                let rest = servers.split_off(1);
                (servers, rest)
            }
            // Clients still reach the isolated chunkserver, and only its own clock prevents stale answers
            // (guards no_fence_wait, slow_clock).
            5 => {
                let one = hosts.iter().position(is("chunkserver")).map(|at| hosts.swap_remove(at));
                (
                    one.into_iter().collect(),
                    hosts.into_iter().filter(|host| !host.starts_with("client")).collect(),
                )
            }
            6 => {
                let half = hosts.split_off(hosts.len() / 2);
                (hosts, half)
            }
            _ => {
                let rest = hosts.split_off(1);
                (hosts, rest)
            }
        }
    }

    fn strike_network(&mut self, sim: &mut Sim<'_>, fault: Fault) -> bool {
        let (mut left, mut right) = self.groups();
        if fault == Fault::OneWay && self.dice.random_bool(0.5) {
            std::mem::swap(&mut left, &mut right);
        }
        if fault == Fault::Bridge {
            let larger = if left.len() > right.len() { &mut left } else { &mut right };
            larger.pop();
        }
        let latency = self.millis(50..1500);
        for a in &left {
            for b in &right {
                #[expect(clippy::wildcard_enum_match_arm, reason = "all other network faults lose messages")]
                match fault {
                    Fault::OneWay => sim.partition_oneway(a.as_str(), b.as_str()),
                    Fault::Hold => sim.hold(a.as_str(), b.as_str()),
                    Fault::Delay => sim.set_link_max_message_latency(a.as_str(), b.as_str(), latency),
                    _ => sim.partition(a.as_str(), b.as_str()),
                }
            }
        }
        self.network_is_ill = true;
        self.lossy = matches!(fault, Fault::Cut | Fault::OneWay | Fault::Bridge);
        let lasts = if self.dice.random_range(0..3) == 0 {
            self.millis(3000..12_000)
        } else {
            self.millis(100..3000)
        };
        self.later.push((sim.elapsed() + lasts, Later::MendNetwork));
        self.say(sim, &format!("{fault:?} for {lasts:?}: {left:?} | {right:?}"));
        true
    }

    fn up(&self) -> Vec<Rc<Server>> {
        let is_up =
            |server: &&Rc<Server>| !self.down.contains(&server.name) && self.servers.is_wanted(server.group);
        let mut up: Vec<_> = self.servers.all.values().filter(is_up).cloned().collect();
        up.sort_by(|a, b| a.name.cmp(&b.name));
        up
    }

    /// Whether [`Self::reboot_two_of_three`] has left one chunkserver alone, which will soon be lost. No other chunkserver may
    /// fail until then. It could miss the last write, and after the loss no server would be known to have everything.
    fn is_one_alone(&self) -> bool {
        self.later.iter().any(|(_, later)| matches!(later, Later::Lose(_)))
    }

    fn strike_some(&mut self, sim: &mut Sim<'_>, fault: Fault) -> Result<bool> {
        let mut up = self.up();
        if self.is_one_alone() {
            up.retain(|server| server.role != Role::Chunkserver);
        }
        up.shuffle(&mut self.dice);
        let group = self.some_group();
        let leader = self.servers.leader(group);
        if self.dice.random_range(0..4) == 0 {
            up.sort_by_key(|server| Some(&server.name) != leader.as_ref());
        }
        let count = [1, 1, 1, 2, 3].choose(&mut self.dice).copied().unwrap_or(1);
        for server in up.into_iter().take(count) {
            let lasts = self.down_time();
            self.say(sim, &format!("{fault:?} {} for {lasts:?}", server.name));
            self.crash(sim, &server, fault == Fault::PowerCut)?;
            self.later.push((sim.elapsed() + lasts, Later::Restart(server)));
        }
        Ok(true)
    }

    fn black_out(&mut self, sim: &mut Sim<'_>) -> Result<bool> {
        self.say(sim, "blackout");
        for server in self.up() {
            self.crash(sim, &server, true)?;
            let lasts = self.millis(10..3000);
            self.later.push((sim.elapsed() + lasts, Later::Restart(server)));
        }
        Ok(true)
    }

    /// The first chunks of each group; `None` if no master of some group runs.
    fn chunks_of_all_groups(&self) -> Option<Vec<Chunk>> {
        let mut chunks = Vec::new();
        for group in self.servers.wanted_groups() {
            let view = self.servers.newest_view(group)?;
            chunks.extend(read::chunks(&view, ChunkHandle::default(), CHUNKS_MAX).ok()?.items);
        }
        Some(chunks)
    }

    /// Two of three servers with the same chunks reboot. The third one then serves these chunks alone, until
    /// it is lost for good. The first two have everything that was acknowledged.
    fn reboot_two_of_three(&mut self, sim: &mut Sim<'_>) -> Result<()> {
        let Some(view) = self.servers.newest_view(ROOT_GROUP).filter(|_| self.ill_disk.is_none()) else {
            return Ok(());
        };
        let up = self.up();
        let at = |id| {
            let address = read::server(&view, id).ok().flatten()?.address;
            up.iter().find(|server| address.split(':').next() == Some(&server.name)).cloned()
        };
        let Some(chunks) = self.chunks_of_all_groups() else { return Ok(()) };
        let mut together = chunks.iter().map(|chunk| chunk.members.iter().copied().map(at).collect());
        let Some(mut servers) = together.find_map(|found: Option<Vec<_>>| found.filter(|all| all.len() == 3))
        else {
            return Ok(());
        };
        servers.shuffle(&mut self.dice);
        // After an unconfirmed grant, its only member may be the only one that is known to have everything.
        let has_others = |chunk: &Chunk| {
            let members = chunk.members.iter().filter_map(|id| at(*id));
            chunk.version == chunk.confirmed
                && members.filter(|server| !Rc::ptr_eq(server, &servers[0])).count() >= pieces_needed(chunk)
        };
        if !chunks.iter().all(has_others) {
            self.last_lost = self.last_lost.map(|after| after + LOSS_PAUSE);
            return Ok(());
        }
        self.last_lost = None;
        let names: Vec<&str> = servers.iter().map(|server| server.name.as_str()).collect();
        self.say(sim, &format!("{} reboot, {} serves alone", names[1..].join(" and "), names[0]));
        for server in &servers[1..] {
            self.crash(sim, server, false)?;
        }
        *self.counts.entry("LastLost".to_owned()).or_default() += 1;
        let alone = self.millis(4000..9000);
        self.later.push((sim.elapsed() + alone, Later::Lose(servers)));
        Ok(())
    }

    fn strike_clock(&mut self, sim: &mut Sim<'_>) -> bool {
        let liar = self.plan.liar.as_ref().filter(|_| self.dice.random_bool(0.5));
        let servers = self.servers.all.values().filter(|server| liar.is_none_or(|liar| server.name == *liar));
        let Some(server) = servers.choose(&mut self.dice) else { return false };
        let sizes = if liar.is_some() { self.plan.lie_ms() } else { 0..=self.plan.jump_ms_max() };
        let jump = self.dice.random_range(sizes) * if self.dice.random_bool(0.5) { 1 } else { -1 };
        server.knobs.wall_ms.store(jump, Ordering::Relaxed);
        self.say(sim, &format!("wall clock of {} is {jump} ms off", server.name));
        true
    }

    fn strike_disk(&mut self, sim: &mut Sim<'_>, fault: Fault) -> bool {
        let chunkservers: Vec<_> =
            self.up().into_iter().filter(|server| server.role == Role::Chunkserver).collect();
        let lasts = self.millis(500..8000);
        let until = sim.elapsed() + lasts;
        if fault == Fault::SlowDisk {
            let up = self.up();
            let Some(server) = up.choose(&mut self.dice).cloned() else { return false };
            let times = self.dice.random_range(5..200);
            server.knobs.slow.store(times, Ordering::Relaxed);
            self.say(sim, &format!("disks of {} are {times} times slower for {lasts:?}", server.name));
            self.later.push((until, Later::QuickDisk(server)));
            return true;
        }
        if fault == Fault::BitRot {
            return self.flip(sim);
        }
        let Some(server) = chunkservers.choose(&mut self.dice).cloned() else { return false };
        if self.ill_disk.is_some() || self.is_one_alone() {
            return false;
        }
        if fault == Fault::DiskFull {
            let Ok(space) = server.files.space(Path::new("/disk-1")) else { return false };
            let used = space.total_bytes - space.free_bytes;
            server.files.resize(used + self.dice.random_range(0..20 << 20));
        } else {
            server.files.fail_syncs(true);
        }
        self.say(sim, &format!("{fault:?} of {} for {lasts:?}", server.name));
        self.ill_disk = Some(server.name.clone());
        self.later.push((until, Later::MendDisk(server)));
        true
    }

    fn strike_transient(&mut self, sim: &mut Sim<'_>) -> Result<bool> {
        let mut up = self.up();
        if self.dice.random_ratio(1, 5) {
            let leader = self.servers.leader(ROOT_GROUP).filter(|_| self.dice.random_bool(0.5));
            up.retain(|server| leader.as_ref().is_none_or(|leader| server.name == *leader));
            // Servers take a disk for hanging after 10 s.
            let lasts = self.millis(2000..16_000);
            up.iter().for_each(|server| disk_errors::hang(server, lasts));
            self.say(
                sim,
                &format!("disks of {} hang for {lasts:?}", leader.as_deref().unwrap_or("all servers")),
            );
            *self.counts.entry("Hang".to_owned()).or_default() += 1;
            return Ok(true);
        }
        up.retain(|server| server.role == Role::Chunkserver);
        let (what, lasts) = (disk_errors::inject(&up, &mut self.dice), self.millis(200..4000));
        self.say(sim, &format!("for {lasts:?}, {what}"));
        self.has_transient = true;
        self.later.push((sim.elapsed() + lasts, Later::EndTransient));
        // Some start during the fault. A restart would hide that an earlier fault has put a disk out of use.
        // With two disks, one that fails at the start is taken back by code that opens real files (`chunkserver/src/reopen.rs`).
        let are_starting = self.dice.random_ratio(1, 4) && self.plan.disks == 1;
        for server in
            up.into_iter().filter(|server| are_starting && disk_errors::failed_disks(server).is_empty())
        {
            self.crash(sim, &server, false)?;
            self.mend(sim, Later::Restart(server))?;
        }
        Ok(true)
    }

    /// Ends the fault, and restarts only the servers that have seen a write or a sync fail.
    fn end_transient(&mut self, sim: &mut Sim<'_>) -> Result<()> {
        self.say(sim, "the disks work again");
        self.bring_back(sim)?;
        self.has_transient = false;
        self.servers.of(Role::Chunkserver).for_each(|server| server.files.end_faults());
        for server in self.up().into_iter().filter(|server| server.has_failed_write()) {
            // Bytes whose sync has failed are in the page cache alone, so half of the hosts reboot.
            let power_cut = self.dice.random_bool(0.5);
            self.crash(sim, &server, power_cut)?;
            self.mend(sim, Later::Restart(server))?;
        }
        Ok(())
    }

    /// Whether the chunk in this file has several members. Nothing is promised for a chunk with a single
    /// copy.
    fn has_others(&self, path: &Path) -> bool {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let handle = name.split('-').next().and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let Some(handle) = handle.map(ChunkHandle::from_raw) else { return false };
        let mut views =
            self.servers.wanted_groups().into_iter().filter_map(|group| self.servers.newest_view(group));
        views.find_map(|view| read::chunk(&view, handle.chunk()).ok()).is_some_and(|chunk| {
            chunk.members.len() > pieces_needed(&chunk)
                && chunk.pending.is_none_or(|pending| pending.base.len() > 1)
        })
    }

    /// Flips a bit in a replica on the last chunkserver. Other servers' replicas stay good.
    fn flip(&mut self, sim: &Sim<'_>) -> bool {
        let Some(server) = self.servers.of(Role::Chunkserver).last().cloned() else { return false };
        let mut paths = server.files.paths();
        paths.retain(|path| {
            path.components().any(|part| part.as_os_str() == "chunks") && self.has_others(path)
        });
        let Some(path) = paths.choose(&mut self.dice) else { return false };
        let bits = server.files.file_content(path).map_or(0, |bytes| bytes.len() as u64 * 8);
        if bits == 0 {
            return false;
        }
        let bit = self.dice.random_range(0..bits);
        server.files.flip_bit(path, bit);
        self.say(sim, &format!("bit {bit} of {} on {} flips", path.display(), server.name));
        true
    }
}
