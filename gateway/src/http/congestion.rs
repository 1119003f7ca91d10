//! Chooses the TCP congestion control for each client, on hosts whose default is BBR.
//!
//! BBR paces packets with timers. That helps on the internet, but costs speed and processor time in a local network.

use std::net::IpAddr;

use rustix::net::sockopt::{set_tcp_congestion, tcp_congestion};
use tokio::net::{TcpListener, TcpStream};

const PACED: &str = "bbr";
const UNPACED: &str = "cubic";

pub(super) struct CongestionControl {
    is_default_replaced: bool,
}

impl CongestionControl {
    /// Lets new connections begin with CUBIC, if this process may choose it. A connection that has begun with BBR keeps
    /// its pacing after a change.
    pub(super) fn replace_bbr(listener: &TcpListener) -> Self {
        let is_paced = tcp_congestion(listener).is_ok_and(|name| name == PACED);
        Self { is_default_replaced: is_paced && set_tcp_congestion(listener, UNPACED).is_ok() }
    }

    /// Switches a connection back to BBR if its client has a public address.
    pub(super) fn restore_if_public(&self, socket: &TcpStream, client: IpAddr) {
        if self.is_default_replaced
            && !is_private(client)
            && let Err(error) = set_tcp_congestion(socket, PACED)
        {
            tracing::debug!(%error, "can't restore the default congestion control");
        }
    }
}

fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_loopback() || address.is_private() || address.is_link_local(),
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_are_told_from_public_ones() {
        let check = |text: &str| is_private(text.parse().unwrap());
        assert_eq!(["127.0.0.1", "10.1.2.3", "::1", "fd00::1", "::ffff:192.168.0.1"].map(check), [true; 5]);
        assert_eq!(["203.0.113.1", "2001:db8::1", "::ffff:203.0.113.1"].map(check), [false; 3]);
    }

    #[tokio::test]
    async fn public_client_keeps_the_default_of_the_host() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let default = tcp_congestion(&listener).unwrap();
        let control = CongestionControl::replace_bbr(&listener);
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, client) = listener.accept().await.unwrap();
        control.restore_if_public(&socket, client.ip());
        assert_eq!(tcp_congestion(&socket).unwrap(), tcp_congestion(&listener).unwrap());
        control.restore_if_public(&socket, IpAddr::from([203, 0, 113, 1]));
        assert_eq!(tcp_congestion(&socket).unwrap(), default);
    }
}
