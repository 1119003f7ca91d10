//! Asks `gfs ok-to-stop` whether files would keep enough replicas without a chunkserver, or without a rack.
//!
//! A drain evicts a pod right after it has cordoned the node, so the budget needs the answers beforehand.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_output::{EndangeredFile, StopCheck};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::plan::racks::{self, RackPlan};
use super::plan::{Facts, Step};
use crate::error::Result;
use crate::gfs::Gfs;

/// How soon an answer is asked for again. It changes only with the replication of files.
const REST_MIN: Duration = Duration::from_secs(20);
/// Each question makes the leader read all chunks of a server. It spends at most one part in this many of its time on them.
const REST_FACTOR: u32 = 20;
/// No further question begins after this time in a tick: the budgets must follow the cluster closely.
const TICK_SHARE: Duration = Duration::from_secs(1);
/// If more chunkservers than this lack an answer, one question covers them all.
const UNASKED_MAX: usize = 50;
/// That question reads all chunks, so it runs beside the ticks. It is asked at most once in this time.
const BULK_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of chunkservers that an upgrade stops together. A zone can have hundreds, and all report their replicas
/// when they return.
const RACK_PODS_MAX: usize = 40;
/// The budgets don't follow the cluster during a question about a rack.
const RACK_TIMEOUT: Duration = Duration::from_secs(10);
/// An Event has room for a few paths.
const NAMED_FILES_MAX: usize = 3;
const PATH_CHARACTERS_MAX: usize = 150;

/// Why the server must not stop, if it must not.
pub(super) async fn ask(gfs: &Gfs, server: u64, keep_replicas: u32) -> Result<Option<String>> {
    if keep_replicas == 0 {
        return Ok(None);
    }
    let output =
        gfs.output(&["ok-to-stop", &format!("s{server}"), "--enough", &keep_replicas.to_string()]).await?;
    Ok(describe(&output.one()?, server, keep_replicas))
}

fn describe(reply: &StopCheck, server: u64, keep_replicas: u32) -> Option<String> {
    let name = |file: &EndangeredFile| match &file.path {
        Some(path) => format!("{:?}", path.chars().take(PATH_CHARACTERS_MAX).collect::<String>()),
        None => "a file in the trash".to_owned(),
    };
    let names: Vec<String> = reply.files.iter().take(NAMED_FILES_MAX).map(name).collect();
    let more = if reply.files.len() > NAMED_FILES_MAX { " and others" } else { "" };
    (!reply.ok).then(|| {
        format!(
            "without s{server}, too few replicas would be left of {}{more}; `gfs ok-to-stop s{server} --enough {keep_replicas}` \
             lists the files: raise their replication, or lower care.keepReplicas",
            names.join(", ")
        )
    })
}

struct Answer {
    obstacle: Option<String>,
    keep_replicas: u32,
    next: Instant,
}

/// The last answer for each chunkserver.
#[derive(Default)]
pub(super) struct StopChecks {
    answers: BTreeMap<u64, Answer>,
    /// At most one question about many servers, and when the last one began.
    bulk: JoinSet<Vec<(u64, Answer)>>,
    bulk_began: Option<Instant>,
}

/// Gives no answers unless each server may stop. The questions about single servers find the obstacle.
async fn ask_in_bulk(gfs: Gfs, servers: Vec<u64>, keep_replicas: u32) -> Vec<(u64, Answer)> {
    let began = Instant::now();
    let answer = may_stop(&gfs, &servers, keep_replicas, &["--each"]).await;
    if !matches!(answer, Ok(true)) {
        tracing::debug!(?answer, "checking the chunkservers one by one");
        return Vec::new();
    }
    let next = Instant::now() + began.elapsed().saturating_mul(REST_FACTOR).max(REST_MIN);
    servers.into_iter().map(|server| (server, Answer { obstacle: None, keep_replicas, next })).collect()
}

impl StopChecks {
    /// Why not every chunkserver could be the next to stop.
    pub(super) async fn obstacle(&mut self, gfs: &Gfs, facts: &Facts) -> Result<Option<String>> {
        let keep_replicas = facts.settings.keep_replicas;
        let servers =
            facts.status.chunkservers.iter().filter(|server| server.alive && server.ordinal.is_some());
        let mut servers: Vec<u64> = servers.map(|server| server.id).collect();
        self.answer_in_bulk(gfs, &servers, keep_replicas);
        self.answers
            .retain(|server, answer| servers.contains(server) && answer.keep_replicas == keep_replicas);
        servers.sort_by_key(|server| self.answers.get(server).map(|answer| answer.next));

        let rest_factor = REST_FACTOR.saturating_mul(u32::try_from(servers.len()).unwrap_or(u32::MAX));
        let tick_began = Instant::now();
        for server in &servers {
            let began = Instant::now();
            if began > tick_began + TICK_SHARE
                || self.answers.get(server).is_some_and(|answer| answer.next > began)
            {
                break;
            }
            let obstacle = ask(gfs, *server, keep_replicas).await?;
            // A "no" may be due to a server that died just then, and must not hold up drains for long.
            let factor = if obstacle.is_some() { REST_FACTOR } else { rest_factor };
            let next = Instant::now() + began.elapsed().saturating_mul(factor).max(REST_MIN);
            self.answers.insert(*server, Answer { obstacle, keep_replicas, next });
        }
        let unasked =
            (self.answers.len() < servers.len()).then(|| "the controller is checking the files".to_owned());
        Ok(self.answers.values().find_map(|answer| answer.obstacle.clone()).or(unasked))
    }

