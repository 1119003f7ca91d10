//! A client that calls the masters directly, because the checker needs the log index of each reply. It
//! sends the requests of the SDK, and repeats those of unknown outcome under their ids until a master answers.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use gfs_proto::id::EntryId;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::volume::Volume;
use gfs_proto::{Environment, Error, pb};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{LAST_TIMEOUT, Scene, TIMEOUT};
use crate::check::namespace_model::{Call, Entry, Reply};
use crate::history::outcome::Outcome;

/// Page size of a listing: larger than any directory of the workloads.
const LIST_LIMIT: u32 = 1000;
/// How often a request of unknown outcome is repeated. All attempts together must take less time than the
/// runner waits for clients to end.
const REPEATS_MAX: usize = 4;

/// Which requests a client sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Requests {
    /// Those of `Gfs`, mounts and gateways: the service `Files`.
    Current,
    /// Those of `Client` and of older releases: the service `Master`.
    Older,
}

/// One client, and its session.
pub(super) struct RawClient {
    /// One channel for each master. Each channel tries its master first, and then follows hints to the
    /// leader.
    channels: Vec<MasterChannel>,
    /// Nonce of the session; incremented for the next one.
    nonce: u128,
    client: u64,
    sequence: u64,
    /// The directory that contains all paths of the history.
    root: String,
    requests: Requests,
}

impl RawClient {
    pub(super) async fn open(scene: &Scene, dice: &mut StdRng, root: &'static str) -> Result<Self> {
        Self::open_with(&scene.environment, scene, dice, root, Requests::Current).await
    }

    /// Opens a client over a given network.
    pub(super) async fn open_with(
        environment: &Environment,
        scene: &Scene,
        dice: &mut StdRng,
        root: &'static str,
        requests: Requests,
    ) -> Result<Self> {
        let channels = (0..scene.own_masters().len())
            .map(|first| {
                let mut order = scene.own_masters().to_vec();
                order.rotate_left(first);
                match scene.volume.clone() {
                    Some(volume) => MasterChannel::new(environment, &scene.masters)?
                        .to_volume(&Volume { masters: order, ..volume }),
                    None => MasterChannel::new(environment, &order),
                }
            })
            .collect::<Result<Vec<_>, Error>>()?;
        let nonce = u128::from_be_bytes(dice.random());
        let root = scene.path(root);
        let mut raw_client = Self { channels, nonce, client: 0, sequence: 0, root, requests };
        raw_client.open_session(LAST_TIMEOUT).await?;
        Ok(raw_client)
    }

    async fn open_session(&mut self, timeout: Duration) -> Result<()> {
        let nonce = bytes::Bytes::copy_from_slice(&self.nonce.to_be_bytes());
        let channel = self.channels.first().context("the cluster has no master")?;
        let opened = channel
            .call(timeout, |mut master: Master| {
                let request = pb::OpenSessionRequest { nonce: nonce.clone() };
                async move { Ok(master.open_session(request).await?.into_inner()) }
            })
            .await?;
        self.client = opened.client;
        Ok(())
    }

    /// The id of a new request.
    pub(super) fn next_request(&mut self) -> pb::RequestId {
        self.sequence += 1;
        pb::RequestId { client: self.client, sequence: self.sequence, first_unacked: self.sequence }
    }

    /// Sends a request to the master with the index `first`, and then to others if necessary.
    pub(super) async fn ask(
        &self,
        first: usize,
        call: &Call,
        request: pb::RequestId,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        let channel = &self.channels[first % self.channels.len()];
        let (root, requests) = (self.root.as_str(), self.requests);
        let send = |master: Master| match requests {
            Requests::Current => ask(master, call.clone(), request, root).boxed(),
            Requests::Older => ask_master_service(master, call.clone(), request, root).boxed(),
        };
        channel.call(timeout, send).await
    }

    /// Gives a file with one chunk an empty second one, like a writer that is killed before it sends its data.
    pub(super) async fn add_second_chunk(&mut self, file: EntryId) -> Result<(), Error> {
        let request = Some(self.next_request());
        let request = pb::AddChunkRequest { request, file: file.raw(), expected_count: 1, last_index: 1 };
        let add = |mut master: Master| async move { Ok(master.add_chunk(request).await.map(drop)?) };
        self.channels[0].call(TIMEOUT, add).await
    }

    /// Performs one operation. Repeats the request under its id until the outcome is known; the masters apply
    /// it only once. If the session has expired, the outcome stays unknown and a new session is opened.
    pub(super) async fn decide(
        &mut self,
        first: usize,
        call: &Call,
        request: pb::RequestId,
    ) -> Outcome<Reply> {
        let mut answer = self.ask(first, call, request, TIMEOUT).await;
        let mut repeats = 0;
        while matches!(answer, Err(Error::DeadlineExceeded { .. })) && repeats < REPEATS_MAX {
            repeats += 1;
            answer = self.ask(first + repeats, call, request, TIMEOUT).await;
        }
        if matches!(answer, Err(Error::SessionExpired { .. })) {
            self.nonce = self.nonce.wrapping_add(1);
            // If no session can be opened, the next request will get the same error and try again.
            self.open_session(TIMEOUT).await.ok();
        }
        // Lookups need `of_mutation` as well: without a master's decision, their outcome is unknown.
        Outcome::of_mutation(answer)
    }
}

