//! Finds out why the cluster is unavailable: asks each master whether there is a leader.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gfs_client::LeaderReply;
use gfs_client::fs::Gfs;
use gfs_client::tokens::TokenSource;
use gfs_proto::id::ClusterId;
use gfs_proto::leader::Master;
use gfs_proto::net::{self, Net};
use gfs_proto::pb::LeaderRequest;
use gfs_proto::{Environment, Error};

use crate::config::CommandSettings;
use crate::exit;

/// Time for a master to answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without a first answer, a command tells the user that no master answers.
const QUIET: Duration = Duration::from_secs(2);

/// Waits for the connection. If no master answers for a while, tells the user.
pub(crate) async fn warn_if_masters_silent<T>(
    settings: &CommandSettings,
    connecting: impl Future<Output = T>,
) -> T {
    let (masters, timeout) = (&settings.masters, settings.timeout);
    let mut connecting = std::pin::pin!(connecting);
    let warn_after_pause = async {
        tokio::time::sleep(QUIET).await;
        if timeout > 2 * QUIET
            && ask_each_for_leader(&nets_of(settings), masters).await.iter().all(|(_, reply)| reply.is_none())
        {
            exit::print_to_stderr(&format!(
                "gfs: no master answers at {} yet, trying for {} s{}",
                masters.join(","),
                timeout.as_secs(),
                dev_cluster_hint(masters)
            ));
        }
    };
    tokio::select! {
        connected = &mut connecting => return connected,
        () = warn_after_pause => {}
    }
    connecting.await
}

/// The hint that `gfs dev` starts a cluster; empty unless all addresses are on this machine.
fn dev_cluster_hint(masters: &[String]) -> &'static str {
    let is_here = |address: &String| {
        let host = address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    if masters.iter().all(is_here) { " (`gfs dev` starts a cluster on this machine)" } else { "" }
}

/// If a command failed because too few masters answer, adds advice to its error.
pub(crate) async fn add_quorum_advice(settings: &CommandSettings, error: anyhow::Error) -> anyhow::Error {
    if exit::code_of(&error) != exit::UNAVAILABLE {
        return error;
    }
    with_step(error, find_missing_masters(&settings.token_source(), &settings.masters).await)
}

fn with_step(error: anyhow::Error, step: Option<String>) -> anyhow::Error {
    let Some(step) = step else { return error };
    exit::error_with_advice(exit::UNAVAILABLE, exit::message_of(&error), step)
}

/// The addresses of the voters, as the first master that has answered knows them.
pub(super) fn voters_in(answers: &[(String, Option<LeaderReply>)]) -> Option<Vec<String>> {
    let reply = answers.iter().find_map(|(_, reply)| reply.as_ref())?;
    Some(reply.members.iter().filter(|member| member.voter).map(|member| member.address.clone()).collect())
}

/// Says which masters to start; `None` if enough of them answer.
pub(crate) async fn find_missing_masters(tokens: &TokenSource, masters: &[String]) -> Option<String> {
    let nets = nets_with_tokens(tokens, masters);
    let Some(voters) = voters_in(&ask_each_for_leader(&nets, masters).await) else {
        let here = dev_cluster_hint(masters);
        let masters = masters.join(",");
        return Some(format!(
            "no master answers at {masters}: check the addresses, and start the masters{here}"
        ));
    };
    lost_quorum_advice(&ask_each_for_leader(&nets, &voters).await)
}

/// The ways to connect to the masters: with the user's tokens, if there are any, and without authentication,
/// unless tokens are required.
pub(super) fn nets_of(settings: &CommandSettings) -> Vec<Arc<dyn Net>> {
    nets_with_tokens(&settings.token_source(), &settings.masters)
}

fn nets_with_tokens(tokens: &TokenSource, masters: &[String]) -> Vec<Arc<dyn Net>> {
    let plain = Environment::real().net;
    let candidates = tokens.candidates(masters).unwrap_or_default();
    let with_tokens = candidates.net(plain.clone(), None).ok().filter(|_| !candidates.tokens.is_empty());
    let with_tokens = with_tokens.map(|net| net as Arc<dyn Net>);
    with_tokens.into_iter().chain((!candidates.are_required).then_some(plain)).collect()
}

/// Asks each master for the current leader. A master's reply is `None` if it can't be reached in any way in
/// `nets`.
pub(super) async fn ask_each_for_leader(
    nets: &[Arc<dyn Net>],
    masters: &[String],
) -> Vec<(String, Option<LeaderReply>)> {
    let answers = join_all(masters.iter().map(|address| async move {
        let replies = join_all(nets.iter().map(|net| ask_for_leader(net.clone(), address))).await;
        (address.clone(), replies.into_iter().flatten().next())
    }));
    answers.await
}

