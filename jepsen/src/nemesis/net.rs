//! Network faults: cut, lossy, slow, reordering, duplicating and damaging links. A cut link drops packets
//! silently; no connection is refused.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use gfs_tests::Role;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::Nemesis;
use crate::hosts::{CLIENTS, HoldStart, LinkFault};
use crate::interfaces::{CROSSING_MARKER, MOUNTS};

/// How long a network fault lasts: sometimes shorter and sometimes longer than an election, the validation of
/// a replica, and the fence of a server.
const BAD_MS: std::ops::Range<u64> = 300..8000;
/// How long a flapping host stays reachable, or stays cut off, before this changes again.
const FLAP_MS: std::ops::Range<u64> = 100..2000;
/// How long the fault `flap` cuts a host off and reconnects it again and again.
const FLAPPING: Duration = Duration::from_secs(6);
/// How long the messages of a mount are held back: shorter and longer than its timeout, and than twice that.
const HOLD_MS: std::ops::Range<u64> = 4000..26_000;
/// The same if the hold has begun within an append: long enough for other clients to give the mount up, and to append.
const LONG_HOLD_MS: std::ops::Range<u64> = 26_000..32_000;
/// How many messages of an append across a chunk border pass before a hold begins. Any hold can meet the first one.
const PASSING_MESSAGES: std::ops::Range<u32> = 1..3;
/// How long a hold waits for such an append, which not all workloads make, and the polling interval.
const CROSSING_TIMEOUT: Duration = Duration::from_secs(5);
const CROSSING_STEP: Duration = Duration::from_millis(50);

/// Links, each in one direction: from, to.
type Links = Vec<(String, String)>;

const HOLD: LinkFault = LinkFault { holds: true, ..NO_FAULT };
const CUT: LinkFault = LinkFault { cut: true, ..NO_FAULT };
const NO_FAULT: LinkFault = LinkFault {
    cut: false,
    holds: false,
    delay: Duration::ZERO,
    jitter: Duration::ZERO,
    lost: 0,
    doubled: 0,
    corrupted: 0,
    forged: 0,
    bytes_per_second: None,
};

/// Every link from a host in `from` to a host in `to`.
fn from_to(from: &[String], to: &[String]) -> Links {
    let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (from.clone(), to.clone())));
    pairs.filter(|(from, to)| from != to).collect()
}

/// Every link between a host in `first` and one in `second`, in both directions.
fn between(first: &[String], second: &[String]) -> Links {
    [from_to(first, second), from_to(second, first)].concat()
}

/// Cuts the links between two halves of the hosts. Only the host in the middle still reaches both halves.
fn bridge(hosts: &[String]) -> (&str, Links) {
    let (first, rest) = hosts.split_at(hosts.len() / 2);
    match rest.split_first() {
        Some((middle, second)) => (middle, between(first, second)),
        None => ("", Vec::new()),
    }
}

/// Cuts links so that every host receives packets from a bare majority. Each host has a different majority.
fn ring(hosts: &[String]) -> Links {
    let majority = hosts.len() / 2 + 1;
    let mut cut = Vec::new();
    for (at, host) in hosts.iter().enumerate() {
        let deaf_to = hosts.iter().cycle().skip(at + majority).take(hosts.len() - majority);
        cut.extend(deaf_to.map(|other| (other.clone(), host.clone())));
    }
    cut
}

