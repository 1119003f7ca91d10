//! Opens the ports of servers, and explains why that fails.

use std::io::{self, ErrorKind};

use anyhow::Result;
use gfs_proto::Environment;
use gfs_proto::net::{Listener, Net};
use tokio::net::TcpListener;

use crate::args;
use crate::exit::usage_error;

/// The port of a master or chunkserver.
pub(crate) async fn listen_as_server(
    environment: &Environment,
    listen: &str,
    advertise: Option<&str>,
) -> Result<Box<dyn Listener>> {
    let listener = listen_or_fall_back(environment.net.as_ref(), listen).await.map_err(|error| {
        let why = if error.kind() == ErrorKind::AddrInUse {
            ": this server is already running, or another program uses the port"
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

/// `[::]` accepts IPv4, too. On a machine without IPv6 it stands for `0.0.0.0`, so that one setting fits all machines.
async fn listen_or_fall_back(net: &dyn Net, address: &str) -> io::Result<Box<dyn Listener>> {
    let error = match net.listen(address).await {
        Ok(listener) => return Ok(listener),
        Err(error) => error,
    };
    match address.strip_prefix("[::]:") {
        Some(port) if error.kind() != ErrorKind::AddrInUse => {
            tracing::info!(%error, "can't listen on IPv6, trying IPv4 alone");
            net.listen(&format!("0.0.0.0:{port}")).await
        }
        _ => Err(error),
    }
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

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use gfs_proto::net::Connection;

    use super::*;

    /// Fails each call with an error whose text is the address.
    struct FailingNet(ErrorKind);

    impl Net for FailingNet {
        fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
            Box::pin(async move { Err(io::Error::new(self.0, address)) })
        }
        fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
            Box::pin(async move { Err(io::Error::new(self.0, address)) })
        }
    }

    #[tokio::test]
    async fn only_a_wildcard_without_ipv6_falls_back_to_ipv4() {
        for (address, kind, last_tried) in [
            ("[::]:7000", ErrorKind::Unsupported, "0.0.0.0:7000"),
            ("[::]:7000", ErrorKind::AddrInUse, "[::]:7000"),
            ("[::1]:7000", ErrorKind::Unsupported, "[::1]:7000"),
        ] {
            let error = listen_or_fall_back(&FailingNet(kind), address).await.map(drop).unwrap_err();
            assert_eq!(error.to_string(), last_tried);
        }
    }
}
