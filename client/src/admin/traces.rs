//! Collects the spans of all servers about slow and failed calls, or about some traces.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use gfs_transport::leader::Master;
use gfs_transport::trace::TrailNote;
use gfs_types::volume::Volume;
use gfs_types::{Error, Result, pb};

use crate::state::master_group::{MasterGroup, unimplemented_to_not_upgraded};

/// Without a leader for this long, the spans of the other masters are all there is.
const LEADER_TIMEOUT: Duration = Duration::from_secs(8);

/// The spans of the servers, with those that clients have told the masters.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TrailNotes {
    /// In the order of their beginnings. Masters have their names here, as in `m-4379`, if they have answered.
    pub notes: Vec<TrailNote>,
    /// The servers that did not answer.
    pub silent: Vec<String>,
    /// The servers whose release keeps no spans.
    pub older: Vec<String>,
    /// The number of spans that did not fit into the answers: the least slow ones.
    pub left_out: u64,
}

impl MasterGroup {
    /// Asks each master, because an earlier leader has what clients told it, and the leader also for the chunkservers.
    #[gfs_transport::boxed]
    pub(super) async fn collect_notes(
        &self,
        request: pb::CallsRequest,
        volumes: Vec<Volume>,
    ) -> Result<TrailNotes> {
        let ask = |master: Master, relay| {
            let request = pb::CallsRequest { relay, ..request.clone() };
            async move { master.trails().calls(request).map(unimplemented_to_not_upgraded).await }
        };
        let own_notes = |master| ask(master, false).map(|reply| Ok(reply?.into_inner()));
        let mut of_volumes = Vec::new();
        for volume in &volumes {
            let masters = self.channel.to_volume(volume)?;
            of_volumes.push(async move { masters.ask_each(own_notes).await });
        }
        let (leader, mut answers, of_volumes) = tokio::join!(
            self.ask_leader(self.timeout().min(LEADER_TIMEOUT), |master| ask(master, true)),
            self.channel.ask_each(own_notes),
            join_all(of_volumes),
        );
        let mut found = TrailNotes::default();
        match leader {
            Ok(leader) => {
                let is_leader =
                    |answer: &Result<pb::CallsReply>| answer.as_ref().is_ok_and(|it| it.name == leader.name);
                let known =
                    answers.iter().find(|(_, answer)| is_leader(answer)).map(|(address, _)| address.clone());
                let address = known.or_else(|| self.channel.leader()).unwrap_or_default();
                answers.retain(|(other, _)| *other != address);
                answers.push((address, Ok(leader)));
            }
            Err(Error::DeadlineExceeded { .. }) if answers.iter().any(|(_, answer)| answer.is_ok()) => {
                found.silent.push("the chunkservers, which only a leader can ask".to_owned());
            }
            Err(error) => return Err(error),
        }
        for (volume, its) in volumes.iter().zip(of_volumes) {
            answers.extend(its.into_iter().map(|(address, answer)| match answer {
                Ok(_) => (address, answer),
                Err(_) => (format!("{address} of the volume {}", volume.path), answer),
            }));
        }
        let mut names = BTreeMap::new();
        for (address, answer) in answers {
            match answer {
                Ok(reply) => {
                    found.notes.extend(reply.notes);
                    found.silent.extend(reply.silent);
                    found.older.extend(reply.older);
                    found.left_out = found.left_out.saturating_add(reply.left_out);
                    names.insert(address, reply.name);
                }
                Err(Error::NotUpgraded { .. }) => found.older.push(address),
                Err(_) => found.silent.push(address),
            }
        }
        found.notes.iter_mut().for_each(|note| name_masters(note, &names));
        found.notes.sort_by_key(|note| note.began_us);
        Ok(found)
    }
}

/// Replaces the addresses of masters by their names.
fn name_masters(note: &mut TrailNote, names: &BTreeMap<String, String>) {
    for text in note.spent.iter_mut().flat_map(|spent| [&mut spent.at, &mut spent.peer]) {
        if let Some(name) = names.get(text) {
            text.clone_from(name);
        }
    }
    if let Some((call, address)) = note.slowest_call.split_once(" to ")
        && let Some(name) = names.get(address)
    {
        note.slowest_call = format!("{call} to {name}");
    }
}
