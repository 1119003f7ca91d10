//! Checks whether chunkservers can be reached at the addresses that they advertise. A wrong address would
//! otherwise only show when a client fails.

use futures::future::join_all;
use gfs_proto::{Error, Result};

use super::shared::context::Context;
use crate::cluster::Reign;

/// Maximum number of servers that are asked in one step.
const ASKED_MAX: usize = 64;

/// Asks the servers that have not answered at their address yet.
pub(super) async fn probe_server_addresses(context: &Context, reign: &Reign) -> Result<()> {
    let servers = context.soft.with(|cluster, _, now| cluster.servers.servers_to_probe(ASKED_MAX, now));
    let asked = servers.into_iter().map(|server| async move {
        let target = context.soft.address_of(server);
        let answer = context.servers.probe(reign, target.clone()).await;
        (target, answer)
    });
    for (target, answer) in join_all(asked).await {
        let answer = match answer {
            Err(
                error @ (Error::Unavailable { .. } | Error::WrongServer { .. } | Error::WrongCluster { .. }),
            ) => Err(error.to_string()),
            // Any other error comes from the right server, so the address works.
            Ok(()) | Err(_) => Ok(()),
        };
        context
            .soft
            .with(|cluster, _, _| cluster.servers.record_probe(target.server, &target.address, answer));
    }
    Ok(())
}