    /// Takes the answers of a question about many servers, or begins one. An answer about a single server stays.
    fn answer_in_bulk(&mut self, gfs: &Gfs, servers: &[u64], keep_replicas: u32) {
        if let Some(Ok(answers)) = self.bulk.try_join_next() {
            for (server, answer) in answers {
                self.answers.entry(server).or_insert(answer);
            }
        }
        let unasked: Vec<u64> =
            servers.iter().copied().filter(|server| !self.answers.contains_key(server)).collect();
        let may_ask =
            self.bulk.is_empty() && self.bulk_began.is_none_or(|began| began.elapsed() > BULK_TIMEOUT);
        if may_ask && keep_replicas > 0 && unasked.len() > UNASKED_MAX {
            self.bulk_began = Some(Instant::now());
            self.bulk.spawn(ask_in_bulk(gfs.with_time_limit(BULK_TIMEOUT), unasked, keep_replicas));
        }
    }
}

/// Decides how many chunkservers of a rack an upgrade stops together.
#[derive(Default)]
pub(super) struct RackChecks {
    /// Half as many as in the last question of this upgrade that got no "yes" in time.
    pods_max: Option<usize>,
}

impl RackChecks {
    /// The plan for a whole rack if that is safe, or else `for_one`.
    pub(super) async fn widen(&mut self, gfs: &Gfs, facts: &Facts, for_one: Vec<Step>) -> Vec<Step> {
        if facts.groups.chunkservers.outdated().next().is_none() {
            self.pods_max = None;
        }
        let Some(rack) = racks::plan(facts, &for_one, self.pods_max.unwrap_or(RACK_PODS_MAX)) else {
            return for_one;
        };
        let answer =
            may_stop(&gfs.with_time_limit(RACK_TIMEOUT), &rack.servers, rack.keep_replicas, &[]).await;
        self.choose(answer, rack, for_one)
    }

    fn choose(&mut self, answer: Result<bool>, rack: RackPlan, for_one: Vec<Step>) -> Vec<Step> {
        match answer {
            Ok(true) => rack.steps,
            answer => {
                tracing::info!(servers = ?rack.servers, ?answer, "stopping one chunkserver instead of its rack");
                self.pods_max = Some(rack.servers.len() / 2);
                for_one
            }
        }
    }
}

async fn may_stop(gfs: &Gfs, servers: &[u64], keep_replicas: u32, flags: &[&str]) -> Result<bool> {
    let names: Vec<String> = servers.iter().map(|server| format!("s{server}")).collect();
    let enough = keep_replicas.to_string();
    let mut command = vec!["ok-to-stop", "--enough", &enough];
    command.extend_from_slice(flags);
    command.extend(names.iter().map(String::as_str));
    let reply: StopCheck = gfs.output(&command).await?.one()?;
    Ok(reply.ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(json: &str) -> Option<String> {
        describe(&serde_json::from_str(json).unwrap(), 4, 2)
    }

    #[tokio::test]
    async fn one_yes_answers_for_many_servers() {
        let servers: Vec<u64> = (1..=60).collect();
        for (ok, answered) in [(true, 60), (false, 0)] {
            let directory = tempfile::tempdir().unwrap();
            let script = format!(r#"[ "$4 $#" = "--each 64" ] && echo '{{"ok": {ok}, "files": []}}'"#);
            let gfs = crate::gfs::testing::scripted(directory.path(), &script);
            let mut checks = StopChecks::default();
            checks.answer_in_bulk(&gfs, &servers, 2);
            assert_eq!((checks.bulk.len(), checks.answers.len()), (1, 0));
            while !checks.bulk.is_empty() {
                tokio::time::sleep(Duration::from_millis(5)).await;
                checks.answer_in_bulk(&gfs, &servers, 2);
            }
            assert_eq!(checks.answers.len(), answered);
        }
    }

    #[test]
    fn rack_stops_only_after_a_yes() {
        let timeout = crate::error::Error::TimedOut { what: "ok-to-stop".to_owned(), limit: RACK_TIMEOUT };
        for (answer, stopped, pods_max) in
            [(Ok(true), 4, None), (Ok(false), 1, Some(2)), (Err(timeout), 1, Some(2))]
        {
            let steps = (0..4).map(|ordinal| Step::DeletePod { ordinal }).collect();
            let rack = RackPlan { servers: vec![10, 11, 12, 13], keep_replicas: 2, steps };
            let mut checks = RackChecks::default();
            assert_eq!(checks.choose(answer, rack, vec![Step::Evict { ordinal: 0 }]).len(), stopped);
            assert_eq!(checks.pods_max, pods_max);
        }
    }

    #[test]
    fn refusal_names_a_few_files_and_the_setting() {
        assert_eq!(text_of(r#"{"ok": true, "files": []}"#), None);
        let files = r#"[{"path": "/a\nb"}, {"path": null}, {"path": "/c"}, {"path": "/d"}]"#;
        let text = text_of(&format!(r#"{{"ok": false, "files": {files}}}"#)).unwrap();
        assert!(text.contains(r#" "/a\nb", a file in the trash, "/c" and others;"#), "{text}");
        assert!(text.contains("care.keepReplicas"), "{text}");
    }
}
