//! Opens the ports of servers, and explains why that fails.

use std::io::ErrorKind;

use anyhow::Result;
use gfs_proto::Environment;
use gfs_proto::net::Listener;
use tokio::net::TcpListener;

use crate::args;
use crate::exit::usage_error;

/// The port of a master or chunkserver.
pub(crate) async fn listen_as_server(
    environment: &Environment,
    listen: &str,
    advertise: Option<&str>,
) -> Result<Box<dyn Listener>> {
    let listener = environment.net.listen(listen).await.map_err(|error| {
        let why = if error.kind() == ErrorKind::AddrInUse {
            ": this server runs already, or another program uses the port"
        } else if error.kind() == ErrorKind::AddrNotAvailable {
            ": this machine does not have the address; if other servers reach this machine at that address, \
             pass it as --advertise"
        } else {
            ""
        };
        anyhow::Error::from(error).context(format!("can't listen on {listen}{why}"))
    })?;
    let bound = listener.local_address()?;
    if advertise.is_none() {
        // A name, too, can stand for the wildcard.
        crate::values::address::require_advertise_if_wildcard(listen, &bound.to_string())?;
    }
    tracing::info!(address = %bound, version = args::version(), "listening");
    Ok(listener)
}

/// The port of a gateway or the web UI. `address` is `HOST:PORT`, or `:PORT` for every address of this machine.
pub(crate) async fn bind_listener(flag: &str, address: &str) -> Result<TcpListener> {
    let listener = match address.strip_prefix(':') {
        None => TcpListener::bind(address).await,
        // `[::]` accepts IPv4, too. A machine without IPv6 can only listen on `0.0.0.0`.
        Some(port) => match TcpListener::bind(format!("[::]:{port}")).await {
            Err(error) if error.kind() != ErrorKind::AddrInUse => {
                TcpListener::bind(format!("0.0.0.0:{port}")).await
            }
            bound => bound,
        },
    };
    listener.map_err(|error| {
        if error.kind() == ErrorKind::InvalidInput {
            return usage_error(format!(
                "{flag} {address}: write HOST:PORT, as in 127.0.0.1:7080, or :PORT for every address"
            ));
        }
        let why = if error.kind() == ErrorKind::AddrInUse {
            ": another program uses the port"
        } else if error.kind() == ErrorKind::AddrNotAvailable {
            ": this machine does not have the address"
        } else {
            ""
        };
        let text = format!("can't listen on {flag} {address}{why}");
        anyhow::Error::from(error).context(text)
    })
}