impl Nemesis<'_> {
    fn chunkservers(&self) -> Vec<String> {
        self.cluster.names(Role::Chunkserver)
    }

    fn masters(&self) -> Vec<String> {
        self.cluster.names_in_all_groups(Role::Master)
    }

    fn servers(&self) -> Vec<String> {
        [self.masters(), self.cluster.names_in_all_groups(Role::Shadow), self.chunkservers()].concat()
    }

    /// The clients' host, and those of mounts that have their own.
    fn client_hosts(&self) -> Vec<String> {
        match &self.holders {
            Some(holders) => holders.hosts.iter().map(|host| host.name.to_owned()).collect(),
            None if self.interfaces.is_some() => {
                [CLIENTS].into_iter().chain(MOUNTS).map(str::to_owned).collect()
            }
            None => vec![CLIENTS.to_owned()],
        }
    }

    /// All servers and the hosts of clients.
    fn everyone(&self) -> Vec<String> {
        [self.servers(), self.client_hosts()].concat()
    }

    fn everyone_shuffled(&mut self) -> Vec<String> {
        let mut everyone = self.everyone();
        everyone.shuffle(&mut self.dice);
        everyone
    }

    /// Applies a fault to some links for a while.
    async fn disturb(&mut self, what: &str, links: Links, fault: LinkFault) -> Result<()> {
        self.recorder.nemesis(&format!("{what} begins"))?;
        let network = self.network()?;
        for (from, to) in &links {
            network.set(from, to, fault)?;
        }
        if !links.is_empty() {
            self.struck();
        }
        self.wait(BAD_MS).await;
        network.clear();
        self.recorder.nemesis(&format!("{what} ends"))
    }

    pub(super) async fn cut(&mut self, role: Role) -> Result<()> {
        let name = self.any(role)?;
        self.cut_named(&name).await
    }

    pub(super) async fn cut_leader(&mut self) -> Result<()> {
        let name = self.any_leader().await?;
        self.cut_named(&name).await
    }

    async fn cut_named(&mut self, name: &str) -> Result<()> {
        let links = between(&[name.to_owned()], &self.everyone());
        self.disturb(&format!("cut of {name}"), links, CUT).await
    }

    /// Cuts one direction of a server's links. If `hears`, the packets that the server sends are lost.
    /// Otherwise the packets that are sent to the server are lost.
    pub(super) async fn cut_one_way(&mut self, hears: bool) -> Result<()> {
        // The leader is chosen in half of the cases.
        let name = if self.dice.random() {
            self.any_leader().await?
        } else {
            self.servers().choose(&mut self.dice).cloned().context("the cluster has no server")?
        };
        let one = [name.clone()];
        let all = self.everyone();
        if hears {
            self.disturb(&format!("nothing that {name} sends arrives"), from_to(&one, &all), CUT).await
        } else {
            self.disturb(&format!("{name} receives nothing"), from_to(&all, &one), CUT).await
        }
    }

    /// Cuts all links between two halves of the hosts, or between a minority and a majority.
    pub(super) async fn cut_in_two(&mut self, evenly: bool) -> Result<()> {
        let everyone = self.everyone_shuffled();
        let smaller = if evenly { everyone.len() / 2 } else { self.dice.random_range(1..everyone.len() / 2) };
        let (first, second) = everyone.split_at(smaller);
        self.disturb(&format!("cut of {} from the rest", first.join(", ")), between(first, second), CUT).await
    }

    pub(super) async fn cut_to_a_bridge(&mut self) -> Result<()> {
        let everyone = self.everyone_shuffled();
        let (middle, links) = bridge(&everyone);
        self.disturb(&format!("cut into two halves that only {middle} reaches"), links, CUT).await
    }

    /// Cuts links until the masters, or all servers, form a [`ring`].
    pub(super) async fn cut_to_a_ring(&mut self) -> Result<()> {
        let mut hosts = if self.dice.random() { self.masters() } else { self.servers() };
        hosts.shuffle(&mut self.dice);
        self.disturb(&format!("cut to a ring of {}", hosts.join(", ")), ring(&hosts), CUT).await
    }

    /// Cuts the clients off from some servers, or from all servers of one role. The servers still reach each
    /// other.
    pub(super) async fn cut_clients(&mut self) -> Result<()> {
        let servers = match self.dice.random_range(0..3) {
            0 => self.masters(),
            1 => self.chunkservers(),
            _ => some(&self.servers(), &mut self.dice),
        };
        let links = between(&self.client_hosts(), &servers);
        self.disturb(&format!("cut of the clients from {}", servers.join(", ")), links, CUT).await
    }

    /// Holds back what one mount sends to the chunkservers while the other clients go on, and then delivers it. The hold begins in
    /// the middle of an append across a chunk border, if one comes soon: such an append has several steps.
    pub(super) async fn hold_mount(&mut self) -> Result<()> {
        let (network, mount) = (self.network()?, MOUNTS[self.dice.random_range(0..MOUNTS.len())]);
        let passing = self.dice.random_range(PASSING_MESSAGES);
        network.set_hold_start(Some(HoldStart { marker: CROSSING_MARKER, passing }));
        self.chunkservers().iter().try_for_each(|server| network.set(mount, server, HOLD))?;
        let began = Instant::now();
        while network.awaits_hold_start() && began.elapsed() < CROSSING_TIMEOUT {
            tokio::time::sleep(CROSSING_STEP).await;
        }
        if network.awaits_hold_start() {
            network.set_hold_start(None);
            self.recorder.nemesis(&format!("what {mount} sends to the chunkservers is held back"))?;
            self.wait(HOLD_MS).await;
        } else {
            // If the mount could complain to the masters, a new chunk version would make its held writes harmless.
            self.masters().iter().try_for_each(|master| network.set(mount, master, HOLD))?;
            self.recorder
                .nemesis(&format!("what {mount} sends to all servers is held back, within an append"))?;
            self.count("holds_within_appends", 1);
            self.wait(LONG_HOLD_MS).await;
        }
        network.clear();
        // The late delivery is the effect, so a short run waits for it.
        self.struck();
        self.recorder.nemesis(&format!("what {mount} has sent arrives"))
    }

    /// Cuts links between chunkservers. Masters and clients still reach every chunkserver.
    pub(super) async fn cut_data(&mut self) -> Result<()> {
        let all = self.chunkservers();
        let some = some(&all, &mut self.dice);
        self.disturb(
            &format!("cut of {} from other chunkservers", some.join(", ")),
            between(&some, &all),
            CUT,
        )
        .await
    }

    /// Cuts some chunkservers off from the leader or from all masters.
    pub(super) async fn cut_heartbeats(&mut self) -> Result<()> {
        let masters = if self.dice.random() { self.masters() } else { vec![self.any_leader().await?] };
        let some = some(&self.chunkservers(), &mut self.dice);
        let what = format!("cut of {} from {}", some.join(", "), masters.join(", "));
        self.disturb(&what, between(&some, &masters), CUT).await
    }

    /// Cuts a chunkserver off from all other servers, but not from clients. The chunkserver doesn't hear of
    /// newer grants, so only its own clock keeps it from serving stale reads (guards *no_fence_wait*,
    /// *slow_clock*).
    pub(super) async fn cut_from_servers(&mut self) -> Result<()> {
        let name = self.any(Role::Chunkserver)?;
        let links = between(std::slice::from_ref(&name), &self.servers());
        self.disturb(&format!("cut of {name} from all other servers"), links, CUT).await
    }

    /// Cuts the masters of one group off from those of the others, or also from the chunkservers. Clients still reach
    /// all. A cluster without volumes has only the second way.
    pub(super) async fn cut_between_groups(&mut self) -> Result<()> {
        let group = self.any_group();
        let inside = self.cluster.masters_of(&group);
        let keeps_chunkservers = !self.cluster.volumes().is_empty() && self.dice.random();
        let kept = if keeps_chunkservers { self.chunkservers() } else { Vec::new() };
        let mut outside = self.servers();
        outside.retain(|name| !inside.contains(name) && !kept.contains(name));
        let what = format!("cut of the group {group} from {}", outside.join(", "));
        self.disturb(&what, between(&inside, &outside), CUT).await
    }

    /// Cuts a server off and reconnects it, again and again.
    pub(super) async fn flap(&mut self) -> Result<()> {
        let name = self.servers().choose(&mut self.dice).cloned().context("the cluster has no server")?;
        let links = between(std::slice::from_ref(&name), &self.everyone());
        let network = self.network()?;
        let started = Instant::now();
        while started.elapsed() < FLAPPING {
            self.recorder.nemesis(&format!("flap: cut of {name}"))?;
            for (from, to) in &links {
                network.set(from, to, CUT)?;
            }
            self.struck();
            self.wait(FLAP_MS).await;
            network.clear();
            self.recorder.nemesis(&format!("flap: {name} is back"))?;
            self.wait(FLAP_MS).await;
        }
        Ok(())
    }

    /// Applies a fault to all links, or to the links of one server.
    async fn disturb_all_or_one(&mut self, what: &str, fault: LinkFault) -> Result<()> {
        let everyone = self.everyone();
        if self.dice.random() {
            return self.disturb(&format!("{what} everywhere"), from_to(&everyone, &everyone), fault).await;
        }
        let name = self.servers().choose(&mut self.dice).cloned().context("the cluster has no server")?;
        let links = between(std::slice::from_ref(&name), &everyone);
        self.disturb(&format!("{what} at {name}"), links, fault).await
    }

    pub(super) async fn delay(&mut self) -> Result<()> {
        let delay = Duration::from_millis(self.dice.random_range(5..150));
        self.disturb_all_or_one(&format!("delay of {delay:?}"), LinkFault { delay, ..NO_FAULT }).await
    }

    pub(super) async fn lose(&mut self) -> Result<()> {
        let lost = self.dice.random_range(10..200);
        self.disturb_all_or_one(&format!("loss of {lost} in 1000"), LinkFault { lost, ..NO_FAULT }).await
    }

    pub(super) async fn reorder(&mut self) -> Result<()> {
        let jitter = Duration::from_millis(self.dice.random_range(1..40));
        self.disturb_all_or_one(&format!("jitter of {jitter:?}"), LinkFault { jitter, ..NO_FAULT }).await
    }

    pub(super) async fn duplicate(&mut self) -> Result<()> {
        let fault = LinkFault { doubled: 300, jitter: Duration::from_millis(3), ..NO_FAULT };
        self.disturb_all_or_one("doubling", fault).await
    }

    pub(super) async fn corrupt(&mut self) -> Result<()> {
        self.disturb_all_or_one("bit flips", LinkFault { corrupted: 50, ..NO_FAULT }).await
    }

    /// Flips bits that TCP's checksum misses, on links between clients and chunkservers. All data on these
    /// links has a checksum of its own.
    pub(super) async fn forge(&mut self) -> Result<()> {
        let links = between(&self.client_hosts(), &self.chunkservers());
        self.disturb("bit flips that TCP misses", links, LinkFault { forged: 20, ..NO_FAULT }).await
    }

    pub(super) async fn slow(&mut self) -> Result<()> {
        let speed = self.dice.random_range(100_000..2_000_000);
        let fault = LinkFault { bytes_per_second: Some(speed), ..NO_FAULT };
        self.disturb_all_or_one(&format!("limit of {speed} bytes a second"), fault).await
    }
}

