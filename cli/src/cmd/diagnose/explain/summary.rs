//! Adds up the explanations of any number of chunks: one paragraph for each kind of trouble, and one line for each server.

use std::collections::BTreeMap;

use gfs_client::ReplicaState;
use gfs_client::fs::{Code, ExplainedChunk, ExplainedReplica, ExplainedServer, Explanation};
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_count};

use crate::output::json::{json_structs, unless_empty};

/// How many chunks of a kind are named, and how many servers are listed without `--all`.
const EXAMPLES_MAX: usize = 3;
const SERVERS_LISTED: usize = 20;
/// The problems that the leader names, the worst first, with their words. With the first three, a chunk can't be read.
const PROBLEMS: [(&str, &str); 7] = [
    ("lost", "lost: no whole replica is left"),
    ("waiting", "can't be read: every replica may have lost data"),
    ("away", "can't be read: the chunkservers with complete replicas are not responding"),
    ("below_goal", "too few replicas"),
    ("draining", "a replica is on a chunkserver that is being drained"),
    ("misplaced", "in fewer racks than possible"),
    ("surplus", "more replicas than wanted"),
];
const UNREADABLE_PROBLEMS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) files: u64,
    pub(super) chunks: u64,
    /// Files and directories that the user may not read.
    pub(super) refused: u64,
    pub(super) is_cut_short: bool,
    troubles: BTreeMap<TroubleKind, Trouble>,
    servers: BTreeMap<u64, Holder>,
    coded: u64,
    saved_bytes: u64,
    /// The chunks that are not stored as their directories say, by reason.
    coding_waits: BTreeMap<String, Trouble>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TroubleKind {
    /// Position in [`PROBLEMS`]; its length for a problem of a later release.
    rank: usize,
    whole_replicas: usize,
    code: Option<Code>,
    repair: String,
}

#[derive(Debug)]
struct Trouble {
    chunks: u64,
    examples: Vec<String>,
    first: ExplainedChunk,
}

impl Trouble {
    fn beginning_with(first: &ExplainedChunk) -> Self {
        Self { chunks: 0, examples: Vec::new(), first: first.clone() }
    }

    fn add(&mut self, chunk: &ExplainedChunk, prefix: &str) {
        self.chunks += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(format!("{prefix}#{}", chunk.index));
        }
    }

    /// As in `5 chunks (#0, #1, #2, ..)`.
    fn describe_chunks(&self) -> String {
        let more = if self.chunks > self.examples.len() as u64 { ", .." } else { "" };
        format!("{} ({}{more})", count_of(self.chunks, "chunk"), self.examples.join(", "))
    }
}

#[derive(Debug, Default)]
struct Holder {
    server: ExplainedServer,
    /// Numbers of replicas by the name of their state.
    replicas: BTreeMap<&'static str, u64>,
}

json_structs! {
    struct HolderJson<'a> from (id: u64, holder: &'a Holder) {
        server: u64 = id,
        address: &'a str = &holder.server.address,
        rack: &'a str = &holder.server.rack,
        obstacle: Option<&'a str> = unless_empty(&holder.server.obstacle),
        replicas: &'a BTreeMap<&'a str, u64> = &holder.replicas,
    }

    pub(super) struct SummaryJson<'a> from (summary: &'a Summary) {
        files: u64 = summary.files,
        chunks: u64 = summary.chunks,
        coded: u64 = summary.coded,
        saved_bytes: u64 = summary.saved_bytes,
        coding: BTreeMap<&'a String, u64> =
            summary.coding_waits.iter().map(|(reason, wait)| (reason, wait.chunks)).collect(),
        troubled: u64 = summary.count_worst(usize::MAX),
        unreadable: u64 = summary.count_worst(UNREADABLE_PROBLEMS),
        refused: u64 = summary.refused,
        more: bool = summary.is_cut_short,
        servers: Vec<HolderJson<'a>> =
            summary.servers.iter().map(|(id, holder)| HolderJson::new(*id, holder)).collect(),
    }
}