/// Creates the directory of a workload.
pub(super) async fn make_root(scene: &Scene, root: &str) -> Result<()> {
    scene.connect(LAST_TIMEOUT).await?.create_dir(scene.path(root)).parents().await?;
    Ok(())
}

/// Asks one master, and no other if it doesn't answer.
pub(super) async fn ask(
    master: Master,
    call: Call,
    request: pb::RequestId,
    root: &str,
) -> Result<Reply, Error> {
    let at = |path: &str| Some(pb::Address { path: below(root, path), ..Default::default() });
    let one =
        |reply: pb::FileReply| Reply { rev: reply.rev, entries: reply.file.into_iter().map(file).collect() };
    let none = |rev| Reply { rev, entries: vec![] };
    let make = |path: &str, kind: pb::FileKind| pb::MakeRequest {
        request: Some(request),
        at: at(path),
        kind: kind.into(),
        ..Default::default()
    };
    let freshness = freshness(&call);
    let mut files = master.clone().files();
    Ok(match &call {
        Call::Mkdir { path } => one(files.make(make(path, pb::FileKind::Directory)).await?.into_inner()),
        Call::Create { path } => one(files.make(make(path, pb::FileKind::File)).await?.into_inner()),
        Call::Delete { path, recursive } => {
            let (request, recursive) = (Some(request), *recursive);
            let request = pb::RemoveRequest { request, at: at(path), recursive, ..Default::default() };
            none(files.remove(request).await?.into_inner().rev)
        }
        Call::Rename { source, target, replace } => {
            let (request, source, target) = (Some(request), at(source), at(target));
            let request =
                pb::MoveRequest { request, source, target, replace: *replace, ..Default::default() };
            none(files.r#move(request).await?.into_inner().rev)
        }
        Call::Stat { path, .. } => {
            let request = pb::LookRequest { at: at(path), freshness, ..Default::default() };
            one(files.look(request).await?.into_inner())
        }
        Call::List { path, .. } => {
            let request =
                pb::BrowseRequest { at: at(path), limit: LIST_LIMIT, freshness, ..Default::default() };
            let reply = files.browse(request).await?.into_inner();
            Reply { rev: reply.rev, entries: reply.files.into_iter().map(file).collect() }
        }
        // Only the service `Master` has these.
        Call::Snapshot { .. } | Call::Undelete { .. } => {
            ask_master_service(master, call.clone(), request, root).await?
        }
    })
}

fn below(root: &str, path: &str) -> String {
    if path == "/" { root.to_owned() } else { format!("{root}{path}") }
}

fn freshness(call: &Call) -> Option<pb::Freshness> {
    call.stale().map(|stale| pb::Freshness { max_staleness_ms: stale.bound_ms, min_rev: stale.floor })
}

fn file(file: pb::Attributes) -> Entry {
    Entry { id: file.id, directory: file.kind() == pb::FileKind::Directory, name: file.name }
}

async fn ask_master_service(
    mut master: Master,
    call: Call,
    request: pb::RequestId,
    root: &str,
) -> Result<Reply, Error> {
    let request = Some(request);
    let below = |path: String| below(root, &path);
    let one = |reply: pb::EntryReply| Reply {
        rev: reply.rev,
        entries: reply.entry.into_iter().map(entry).collect(),
    };
    let none = |reply: pb::RevReply| Reply { rev: reply.rev, entries: vec![] };
    let freshness = freshness(&call);
    Ok(match call {
        Call::Mkdir { path } => {
            let request = pb::MkdirRequest { request, path: below(path), parents: false };
            one(master.mkdir(request).await?.into_inner())
        }
        Call::Create { path } => {
            let request = pb::CreateRequest { request, path: below(path), replication: 0 };
            one(master.create(request).await?.into_inner())
        }
        Call::Delete { path, recursive } => {
            let request = pb::DeleteRequest { request, path: below(path), recursive };
            none(master.delete(request).await?.into_inner())
        }
        Call::Rename { source, target, replace } => {
            let source = below(source);
            let target = below(target);
            none(master.rename(pb::RenameRequest { request, source, target, replace }).await?.into_inner())
        }
        Call::Snapshot { source, target } => {
            let source = below(source);
            let target = below(target);
            one(master.snapshot(pb::SnapshotRequest { request, source, target }).await?.into_inner())
        }
        Call::Undelete { id, target, .. } => {
            let request = pb::UndeleteRequest { request, id, target: below(target), ..Default::default() };
            one(master.undelete(request).await?.into_inner())
        }
        Call::Stat { path, .. } => {
            let request = pb::StatRequest { path: below(path), freshness, id: 0 };
            one(master.stat(request).await?.into_inner())
        }
        Call::List { path, .. } => {
            let request =
                pb::ListRequest { path: below(path), after: String::new(), limit: LIST_LIMIT, freshness };
            let reply = master.list(request).await?.into_inner();
            Reply { rev: reply.rev, entries: reply.entries.into_iter().map(entry).collect() }
        }
    })
}

fn entry(entry: pb::Entry) -> Entry {
    Entry { id: entry.id, directory: entry.kind() == pb::EntryKind::Directory, name: entry.name }
}
