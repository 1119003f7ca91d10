//! Turns what the leader has measured into health checks: what is wrong, and what to do (docs/develop/decisions/0044).
//! Every token may read them, so they name no users, and no paths but those of volumes.
//!
//! May use: `disks`, `machines`.

mod checks;
mod chunks;
mod chunkservers;
mod crashes;
mod disks;
mod expiry;
mod interfaces;
mod machines;
mod masters;
mod others;
mod space;
#[cfg(test)]
mod tests;
mod volumes;
mod webhooks;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::overview::{ChunkserverOverview, ClusterOverview, Color, Finding, Light};
use gfs_proto::pb::{CheckStatus, ClusterDetailsReply, DoorReport, DriveProblem, ServerDetails};
use gfs_proto::standby::Freshness;
use gfs_proto::text::{escape_controls, shell_quote, show_rough_duration};
use gfs_proto::volume::Volume;

pub use chunks::ChunkFaults;
pub use expiry::{ExpiryCounts, ExpiryFacts};
pub use gfs_proto::tasks::FailingTask;
pub use masters::MasterFaults;
pub use volumes::figures::calls_at_masters;
pub use volumes::{HeardVolume, ServedVolume};
pub use webhooks::WebhookFacts;

/// Maximum number of failed health checks of one kind. One more counts the rest.
const PER_KIND_MAX: usize = 10;
/// The subject of that one.
const OTHERS: &str = "others";
/// Maximum number of servers that one sentence names.
const NAMED_MAX: usize = 6;

/// What the leader has measured, beyond the numbers in the overview.
#[derive(Debug, Default)]
pub struct Facts {
    pub details: ClusterDetailsReply,
    /// How long this master has led.
    pub reign: Duration,
    /// `None` while the replicas are counted.
    pub chunks: Option<ChunkFaults>,
    /// By the master's id.
    pub masters: BTreeMap<u64, MasterFaults>,
    /// The crashes of the last hour, by the server's id.
    pub master_crashes: BTreeMap<u64, u64>,
    pub chunkserver_crashes: BTreeMap<u64, u64>,
    pub failing_tasks: Vec<FailingTask>,
    /// Live chunkservers whose orders to delete garbage fail, and for how long.
    pub failing_deletions: Vec<(ServerId, Duration)>,
    /// Live chunkservers with a certificate, and how long it is still valid.
    pub certificates: Vec<(ServerId, Duration)>,
    /// For each disk that is being emptied, by its server's id and its directory: how long no replica has left it.
    pub idle_drains: BTreeMap<(u64, String), Duration>,
    pub full_quotas: u64,
    /// For each machine, the chunks that can't be read without it. `None` until they are counted.
    pub chunks_by_machine: Option<BTreeMap<String, crate::machines::DependentChunks>>,
    /// Counted only in the root group.
    pub expiry: ExpiryFacts,
    /// `None` unless the cluster is a standby.
    pub standby: Option<Freshness>,
    /// By the webhook's name.
    pub webhooks: BTreeMap<String, WebhookFacts>,
    pub checks: CheckStatus,
    pub doors: Vec<DoorReport>,
    /// In the root group: the volumes in the tree.
    pub volumes: Vec<HeardVolume>,
    /// In the root group: the volumes that only chunkservers know.
    pub unlisted_volumes: Vec<Volume>,
    /// In a root group with volumes: the health checks before this overview, which may be those of another leader.
    pub earlier: Vec<Finding>,
    /// `None` in the root group.
    pub served_volume: Option<ServedVolume>,
}

impl Facts {
    /// A command for the leader's own group: in a volume it ends with `flag` and the volume's path.
    fn for_own_group(&self, command: &str, flag: &str) -> String {
        match &self.served_volume {
            Some(served) => format!("{command} {flag}{}", shell_quote(&served.path)),
            None => command.to_owned(),
        }
    }

    /// The failed drive of `gfs single` that holds the server with this address.
    fn failed_drive_at(&self, address: &str) -> Option<&DriveProblem> {
        self.doors
            .iter()
            .flat_map(|door| &door.drives)
            .find(|drive| drive.addresses.iter().any(|it| it == address))
    }

    /// A `gfs master` command for the leader's own group. The short names of two groups' masters can be equal.
    fn master_command(&self, arguments: &str) -> String {
        self.for_own_group(&format!("gfs master {arguments}"), "--volume ")
    }
}