impl Summary {
    /// `prefix` stands before the indexes of the chunks.
    pub(super) fn add_page(&mut self, page: &Explanation, prefix: &str) {
        for server in &page.servers {
            self.servers.entry(server.id).or_default().server = server.clone();
        }
        for chunk in &page.chunks {
            self.chunks += 1;
            for replica in &chunk.replicas {
                *self
                    .servers
                    .entry(replica.server)
                    .or_default()
                    .replicas
                    .entry(state_name(replica))
                    .or_default() += 1;
            }
            self.coded += u64::from(!chunk.code.is_empty());
            self.saved_bytes += chunk.replicated_bytes.saturating_sub(chunk.stored_bytes);
            if !chunk.coding.is_empty() {
                let wait = self.coding_waits.entry(chunk.coding.clone());
                wait.or_insert_with(|| Trouble::beginning_with(chunk)).add(chunk, prefix);
            }
            if chunk.problem.is_empty() {
                continue;
            }
            let rank = PROBLEMS.iter().position(|(name, _)| *name == chunk.problem).unwrap_or(PROBLEMS.len());
            let whole_replicas =
                chunk.replicas.iter().filter(|replica| replica.state() == ReplicaState::Whole).count();
            let kind = TroubleKind {
                rank,
                whole_replicas,
                code: chunk.code.parse().ok(),
                repair: chunk.repair.clone(),
            };
            self.troubles.entry(kind).or_insert_with(|| Trouble::beginning_with(chunk)).add(chunk, prefix);
        }
    }

    /// The number of chunks whose problem is among the `worst` of [`PROBLEMS`].
    fn count_worst(&self, worst: usize) -> u64 {
        self.troubles.iter().filter(|(kind, _)| kind.rank < worst).map(|(_, trouble)| trouble.chunks).sum()
    }

    pub(super) fn to_text(&self, lists_all: bool) -> String {
        let mut lines = self.describe_servers(if lists_all { usize::MAX } else { SERVERS_LISTED });
        lines.extend(self.describe_coding());
        for (kind, trouble) in &self.troubles {
            lines.extend(self.describe_trouble(kind, trouble));
        }
        lines.push(String::new());
        lines.push(match (self.count_worst(UNREADABLE_PROBLEMS), self.count_worst(usize::MAX)) {
            _ if self.chunks == 0 => "There is no data on chunkservers.".to_owned(),
            (0, 0) if self.coded > 0 => "All is well: every chunk has all its replicas or shards.".to_owned(),
            (0, 0) => "All is well: every chunk has all its replicas.".to_owned(),
            (0, troubled) => {
                format!("All data can be read. Repair has {} to do.", count_of(troubled, "chunk"))
            }
            (unreadable, _) => {
                format!("{} of {} can't be read.", show_count(unreadable), count_of(self.chunks, "chunk"))
            }
        });
        if self.refused > 0 {
            lines.push(format!(
                "Left out, because you may not read them: {} of the files and directories.",
                show_count(self.refused)
            ));
        }
        if self.is_cut_short {
            lines.push(
                "There are more files: name a smaller directory, or let an administrator run `gfs fsck`."
                    .to_owned(),
            );
        }
        lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
    }

    fn describe_coding(&self) -> Vec<String> {
        if self.coded == 0 && self.coding_waits.is_empty() {
            return Vec::new();
        }
        let (coded, all, saved) =
            (show_count(self.coded), count_of(self.chunks, "chunk"), show_bytes(self.saved_bytes));
        let mut lines = vec![String::new(), format!("Erasure coding: {coded} of {all} coded, {saved} saved")];
        lines.extend(
            self.coding_waits
                .values()
                .map(|wait| format!("  {}: {}", wait.describe_chunks(), wait.first.coding_text)),
        );
        lines
    }

