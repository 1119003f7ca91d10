//! Takes a disk back into service that could not be opened at the start, or has hung for minutes. When it works again,
//! the server stops and starts within its process: only a start compares a disk's replicas with those on the other
//! disks, and its stamps with the masters' stamps.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::net::{Connection, Listener};
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::size::{CHUNK_BYTES_MAX, ChunkBytes};
use gfs_proto::{Environment, Error, Result};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::store::files::RealFiles;
use crate::store::{self, Options, Store};
use crate::{ChunkserverConfig, run_with_store};

/// How often such a disk is tried. The pause doubles with each new start, so that a disk that only seems to work can't
/// keep its server restarting.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How often the store is opened for a new start, once a second, before the server gives up.
const ATTEMPTS: u32 = 60;

pub(crate) async fn run_until_stopped(
    config: ChunkserverConfig,
    environment: Environment,
    listener: Box<dyn Listener>,
    stop: CancellationToken,
) -> Result<()> {
    // Let the store accept every valid chunk size, because the primary enforces the cluster's chunk size.
    let chunk_bytes_max = ChunkBytes::parse(CHUNK_BYTES_MAX.into()).map_err(Error::internal)?;
    let workers = environment.workers.clone();
    let options =
        Options { chunk_bytes_max, workers, add_directories: config.add_disks, ..Options::default() };
    let mut store = open(&config, &options, &environment).await??;
    if config.data.len() == 1 {
        return run_with_store(store, config, environment, listener, stop).await;
    }
    let address = listener.local_address().map_err(Error::unavailable)?;
    let listener = SharedListener { listener: Arc::new(Mutex::new(listener)), address };
    let mut backoff = ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let end = stop.child_token();
        let (config_now, listener) = (config.clone(), Box::new(listener.clone()));
        let mut serving =
            run_with_store(store.clone(), config_now, environment.clone(), listener, end.clone());
        tokio::select! {
            ended = &mut serving => return ended,
            () = wait_for_a_disk(&store, &options, &environment, backoff.next_pause()) => end.cancel(),
        }
        tracing::info!("a disk that was out of use works again: starting again with it");
        if let Err(error) = serving.await {
            tracing::warn!(%error, "could not close all disks");
        }

        let mut attempts = 1..ATTEMPTS;
        store = loop {
            match open(&config, &options, &environment).await? {
                Ok(store) => break store,
                Err(error) if attempts.next().is_none() => return Err(error.into()),
                Err(error) => tracing::warn!(%error, "opening the disks failed: trying again"),
            }
            if stop.run_until_cancelled(tokio::time::sleep(Duration::from_secs(1))).await.is_none() {
                return Ok(());
            }
        };
    }
}

async fn open(
    config: &ChunkserverConfig,
    options: &Options,
    environment: &Environment,
) -> Result<store::Result<Store>> {
    let (directories, options, random) = (config.data.clone(), options.clone(), environment.random.clone());
    environment.workers.run(move || Store::open(&directories, options, Arc::new(RealFiles), &*random)).await
}

/// Ends when a disk that the store lacks can be opened.
async fn wait_for_a_disk(store: &Store, options: &Options, environment: &Environment, pause: Duration) {
    let can_open_more = async || {
        let (store, options, random) = (store.clone(), options.clone(), environment.random.clone());
        let tried = move || store.can_open_more(&options, Arc::new(RealFiles), &*random);
        environment.workers.run(tried).await.unwrap_or_default()
    };
    tokio::time::sleep(pause).await;
    while !(store.lacks_disks() && can_open_more().await) {
        tokio::time::sleep(pause).await;
    }
}

/// Keeps the port across a new start. Connections wait in its backlog meanwhile.
#[derive(Clone)]
struct SharedListener {
    listener: Arc<Mutex<Box<dyn Listener>>>,
    address: SocketAddr,
}

impl Listener for SharedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async { self.listener.lock().await.accept().await })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}