/// Adds the health checks to an overview, and what follows from them: the colors of its servers, and what may fail
/// next.
pub fn judge(overview: &mut ClusterOverview, facts: &Facts) {
    let mut found = Found::default();
    volumes::figures::add_contents(overview, facts);
    masters::judge(overview, facts, &mut found);
    chunks::judge(overview, facts, &mut found);
    chunkservers::judge(overview, facts, &mut found);
    crashes::judge(overview, facts, &mut found);
    disks::judge(overview, facts, &mut found);
    space::judge(overview, facts, &mut found);
    checks::judge(overview, facts, &mut found);
    machines::judge(overview, facts, &mut found);
    interfaces::judge(facts, &mut found);
    interfaces::judge_drives(overview, facts, &mut found);
    webhooks::judge(facts, &mut found);
    expiry::judge(facts, &mut found);
    others::judge(overview, facts, &mut found);
    volumes::judge(overview, facts, &mut found);
    volumes::figures::add_verdicts(overview, facts, &found);
    let color_of = |name: &str| found.colors.get(name).copied().unwrap_or(Color::Green);
    for master in &mut overview.masters {
        master.set_color(color_of(&master.name));
    }
    for server in &mut overview.chunkservers {
        server.set_color(color_of(&name_of(server.id)));
    }
    overview.findings = limit_each_kind(found.findings);
    sort_worst_first(&mut overview.findings);
}

fn sort_worst_first(findings: &mut [Finding]) {
    findings
        .sort_by_key(|finding| (Reverse(finding.color()), Light::from_name(&finding.light), finding.planned));
}

#[derive(Default)]
struct Found {
    findings: Vec<Finding>,
    /// The worst color of each server, by its name.
    colors: BTreeMap<String, Color>,
}

impl Found {
    /// Servers choose their own addresses, racks and texts of errors, so the texts are escaped here.
    fn add(&mut self, mut finding: Finding) {
        for text in [&mut finding.subject, &mut finding.text, &mut finding.advice, &mut finding.command] {
            *text = escape_controls(text);
        }
        self.mark(&finding.subject, finding.color());
        self.findings.push(finding);
    }

    fn mark(&mut self, server: &str, color: Color) {
        let worst = self.colors.entry(server.to_owned()).or_insert(color);
        *worst = color.max(*worst);
    }
}

fn limit_each_kind(mut findings: Vec<Finding>) -> Vec<Finding> {
    sort_worst_first(&mut findings);
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let (mut kept, mut rest) = (Vec::new(), Vec::new());
    for finding in findings {
        let count = counts.entry(finding.light.clone()).or_default();
        *count += 1;
        match *count {
            ..=PER_KIND_MAX => kept.push(finding),
            count if count == PER_KIND_MAX + 1 => rest.push(finding),
            _ => {}
        }
    }
    for mut finding in rest {
        let more = counts[&finding.light] - PER_KIND_MAX;
        if more > 1 {
            finding.text = format!("{} The same holds for {} more.", finding.text, more - 1);
            (finding.subject, finding.volume) = (OTHERS.to_owned(), String::new());
        }
        kept.push(finding);
    }
    kept
}

fn live_servers<'a>(
    overview: &'a ClusterOverview,
    facts: &'a Facts,
) -> impl Iterator<Item = (&'a ChunkserverOverview, &'a ServerDetails)> {
    overview.chunkservers.iter().zip(&facts.details.servers).filter(|(server, _)| server.alive)
}

/// Whether a silent server or a bad disk may hold data that can't be read now. No advice then suggests a deletion.
fn may_data_come_back(overview: &ClusterOverview, facts: &Facts) -> bool {
    overview.chunkservers.iter().any(|server| !server.alive && server.chunks_left != Some(0))
        || facts.chunks.is_some_and(|faults| faults.on_bad_disks > 0)
        || disks::any_may_hide_data(overview, facts)
}

fn name_of(chunkserver: u64) -> String {
    ServerId::from_raw(chunkserver).to_string()
}

fn show_millis(ms: u64) -> String {
    show_rough_duration(Duration::from_millis(ms))
}

/// `s1`, `s1 and s2`, or `s1, s2, .. and 14 more`.
fn list_names(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] if names.len() <= NAMED_MAX => format!("{} and {last}", first.join(", ")),
        _ => format!("{} and {} more", names[..NAMED_MAX - 1].join(", "), names.len() - (NAMED_MAX - 1)),
    }
}

/// The form of a verb for this many.
fn verb(count: u64, one: &'static str, several: &'static str) -> &'static str {
    if count == 1 { one } else { several }
}