    /// The servers with replicas; those with an obstacle come first.
    fn describe_servers(&self, limit: usize) -> Vec<String> {
        let mut holders: Vec<&Holder> =
            self.servers.values().filter(|holder| !holder.replicas.is_empty()).collect();
        holders.sort_by_key(|holder| holder.server.obstacle.is_empty());
        let heading = if self.coded > 0 { "Replicas and shards:" } else { "Replicas:" };
        let mut lines = if holders.is_empty() { Vec::new() } else { vec![String::new(), heading.to_owned()] };
        lines.extend(holders.iter().take(limit).map(|Holder { server, replicas }| {
            let counts: Vec<String> =
                replicas.iter().map(|(state, count)| format!("{} {state}", show_count(*count))).collect();
            let rack =
                if server.rack.is_empty() { String::new() } else { format!(" in rack {}", server.rack) };
            let obstacle = if server.obstacle.is_empty() {
                String::new()
            } else {
                format!("; the server {}", server.obstacle)
            };
            let address = if server.address.is_empty() {
                "(removed)".to_owned()
            } else {
                format!("at {}", server.address)
            };
            format!("  s{} {address}{rack}: {}{obstacle}", server.id, counts.join(", "))
        }));
        if holders.len() > limit {
            lines.push(format!("  and {} more servers, which --all lists", holders.len() - limit));
        }
        lines
    }

    fn describe_trouble(&self, kind: &TroubleKind, trouble: &Trouble) -> Vec<String> {
        let Trouble { examples, first, .. } = trouble;
        let problem = match (kind.code, first.problem.as_str()) {
            (Some(_), "lost" | "waiting") => "can't be read: too few shards are left",
            (Some(_), "away") => "can't be read: too many chunkservers with its shards are not responding",
            (Some(_), "below_goal") => "shards are missing",
            (_, name) => PROBLEMS.get(kind.rank).map_or(name, |(_, words)| words),
        };
        let wanted = match kind.code {
            Some(code) => format!("{} shards, and needs {}", code.shards(), code.data()),
            None => format!("{} replicas", first.goal),
        };
        let mut lines = vec![
            String::new(),
            format!("{}: {problem}", trouble.describe_chunks()),
            format!(
                "  {} has {} of {wanted}: {}",
                examples[0],
                kind.whole_replicas,
                describe_replicas(first)
            ),
            format!("  {}", first.repair_text),
        ];
        if ["no_server", "busy"].contains(&kind.repair.as_str()) {
            lines.extend(self.describe_obstacles(first));
        }
        lines
    }

    /// Why each server gets no replica of a chunk. Servers with the same reason share a line.
    fn describe_obstacles(&self, chunk: &ExplainedChunk) -> Vec<String> {
        let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (id, holder) in &self.servers {
            let has_one = chunk
                .replicas
                .iter()
                .any(|replica| replica.server == *id && replica.state() == ReplicaState::Whole);
            let reason = match holder.server.obstacle.as_str() {
                "" if has_one && !chunk.code.is_empty() => "has a shard already",
                "" if has_one => "has a replica already",
                "" if chunk.problem == "misplaced" => "would add no rack, or is slow",
                "" => "can take one",
                obstacle => obstacle,
            };
            by_reason.entry(reason).or_default().push(format!("s{id}"));
        }
        by_reason
            .into_iter()
            .map(|(reason, servers)| format!("    {}: {reason}", servers.join(", ")))
            .collect()
    }
}

/// The same names as in `gfs fsck`.
fn state_name(replica: &ExplainedReplica) -> &'static str {
    match replica.state() {
        ReplicaState::Whole => "whole",
        ReplicaState::Partial => "partial",
        ReplicaState::Stale => "stale",
        ReplicaState::Corrupt => "corrupt",
        ReplicaState::Missing => "missing",
        ReplicaState::Away => "away",
        ReplicaState::Unreported | ReplicaState::Unspecified => "not known yet",
    }
}

