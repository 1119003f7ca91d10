//! What happens to a fleet. Each scene returns a line with its figures.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_proto::id::Epoch;
use gfs_proto::pb::ClusterStatusReply;
use gfs_tests::{Role, TIMEOUT, eventually, output_within};
use tokio::time::sleep;

use super::clients::{Load, Mix, Outcome};
use super::layout::RACK_SERVERS;
use super::setup::{Fleet, WAIT_MAX, fetch_page};
use crate::machine::memory_of;

/// How long a steady state is measured.
const WINDOW: Duration = Duration::from_secs(15);
/// Longer than a server may serve without a leader's answer.
const FENCE: Duration = Duration::from_secs(4);
const STORED_FILES: u32 = 10_000;

impl Fleet {
    /// Begins with stopped masters.
    pub(super) async fn restart(&mut self) -> Result<String> {
        self.wait_until_all(false, WAIT_MAX).await?;
        self.emulated.iter().for_each(|emulated| _ = emulated.forget_delays());
        self.cluster.restart_all()?;
        let began = Instant::now();
        let serving = self.wait_until_all_serve(WAIT_MAX).await?;
        self.wait_for_healthy_status().await?;
        let counted = began.elapsed();
        let leader = self.cluster.leader().await?;
        let used = self.processors(std::slice::from_ref(&leader)).used();
        let cost = used.as_secs_f64() * 1e6 / self.layout.replicas() as f64;
        let memory = self.memory_mib(&leader)?;
        let piece = if self.layout.code.is_some() { "shard" } else { "replica" };
        self.wait_until_masters_rest().await?;
        // The leader searches for cold chunks only if a directory has a code.
        if let Some(code) = self.layout.code {
            self.time_command(&["set", "/files", &format!("code={code}")])?;
        }
        Ok(format!(
            "all masters restarted: all serve after {serving:.1?}, counted after {counted:.1?}; \
             the leader needed {used:.1?} of a core, {cost:.2} µs a {piece}, and {memory} MiB"
        ))
    }

    pub(super) async fn idle(&self) -> Result<String> {
        let (epochs, leader) = (self.epochs(), self.cluster.leader().await?);
        let mut names = self.cluster.names(Role::Master);
        names.sort_by_key(|name| *name != leader);
        // The leader first probes the addresses of all servers.
        sleep(WINDOW).await;
        let used = || names.chunks(1).map(|name| self.processors(name).used()).collect::<Vec<_>>();
        let before = used();
        sleep(WINDOW).await;
        let percent = |(after, before): (Duration, Duration)| {
            format!("{:.1} %", (after - before).div_duration_f64(WINDOW) * 100.0)
        };
        let shares: Vec<_> = used().into_iter().zip(before).map(percent).collect();
        self.note_lapses(&epochs);
        Ok(format!(
            "idle: of a core, the leader first: {}; {} MiB",
            shares.join(", "),
            self.memory_mib(&leader)?
        ))
    }

    /// At the second kill, the first leader is back, but may still be taking its reports.
    pub(super) async fn failover(&mut self) -> Result<String> {
        let (first, second) = (self.kill_and_restart_leader().await?, self.kill_and_restart_leader().await?);
        self.wait_until_masters_rest().await?;
        Ok(format!("leader killed twice: the longest changes took {first:.2?} and {second:.2?}"))
    }

