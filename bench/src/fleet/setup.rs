//! A secured cluster with real masters, filled with the files of a layout.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::future::join_all;

use gfs_chunkserver::store::{Options, Store};
use gfs_master::raft::generate_files;
use gfs_proto::Environment;
use gfs_proto::files::RealFiles;
use gfs_proto::id::{ChunkHandle, EntryId, ServerId};
use gfs_proto::pb::ClusterStatusReply;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::emulated::EmulatedFleet;
use super::layout::{CHUNK_BYTES, Layout};
use crate::machine::Processors;

const POLL_PERIOD: Duration = Duration::from_millis(100);
const STATUS_PERIOD: Duration = Duration::from_millis(400);
pub(super) const WAIT_MAX: Duration = Duration::from_secs(900);

pub(super) struct Fleet {
    pub(super) cluster: Cluster,
    pub(super) layout: Layout,
    pub(super) files: Arc<[EntryId]>,
    /// `None` if the chunkservers are real.
    pub(super) emulated: Option<Arc<EmulatedFleet>>,
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.emulated.iter().for_each(|fleet| fleet.stop.cancel());
    }
}

impl Fleet {
    /// Returns with all masters stopped, and all chunkservers running.
    pub(super) async fn prepare(masters: usize, layout: Layout, is_real: bool) -> Result<Self> {
        let chunkservers = if is_real { layout.servers } else { 0 };
        let shape = Shape {
            masters,
            chunkservers,
            chunk_bytes: CHUNK_BYTES.into(),
            closed: true,
            ..Shape::default()
        };
        let cluster = Cluster::start(shape).await?;
        let emulated = if is_real { None } else { Some(EmulatedFleet::start(&cluster, layout).await?) };
        let mut fleet = Self { cluster, layout, files: Arc::new([]), emulated };
        fleet.wait_until_all_serve(TIMEOUT).await?;
        let ids = fleet.server_ids().await?;
        let (real, masters) = (fleet.cluster.names(Role::Chunkserver), fleet.cluster.names(Role::Master));
        for name in real.iter().chain(&masters) {
            fleet.cluster.stop_cleanly(name).await?;
        }
        let first = fleet.cluster.data_of(&masters[0]);
        let directory = first.clone();
        let generate = move || generate_files(&directory, layout.directories(ids), &Environment::real());
        let generated = tokio::task::spawn_blocking(generate).await??;
        for name in &masters[1..] {
            let state = fleet.cluster.data_of(name).join("state");
            std::fs::remove_dir_all(&state)?;
            copy_state(&first.join("state"), &state)?;
        }
        let first_handle = generated.first_handle.context("no chunk was made")?.raw();
        fleet.files = generated.files.into();
        let chunks = tokio::task::spawn_blocking(move || layout.chunks_of_servers()).await?;
        for (number, chunks) in chunks.into_iter().enumerate() {
            if let Some(emulated) = &fleet.emulated {
                emulated.machines[number].replicas.fill(layout, first_handle, chunks);
            } else {
                let directory = fleet.cluster.data_of(&real[number]);
                tokio::task::spawn_blocking(move || fill_store(&directory, layout, first_handle, &chunks[0]))
                    .await??;
                fleet.cluster.restart(&real[number])?;
            }
        }
        Ok(fleet)
    }

    pub(super) async fn server_ids(&self) -> Result<Vec<ServerId>> {
        if let Some(emulated) = &self.emulated {
            return emulated.ids();
        }
        let servers = self.cluster.status().await?.servers;
        let id = |name: &String| {
            let server = servers.iter().find(|it| self.cluster.name_at(&it.address).as_ref() == Some(name));
            Ok(ServerId::from_raw(server.with_context(|| format!("{name} has not registered"))?.id))
        };
        self.cluster.names(Role::Chunkserver).iter().map(id).collect()
    }

    /// For each running chunkserver, whether it serves reads.
    pub(super) async fn serving(&self) -> Vec<bool> {
        if let Some(emulated) = &self.emulated {
            return emulated.all_running().map(|machine| machine.server.is_serving()).collect();
        }
        let names = self.cluster.names(Role::Chunkserver);
        let addresses = names.iter().filter_map(|name| self.cluster.address_of(name));
        join_all(addresses.map(async |address| fetch_page(&address, "/readyz").await.is_ok())).await
    }

    /// Returns how long that took.
    pub(super) async fn wait_until_all_serve(&self, timeout: Duration) -> Result<Duration> {
        self.wait_until_all(true, timeout).await
    }

    pub(super) async fn wait_until_all(&self, serve: bool, timeout: Duration) -> Result<Duration> {
        let began = Instant::now();
        while began.elapsed() < timeout {
            if self.serving().await.iter().all(|serves| *serves == serve) {
                return Ok(began.elapsed());
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
        bail!("after {timeout:?}, {} servers serve", self.serving().await.iter().filter(|it| **it).count())
    }

    /// Asks seldom, because the status of many servers is a load of its own.
    pub(super) async fn wait_for_status(
        &self,
        what: &str,
        holds: impl Fn(&ClusterStatusReply) -> bool,
    ) -> Result<ClusterStatusReply> {
        let began = Instant::now();
        while began.elapsed() < WAIT_MAX {
            if let Some(status) = self.cluster.status().await.ok().filter(&holds) {
                return Ok(status);
            }
            tokio::time::sleep(STATUS_PERIOD).await;
        }
        self.cluster.wait_for_status(what, TIMEOUT, holds).await
    }

    pub(super) fn processors(&self, names: &[String]) -> Processors {
        Processors::only(names.iter().filter_map(|name| self.cluster.process_id(name)))
    }
}

pub(super) async fn fetch_page(address: &str, path: &str) -> Result<String> {
    let (mut connection, mut page) = (tokio::net::TcpStream::connect(address).await?, String::new());
    connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    tokio::time::timeout(TIMEOUT, connection.read_to_string(&mut page)).await??;
    ensure!(page.split(' ').nth(1) == Some("200"), "{address}{path}: {page}");
    Ok(page)
}

/// Links the files that never change.
fn copy_state(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_state(&source, &target)?;
        } else if source.extension().is_some_and(|extension| extension == "sst") {
            std::fs::hard_link(source, target)?;
        } else {
            std::fs::copy(source, target)?;
        }
    }
    Ok(())
}

/// Stores small files in the directory of a stopped chunkserver.
fn fill_store(directory: &Path, layout: Layout, first_handle: u64, chunks: &[u32]) -> Result<()> {
    let random = Environment::real().random;
    let store = Store::open(&[directory.to_owned()], Options::default(), Arc::new(RealFiles), &*random)?;
    store.allow_packs()?;
    for batch in chunks.chunks(4096) {
        let create = |chunk: &u32| {
            let content = Bytes::from(vec![b'x'; layout.length(*chunk) as usize]);
            store.create_with_content(ChunkHandle::from_raw(first_handle + u64::from(*chunk)), content)
        };
        for (_, ticket) in batch.iter().map(create).collect::<Result<Vec<_>, _>>()? {
            ticket.wait()?;
        }
    }
    Ok(store.close()?)
}
