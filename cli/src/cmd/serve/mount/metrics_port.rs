//! `gfs mount --metrics`

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use gfs_gateway::Pages;
use gfs_mount::Mount;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::options::MountRequest;
use crate::listeners::bind_listener;

const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct MetricsPort {
    address: String,
    /// `None` while the mount that this one replaces has the port.
    listener: Option<TcpListener>,
}

impl MetricsPort {
    /// Call this before mounting, so that a wrong address mounts nothing.
    pub(super) async fn bind(wanted: &MountRequest) -> Result<Option<Self>> {
        let Some(address) = wanted.metrics.clone() else { return Ok(None) };
        let is_taken = |error: &anyhow::Error| {
            error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        };
        match bind_listener("--metrics", &address).await {
            Err(error) if is_taken(&error) && wanted.options.replaces() => {
                Ok(Some(Self { address, listener: None }))
            }
            bound => Ok(Some(Self { address, listener: Some(bound?) })),
        }
    }

    /// Serves the port as soon as the cluster is reached, until the result is dropped.
    pub(super) fn serve(mut self, mount: &Mount) -> AbortOnDropHandle<()> {
        let watching = mount.watch();
        AbortOnDropHandle::new(tokio::spawn(async move {
            let (fs, statistics) = watching.await;
            let (listener, identity) = loop {
                if self.listener.is_none() {
                    self.listener = bind_listener("--metrics", &self.address).await.ok();
                }
                if self.listener.is_some()
                    && let Ok(identity) = fs.identity().await
                    && let Some(listener) = self.listener.take()
                {
                    break (listener, identity);
                }
                tokio::time::sleep(PAUSE).await;
            };
            let pages = Pages::without_https(move || statistics().to_prometheus_text(), fs, identity);
            Arc::new(pages).serve(listener, CancellationToken::new()).await;
        }))
    }
}