    /// Waits for the followers' reports, which the status doesn't show.
    async fn wait_until_masters_rest(&self) -> Result<()> {
        for address in self.cluster.masters() {
            let has_all = async || {
                let metrics = fetch_page(&address, "/metrics").await?;
                ensure!(metrics.lines().any(|line| line == "gfs_master_reporting_chunkservers 0"));
                Ok(())
            };
            eventually("a master has all reports", WAIT_MAX, async || {
                sleep(Duration::from_secs(1)).await;
                has_all().await
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the longest change.
    async fn kill_and_restart_leader(&mut self) -> Result<Duration> {
        let (epochs, leader) = (self.epochs(), self.cluster.leader().await?);
        let load = Load::start(self, Mix::WritesElsewhere, 10, 100).await?;
        self.cluster.kill(&leader)?;
        sleep(2 * FENCE).await;
        let longest = load.end().await?.longest;
        self.note_lapses(&epochs);
        self.cluster.restart(&leader)?;
        self.cluster.wait_until_up().await?;
        sleep(FENCE).await;
        Ok(longest)
    }

    pub(super) async fn outage(&mut self, duration: Duration) -> Result<String> {
        let masters = self.cluster.names(Role::Master);
        masters.iter().try_for_each(|name| self.cluster.pause(name))?;
        sleep(duration).await;
        self.wait_until_all(false, TIMEOUT).await?;
        let before = self.processors(&masters).used();
        masters.iter().try_for_each(|name| self.cluster.resume(name))?;
        let serving = self.wait_until_all_serve(WAIT_MAX).await?;
        let used = self.processors(&masters).used() - before;
        Ok(format!(
            "all masters paused for {duration:?}: all serve {serving:.2?} later; they needed {used:.2?} of a core"
        ))
    }

    pub(super) async fn clients(&self, count: u32, rates: &[u32]) -> Result<String> {
        let mut lines = Vec::new();
        for rate in rates.iter().copied().chain(rates.is_empty().then(|| count.div_ceil(2))) {
            lines.push(self.clients_at_rate(count, rate).await?);
        }
        Ok(lines.join("\n"))
    }

    async fn clients_at_rate(&self, count: u32, calls_per_second: u32) -> Result<String> {
        let (epochs, leader) = (self.epochs(), [self.cluster.leader().await?]);
        let memory_before = self.memory_mib(&leader[0])?;
        let load = Load::start(self, Mix::Paper, count, calls_per_second).await?;
        let before = self.processors(&leader).used();
        sleep(2 * WINDOW).await;
        let memory = self.memory_mib(&leader[0])?.saturating_sub(memory_before);
        let Outcome { rate, given_up, .. } = load.end().await?;
        let cost = (self.processors(&leader).used() - before).as_secs_f64() * 1e6 / rate.count as f64;
        self.note_lapses(&epochs);
        Ok(format!(
            "{count} clients: {:.0} of {calls_per_second} calls a second, p50 {:.1} ms, p99 {:.1} ms, {given_up} gave up; the leader needed {cost:.0} µs a call, and {memory} MiB more",
            rate.per_second, rate.p50_ms, rate.p99_ms
        ))
    }

    pub(super) async fn ok_to_stop(&self) -> Result<String> {
        let server = self.server_ids().await?[0].to_string();
        Ok(format!("ok-to-stop: {:.2?}", self.time_command(&["ok-to-stop", "--enough", "2", &server])?))
    }

    pub(super) async fn snapshot(&self) -> Result<String> {
        let load = Load::start(self, Mix::Writes, 20, 100).await?;
        sleep(FENCE).await;
        let took = self.time_command(&["snapshot", "/files", "/snapshot"])?;
        let Outcome { rate, longest, .. } = load.end().await?;
        Ok(format!(
            "snapshot: {took:.1?}; writers in the tree waited {longest:.2?} at most, p99 {:.0} ms",
            rate.p99_ms
        ))
    }

    /// Commands whose work grows with the number of files.
    pub(super) async fn commands(&self) -> Result<String> {
        let backup = self.cluster.directory().join("backup").display().to_string();
        let commands: [&[&str]; 10] = [
            &["find", "/files", "--name", "none"],
            &["du", "/files"],
            &["fsck"],
            &["fsck", "/files/0"],
            &["backup", "--unencrypted", &backup],
            &["cluster", "compare"],
            &["chmod", "-R", "700", "/files"],
            &["rm", "-r", "/files"],
            &["trash", "list", "/files/0/0"],
            &["undelete", "/files"],
        ];
        let mut lines = Vec::new();
        for command in commands {
            let load = Load::start(self, Mix::WritesElsewhere, 4, 40).await?;
            let took = self.time_command(command)?;
            let longest = load.end().await?.longest;
            let name = command.join(" ").replace(&backup, "FILE");
            lines.push(format!("{name}: {took:.2?}; others waited {longest:.2?} at most"));
        }
        Ok(lines.join("\n"))
    }

    /// Loses as many servers as a rack has, from two racks: the masters would wait longer for a whole one.
    pub(super) async fn loss(&self) -> Result<String> {
        let emulated = self.emulated.as_ref().context("the scene `loss` needs emulated servers")?;
        let of_two_racks = |number: &usize| self.layout.rack(*number).unwrap_or(*number) < 2;
        let lost: Vec<_> = (0..self.layout.servers).filter(of_two_racks).take(RACK_SERVERS).collect();
        // With the default of 10 s, the repair of shards would wait for a quarter of an hour.
        if self.layout.code.is_some() {
            self.time_command(&["cluster", "set", "--lost-after", "9s"])?;
        }
        let load = Load::start(self, Mix::Lookups, 50, 500).await?;
        lost.iter().for_each(|number| emulated.machines[*number].stop.cancel());
        let (began, epochs) = (Instant::now(), self.epochs());
        let layout = self.layout;
        let is_weak = move |chunk: &u32| layout.members(*chunk).any(|member| lost.contains(&member));
        let weak =
            tokio::task::spawn_blocking(move || (0..layout.chunks).filter(is_weak).count()).await? as u64;
        let copies = || emulated.copies.load(Ordering::Relaxed);
        let earlier = copies();
        let is_counted =
            |status: &ClusterStatusReply| status.chunks_below_goal + copies() - earlier >= weak * 99 / 100;
        self.wait_for_status("the loss is counted", is_counted).await?;
        let counted = began.elapsed();
        let has_begun = |status: &ClusterStatusReply| copies() > earlier || status.chunks_below_goal == 0;
        self.wait_for_status("repair begins", has_begun).await?;
        // The status would not show the first repairs: a chunk that gets its second replica is still below its goal.
        let before = copies();
        sleep(2 * WINDOW).await;
        let repaired = copies() - before;
        let lookups = load.end().await?.rate;
        self.note_lapses(&epochs);
        Ok(format!(
            "{} servers lost: {weak} chunks counted after {counted:.1?}; {} repairs a second; p99 of lookups {:.1} ms",
            layout.servers - epochs.len(),
            repaired / (2 * WINDOW).as_secs(),
            lookups.p99_ms
        ))
    }

    /// Drains the first server for a while.
    pub(super) async fn drain(&self) -> Result<String> {
        let (id, stored) = (self.server_ids().await?[0], self.store_small_files()?);
        let held = |status: &ClusterStatusReply| {
            status.servers.iter().find(|server| server.id == id.raw()).map_or(0, |server| server.chunks)
        };
        let all = held(&self.cluster.status().await?);
        let accepted = self.time_command(&["server", "drain", "--no-wait", &id.to_string()])?;
        let before = held(&self.wait_for_status("the drain begins", |it| held(it) < all).await?);
        let began = Instant::now();
        let is_over = |status: &ClusterStatusReply| held(status) == 0 || began.elapsed() > 2 * WINDOW;
        let moved = before.saturating_sub(held(&self.wait_for_status("the drain", is_over).await?));
        let rate = moved as f64 / began.elapsed().as_secs_f64();
        Ok(format!("drain: accepted after {accepted:.2?}; {rate:.0} replicas a second{stored}"))
    }

    /// What a drain is compared with. Emulated servers take no data.
    fn store_small_files(&self) -> Result<String> {
        if self.emulated.is_some() {
            return Ok(String::new());
        }
        let local = self.cluster.directory().join("small");
        std::fs::create_dir(&local)?;
        (0..STORED_FILES)
            .try_for_each(|number| std::fs::write(local.join(number.to_string()), [b'x'; 100]))?;
        let took = self.time_command(&["put", "-r", &local.display().to_string(), "/small"])?;
        Ok(format!("; `put -r` stores {:.0} files a second", f64::from(STORED_FILES) / took.as_secs_f64()))
    }

    pub(super) async fn crash(&mut self) -> Result<String> {
        let name = self.cluster.names(Role::Chunkserver).pop().context("the scene `crash` needs --real")?;
        self.cluster.kill(&name)?;
        self.cluster.restart(&name)?;
        let serving = self.wait_until_all_serve(WAIT_MAX).await?;
        let (memory, replicas) =
            (self.memory_mib(&name)?, self.layout.replicas() / self.layout.servers as u64);
        Ok(format!(
            "a server with {replicas} replicas killed: serves {serving:.1?} after its start, with {memory} MiB"
        ))
    }

    /// Waits until the status says what is true: all chunks are counted, and none lacks a replica.
    pub(super) async fn wait_for_healthy_status(&self) -> Result<()> {
        let is_true = |status: &ClusterStatusReply| {
            let alive = status.servers.iter().filter(|server| server.alive).count();
            let has_all = status.chunks >= self.layout.chunks.into() && alive == self.layout.servers;
            status.counted && has_all && status.chunks_below_goal == 0
        };
        self.wait_for_status("the status is healthy", is_true).await.map(drop)
    }

    fn time_command(&self, arguments: &[&str]) -> Result<Duration> {
        let (mut command, began) = (self.cluster.gfs(arguments)?, Instant::now());
        let output = tokio::task::block_in_place(|| output_within(&mut command, WAIT_MAX))?;
        ensure!(output.status.success(), "gfs {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(began.elapsed())
    }

    fn memory_mib(&self, name: &str) -> Result<u64> {
        Ok(memory_of(self.cluster.process_id(name).with_context(|| format!("{name} has exited"))?)? >> 20)
    }

    fn epochs(&self) -> Vec<Epoch> {
        self.emulated
            .iter()
            .flat_map(|fleet| fleet.all_running())
            .map(|machine| machine.server.epoch())
            .collect()
    }

    fn note_lapses(&self, before: &[Epoch]) {
        let lapsed = self.epochs().iter().zip(before).filter(|(now, before)| now != before).count();
        if let Some(emulated) = self.emulated.as_ref().filter(|_| lapsed > 0) {
            emulated.faults.lock().push(format!("{lapsed} live servers have lapsed"));
        }
    }
}