/// Returns one or more of the names, but not all.
fn some(names: &[String], dice: &mut StdRng) -> Vec<String> {
    let count = dice.random_range(1..names.len().max(2));
    names.sample(dice, count).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(count: usize) -> Vec<String> {
        (0..count).map(|number| number.to_string()).collect()
    }

    /// The hosts from which a host still receives, itself included.
    fn heard(host: &str, hosts: &[String], cut: &Links) -> Vec<String> {
        let cut = |from: &String| cut.contains(&(from.clone(), host.to_owned()));
        hosts.iter().filter(|other| !cut(other)).cloned().collect()
    }

    #[test]
    fn each_host_in_a_ring_has_a_different_majority() {
        for count in [3, 4, 5, 8] {
            let hosts = hosts(count);
            let mut seen = Vec::new();
            let cut = ring(&hosts);
            for host in &hosts {
                let heard = heard(host, &hosts, &cut);
                assert!(heard.contains(host));
                assert_eq!(heard.len(), count / 2 + 1);
                assert!(!seen.contains(&heard));
                seen.push(heard);
            }
        }
    }

    #[test]
    fn only_the_host_in_the_middle_reaches_both_halves() {
        let hosts = hosts(9);
        let (middle, cut) = bridge(&hosts);
        assert_eq!(heard(middle, &hosts, &cut), hosts);
        assert_eq!(heard("0", &hosts, &cut), ["0", "1", "2", "3", "4"]);
        assert_eq!(heard("8", &hosts, &cut), ["4", "5", "6", "7", "8"]);
    }

    #[test]
    fn no_host_has_a_link_to_itself() {
        let hosts = hosts(4);
        assert_eq!(from_to(&hosts, &hosts).len(), 12);
        assert_eq!(between(&hosts[..1], &hosts).len(), 6);
    }
}