/// The master of a volume sends the question on to the root group.
async fn ask_for_leader(net: Arc<dyn Net>, address: &str) -> Option<LeaderReply> {
    let root_masters = match ask_once(net.clone(), address, None).await {
        Err(Error::IsVolume { root_masters, .. }) => root_masters,
        answer => return answer.ok(),
    };
    let replies = join_all(root_masters.iter().map(|address| ask_once(net.clone(), address, None))).await;
    replies.into_iter().flatten().next()
}

/// The masters of a volume answer only if the call names their `cluster`.
async fn ask_once(
    net: Arc<dyn Net>,
    address: &str,
    cluster: Option<ClusterId>,
) -> Result<LeaderReply, Error> {
    let channel = net::channel(net, address, TIMEOUT)?;
    let mut master = match cluster {
        Some(cluster) => Master::of_cluster(channel, cluster),
        None => Master::new(channel),
    };
    let reply = tokio::time::timeout(TIMEOUT, master.leader(LeaderRequest {})).await;
    Ok(reply.map_err(|_| Error::unavailable("no answer"))??.into_inner())
}

/// Like [`ask_each_for_leader`], but only masters of this cluster count.
async fn ask_each_of_cluster(
    nets: &[Arc<dyn Net>],
    masters: &[String],
    cluster: ClusterId,
) -> Vec<(String, Option<LeaderReply>)> {
    let ask = async |address: &String| {
        let replies = join_all(nets.iter().map(|net| ask_once(net.clone(), address, Some(cluster)))).await;
        let is_ours = |reply: &LeaderReply| ClusterId::from_hex(&reply.cluster) == Some(cluster);
        (address.clone(), replies.into_iter().flatten().find(is_ours))
    };
    join_all(masters.iter().map(ask)).await
}

/// The first of these addresses at which a master of this cluster runs.
pub(crate) async fn find_running_master(
    net: Arc<dyn Net>,
    masters: &[String],
    cluster: ClusterId,
) -> Option<String> {
    let answers = ask_each_of_cluster(&[net], masters, cluster).await;
    answers.into_iter().find(|(_, reply)| reply.is_some()).map(|(address, _)| address)
}

/// If a command failed because too few masters of a volume answer, adds advice to its error.
pub(crate) async fn add_volume_advice(
    settings: &CommandSettings,
    fs: &Gfs,
    error: anyhow::Error,
) -> anyhow::Error {
    let silent = error.chain().find_map(|cause| match cause.downcast_ref() {
        Some(Error::VolumeUnavailable { volume, .. }) => Some(volume),
        _ => None,
    });
    let volume = fs.known_volumes().into_iter().find(|volume| Some(&volume.path) == silent);
    let Some(volume) = volume else { return error };
    let nets = nets_of(settings);
    let known = ask_each_of_cluster(&nets, &volume.masters, volume.cluster).await;
    let step = match voters_in(&known) {
        None => Some(format!(
            "no master answers at {}: start them; if they are lost, `gfs restore` the volume's backup",
            volume.masters.join(",")
        )),
        Some(voters) => lost_quorum_advice(&ask_each_of_cluster(&nets, &voters, volume.cluster).await),
    };
    with_step(error, step.map(|step| format!("volume {}: {step}", volume.path)))
}

/// Advice if too few masters answer to elect a leader; `None` if enough answer.
pub(super) fn lost_quorum_advice(voters: &[(String, Option<LeaderReply>)]) -> Option<String> {
    let silent: Vec<&str> =
        voters.iter().filter(|(_, reply)| reply.is_none()).map(|(address, _)| address.as_str()).collect();
    let all = voters.len();
    let needed = voters.len() / 2 + 1;
    let answering = all - silent.len();
    (answering < needed).then(|| {
        let silent = silent.join(", ");
        format!("only {answering} of {all} masters answer, and {needed} are needed: start those at {silent}. If they are lost for \
             good, see `gfs master recover --help`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gfs_dev_is_only_suggested_for_local_addresses() {
        let hint =
            |masters: &[&str]| dev_cluster_hint(&masters.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert!(hint(&["127.0.0.1:7000", "[::1]:7001", "localhost:7002"]).contains("gfs dev"));
        assert_eq!(hint(&["127.0.0.1:7000", "10.0.0.1:7000"]), "");
    }

    #[test]
    fn error_names_silent_masters_if_too_few_answer() {
        let voter = |address: &str, answers: bool| (address.to_owned(), answers.then(LeaderReply::default));
        assert_eq!(lost_quorum_advice(&[voter("a:1", true), voter("b:2", true), voter("c:3", false)]), None);
        let step =
            lost_quorum_advice(&[voter("a:1", true), voter("b:2", false), voter("c:3", false)]).unwrap();
        assert!(
            step.contains("1 of 3 masters")
                && step.contains("b:2, c:3")
                && step.contains("gfs master recover"),
            "{step}"
        );
    }
}