/// As in `s1, s2, s3 (away)`, or with the indexes of shards `2+1 shards 0:s1, 1:s3, 2:s2 (away)`.
/// The pieces of the chunk's other form, which exist around a conversion, are listed apart.
pub(super) fn describe_replicas(chunk: &ExplainedChunk) -> String {
    let describe = |replica: &ExplainedReplica| {
        let shard = replica.shard.map(|index| format!("{index}:")).unwrap_or_default();
        match state_name(replica) {
            "whole" => format!("{shard}s{}", replica.server),
            state => format!("{shard}s{} ({state})", replica.server),
        }
    };
    let mut replicas: Vec<&ExplainedReplica> = chunk.replicas.iter().collect();
    replicas.sort_by_key(|replica| replica.shard);
    let (shards, replicas): (Vec<&ExplainedReplica>, Vec<&ExplainedReplica>) =
        replicas.into_iter().partition(|piece| piece.shard.is_some());
    let [shards, replicas] =
        [shards, replicas].map(|pieces| pieces.into_iter().map(describe).collect::<Vec<_>>().join(", "));
    match chunk.code.as_str() {
        _ if chunk.replicas.is_empty() => "not written yet".to_owned(),
        "" if shards.is_empty() => replicas,
        "" => format!("{replicas}; also shards {shards}"),
        code if replicas.is_empty() => format!("{code} shards {shards}"),
        code => format!("{code} shards {shards}; also replicas on {replicas}"),
    }
}

json_structs! {
    struct ReplicaJson from (replica: &ExplainedReplica) {
        server: u64 = replica.server,
        state: &'static str = state_name(replica),
        shard: Option<u32> = replica.shard,
    }

    pub(super) struct ChunkJson<'a> from (path: &'a str, chunk: &'a ExplainedChunk) {
        path: &'a str = path,
        index: u32 = chunk.index,
        handle: u64 = chunk.handle,
        goal: u32 = chunk.goal,
        replicas: Vec<ReplicaJson> = chunk.replicas.iter().map(ReplicaJson::new).collect(),
        code: Option<&'a str> = unless_empty(&chunk.code),
        coding: Option<&'a str> = unless_empty(&chunk.coding),
        coding_text: Option<&'a str> = unless_empty(&chunk.coding_text),
        problem: Option<&'a str> = unless_empty(&chunk.problem),
        repair: Option<&'a str> = unless_empty(&chunk.repair),
        repair_text: Option<&'a str> = unless_empty(&chunk.repair_text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_and_shards_are_listed_apart() {
        let mut chunk = ExplainedChunk::default();
        for (server, shard) in [(1, None), (2, Some(1)), (3, Some(0))] {
            let mut piece = ExplainedReplica::default();
            (piece.server, piece.shard) = (server, shard);
            piece.set_state(ReplicaState::Whole);
            chunk.replicas.push(piece);
        }
        assert_eq!(describe_replicas(&chunk), "s1; also shards 0:s3, 1:s2");
        chunk.code = "2+1".into();
        assert_eq!(describe_replicas(&chunk), "2+1 shards 0:s3, 1:s2; also replicas on s1");
    }

    #[test]
    fn hundred_thousand_chunks_on_300_servers_fit_on_a_screen() {
        let mut page = Explanation::default();
        for id in 1..=300 {
            let mut server = ExplainedServer::default();
            (server.id, server.address) = (id, format!("host{id}:7100"));
            server.obstacle = if id == 250 { "is not running" } else { "" }.to_owned();
            page.servers.push(server);
        }
        for index in 0..100_000 {
            let mut chunk = ExplainedChunk::default();
            (chunk.index, chunk.goal) = (index, 3);
            for server in (0..3).map(|step| u64::from(index + step) % 300 + 1) {
                let mut replica = ExplainedReplica::default();
                replica.server = server;
                replica.set_state(if server == 250 { ReplicaState::Away } else { ReplicaState::Whole });
                chunk.replicas.push(replica);
                if server == 250 {
                    (chunk.problem, chunk.repair) = ("below_goal".into(), "delayed".into());
                }
            }
            page.chunks.push(chunk);
        }
        let mut summary = Summary::default();
        summary.add_page(&page, "");
        let text = summary.to_text(false);
        assert!(text.lines().count() < 35, "{text}");
        assert!(
            text.contains("Replicas:\n  s250 at host250:7100: 999 away; the server is not running"),
            "{text}"
        );
        assert!(text.contains("999 chunks (#247, #248, #249, ..): too few replicas"), "{text}");
    }
}
