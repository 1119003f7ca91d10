//! Asks `gfs ok-to-stop` whether files would keep enough replicas without a chunkserver.
//!
//! A drain evicts a pod right after it has cordoned the node, so the budget needs the answers beforehand.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;

use super::plan::Facts;
use crate::error::Result;
use crate::gfs::Gfs;

/// How soon an answer is asked for again. It changes only with the replication of files.
const REST_MIN: Duration = Duration::from_secs(20);
/// Each question makes the leader read all chunks of a server. It spends at most one part in this many of its time on them.
const REST_FACTOR: u32 = 20;
/// No further question begins after this time in a tick: the budgets must follow the cluster closely.
const TICK_SHARE: Duration = Duration::from_secs(1);
/// An Event has room for a few paths.
const NAMED_FILES_MAX: usize = 3;
const PATH_CHARACTERS_MAX: usize = 150;

#[derive(Deserialize)]
struct Reply {
    ok: bool,
    files: Vec<File>,
}

#[derive(Deserialize)]
struct File {
    path: Option<String>,
}

/// Why the server must not stop, if it must not.
pub(super) async fn ask(gfs: &Gfs, server: u64, keep_replicas: u32) -> Result<Option<String>> {
    if keep_replicas == 0 {
        return Ok(None);
    }
    let output =
        gfs.output(&["ok-to-stop", &format!("s{server}"), "--enough", &keep_replicas.to_string()]).await?;
    Ok(describe(&output.one()?, server, keep_replicas))
}

fn describe(reply: &Reply, server: u64, keep_replicas: u32) -> Option<String> {
    let name = |file: &File| match &file.path {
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
pub(super) struct StopChecks(BTreeMap<u64, Answer>);

impl StopChecks {
    /// Why not every chunkserver could be the next to stop.
    pub(super) async fn obstacle(&mut self, gfs: &Gfs, facts: &Facts) -> Result<Option<String>> {
        let keep_replicas = facts.settings.keep_replicas;
        let servers =
            facts.status.chunkservers.iter().filter(|server| server.alive && server.ordinal.is_some());
        let mut servers: Vec<u64> = servers.map(|server| server.id).collect();
        self.0.retain(|server, answer| servers.contains(server) && answer.keep_replicas == keep_replicas);
        servers.sort_by_key(|server| self.0.get(server).map(|answer| answer.next));

        let rest_factor = REST_FACTOR.saturating_mul(u32::try_from(servers.len()).unwrap_or(u32::MAX));
        let tick_began = Instant::now();
        for server in &servers {
            let began = Instant::now();
            if began > tick_began + TICK_SHARE || self.0.get(server).is_some_and(|answer| answer.next > began)
            {
                break;
            }
            let obstacle = ask(gfs, *server, keep_replicas).await?;
            // A "no" may be due to a server that died just then, and must not hold up drains for long.
            let factor = if obstacle.is_some() { REST_FACTOR } else { rest_factor };
            let next = Instant::now() + began.elapsed().saturating_mul(factor).max(REST_MIN);
            self.0.insert(*server, Answer { obstacle, keep_replicas, next });
        }
        let unasked =
            (self.0.len() < servers.len()).then(|| "the controller is checking the files".to_owned());
        Ok(self.0.values().find_map(|answer| answer.obstacle.clone()).or(unasked))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(json: &str) -> Option<String> {
        describe(&serde_json::from_str(json).unwrap(), 4, 2)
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
