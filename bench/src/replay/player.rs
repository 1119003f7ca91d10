//! Carries out steps on the replay's cluster. Calls about names go to the masters as they were logged, with new ids and
//! without conditions. Data goes through the SDK, which finds the chunks of this cluster.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{self, File, Gfs};
use gfs_proto::call_log::length_of_stripped;
use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, EntryId};
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::link::{Links, Peer};
use gfs_proto::size::PAYLOAD_BYTES_MAX;
use gfs_proto::{Environment, Error, pb};
use rand::Rng;

use super::existing::Existing;
use super::script::{
    Action, FileAction, Step, at_path, attributes_of, found_in_listing, found_in_search, found_itself,
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// An id that no entry has.
const UNKNOWN_ID: u64 = 1 << 62;
/// How many of the existing entries are made at a time, and the size of the writes that fill them.
const MADE_AT_A_TIME: usize = 16;
const WRITE_BYTES: u64 = 4 << 20;

type Found = Vec<(String, pb::Attributes)>;

/// A step, and how it went in the replay.
pub(super) struct Played {
    pub(super) step: Step,
    pub(super) took: Duration,
    /// What went otherwise than in the log.
    pub(super) difference: Option<String>,
}

pub(super) struct Player {
    fs: Gfs,
    masters: MasterChannel,
    links: Links,
    random_data: Bytes,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The ids of this cluster by those of the logs.
    ids: HashMap<u64, u64>,
    /// Files by their ids in this cluster. They remember their chunks, as those of the logged clients did.
    files: HashMap<u64, File>,
    held: HashMap<u64, Vec<File>>,
    /// The last request id of each session that no call is using.
    idle_sessions: Vec<pb::RequestId>,
}

/// Sends a request to the leader. With `change`, the request gets an id.
macro_rules! call {
    (change $player:ident, $service:expr, $method:ident, $request:expr) => {{
        let mut request = $request;
        let id = $player.take_request_id().await?;
        request.request = Some(id);
        let reply = call!($player, $service, $method, request);
        $player.state().idle_sessions.push(id);
        reply
    }};
    ($player:ident, $service:expr, $method:ident, $request:expr) => {{
        let request = $request;
        let send = |master: Master| {
            let request = Clone::clone(&request);
            async move { Ok($service(master).$method(request).await?.into_inner()) }
        };
        Box::pin($player.masters.call(TIMEOUT, send)).await
    }};
}

impl Player {
    pub(super) fn new(fs: Gfs, masters: &[String]) -> Result<Self> {
        let environment = Environment::real();
        let mut random_data = vec![0; PAYLOAD_BYTES_MAX as usize];
        rand::rng().fill_bytes(&mut random_data);
        let ids = [0, EntryId::ROOT.raw()].map(|id| (id, id)).into();
        Ok(Self {
            fs,
            masters: MasterChannel::new(&environment, masters)?,
            links: Links::new(&environment),
            random_data: random_data.into(),
            state: Mutex::new(State { ids, ..State::default() }),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn data(&self, length: u64) -> Bytes {
        self.random_data.slice(..usize::try_from(length).unwrap_or(usize::MAX).min(self.random_data.len()))
    }

    pub(super) async fn make_existing(&self, existing: &[Existing]) -> Result<()> {
        let (directories, others): (Vec<_>, Vec<_>) =
            existing.iter().partition(|entry| entry.kind == pb::FileKind::Directory);
        let make = async |entry: &Existing| {
            self.make_one(entry).await.with_context(|| format!("can't make {:?}", entry.path))
        };
        for directory in directories {
            make(directory).await?;
        }
        futures::stream::iter(others).map(make).buffer_unordered(MADE_AT_A_TIME).try_collect().await
    }

    async fn make_one(&self, entry: &Existing) -> Result<()> {
        let changes = Some(pb::Changes {
            mode: entry.mode.filter(|_| entry.kind != pb::FileKind::Symlink),
            ..Default::default()
        });
        let (at, target) = (at_path(&entry.path), entry.target.clone());
        let make = pb::MakeRequest {
            at,
            kind: entry.kind.into(),
            parents: true,
            changes,
            target,
            ..Default::default()
        };
        let id = call!(change self, Master::files, make, make)?.file.context("the reply has no entry")?.id;
        self.state().ids.entry(entry.id).or_insert(id);
        if entry.kind != pb::FileKind::File {
            return Ok(());
        }
        let (file, filled) = (self.file(id), entry.read_end.min(entry.length));
        for offset in (0..filled.div_ceil(WRITE_BYTES)).map(|number| number * WRITE_BYTES) {
            file.write_at(offset, self.data(WRITE_BYTES.min(filled - offset))).await?;
        }
        if entry.length > 0 {
            file.truncate(entry.length).await?;
        }
        for link in &entry.links {
            let link = pb::LinkRequest { request: None, at: at_path(&entry.path), target: at_path(link) };
            call!(change self, Master::files, link, link)?;
        }
        Ok(())
    }

    pub(super) async fn play(&self, step: Step) -> Played {
        let started = Instant::now();
        let outcome = self.carry_out(step.action.clone()).await;
        let took = started.elapsed();
        let difference = match outcome {
            Ok(_) if !step.error.is_empty() => {
                Some(format!("it succeeded, but had failed with {}", step.error))
            }
            Ok(found) => self.learn_ids(&step.found, found),
            Err(error) => {
                let cause =
                    error.downcast_ref::<Error>().or_else(|| error.downcast_ref::<fs::Error>()?.cause());
                let is_same = !step.error.is_empty()
                    && cause.is_some_and(|cause| format!("{cause:?}").starts_with(&step.error));
                (!is_same).then(|| format!("{error:#}"))
            }
        };
        Played { step, took, difference }
    }

    /// Pairs the entries of both replies. Returns a difference between them.
    fn learn_ids(&self, logged: &Found, found: Found) -> Option<String> {
        let found: HashMap<String, pb::Attributes> = found.into_iter().collect();
        let mut state = self.state();
        let mut difference = None;
        for (path, logged) in logged {
            match found.get(path).filter(|found| found.kind == logged.kind) {
                Some(found) => drop(state.ids.insert(logged.id, found.id)),
                None if path.is_empty() && found.is_empty() => {}
                None => difference = Some(format!("{:?} is missing, or of another kind", logged.name)),
            }
        }
        difference
    }

    fn id(&self, logged: u64) -> u64 {
        self.state().ids.get(&logged).copied().unwrap_or(UNKNOWN_ID)
    }

    fn at(&self, at: Option<pb::Address>) -> Option<pb::Address> {
        at.map(|at| pb::Address { base: self.id(at.base), ..at })
    }

    fn file(&self, id: u64) -> File {
        self.state().files.entry(id).or_insert_with(|| self.fs.file_by_id(EntryId::from_raw(id))).clone()
    }

    /// A random value in place of one of which the log has only the length.
    fn value(&self, stripped: &[u8]) -> Bytes {
        self.data(length_of_stripped(stripped) as u64)
    }

    fn changes(&self, mut changes: Option<pb::Changes>) -> Option<pb::Changes> {
        changes
            .iter_mut()
            .flat_map(|changes| &mut changes.extended)
            .for_each(|extended| extended.value = self.value(&extended.value));
        changes
    }

    /// Each session has one change under way at a time.
    async fn take_request_id(&self) -> Result<pb::RequestId> {
        let idle = self.state().idle_sessions.pop();
        if let Some(pb::RequestId { client, sequence, .. }) = idle {
            return Ok(pb::RequestId { client, sequence: sequence + 1, first_unacked: sequence + 1 });
        }
        let nonce = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
        let client = call!(self, Master::from, open_session, pb::OpenSessionRequest { nonce })?.client;
        Ok(pb::RequestId { client, sequence: 1, first_unacked: 1 })
    }

    async fn carry_out(&self, action: Action) -> Result<Found> {
        let first = self.try_once(action.clone()).await;
        if !first
            .as_ref()
            .is_err_and(|error| matches!(error.downcast_ref(), Some(Error::SessionExpired { .. })))
        {
            return first;
        }
        // The logs have a long pause.
        self.state().idle_sessions.clear();
        self.try_once(action).await
    }

    async fn try_once(&self, action: Action) -> Result<Found> {
        let entry = match action {
            Action::Look(it) => call!(self, Master::files, look, pb::LookRequest { at: self.at(it.at), freshness: None, ..it })?.file,
            Action::Browse(it) => {
                let browse = pb::BrowseRequest { at: self.at(it.at), freshness: None, ..it };
                return Ok(found_in_listing(call!(self, Master::files, browse, browse)?));
            }
            Action::Find(it) => {
                // The times of this cluster are others.
                let find = pb::FindRequest { at: self.at(it.at), freshness: None, modified_min_ns: None, modified_max_ns: None, ..it };
                return Ok(found_in_search(call!(self, Master::files, find, find)?));
            }
            Action::Usage(it) => call!(self, Master::files, usage, pb::UsageRequest { at: self.at(it.at), freshness: None, knows_volumes: false }).map(|_| None)?,
            Action::ListExtended(it) => {
                let list = pb::ListExtendedRequest { at: self.at(it.at), freshness: None, ..it };
                call!(self, Master::files, list_extended, list).map(|_| None)?
            }
            Action::Make(it) => call!(change self, Master::files, make, pb::MakeRequest { at: self.at(it.at), changes: self.changes(it.changes), claim_ids: None, ..it })?.file,
            Action::Publish(it) => self.publish(it).await?,
            Action::Link(it) => call!(change self, Master::files, link, pb::LinkRequest { at: self.at(it.at), target: self.at(it.target), ..it })?.file,
            Action::Remove(it) => call!(change self, Master::files, remove, pb::RemoveRequest { at: self.at(it.at), condition: None, ..it }).map(|_| None)?,
            Action::Move(it) => {
                let (source, target, changes) = (self.at(it.source), self.at(it.target), self.changes(it.changes));
                call!(change self, Master::files, r#move, pb::MoveRequest { source, target, changes, condition: None, ..it })?.file
            }
            Action::Change(it) => {
                let change = pb::ChangeRequest { at: self.at(it.at), changes: self.changes(it.changes), condition: None, request: None };
                call!(change self, Master::files, change, change)?.file
            }
            Action::SetExtended(it) => {
                let (at, value) = (self.at(it.at), it.value.map(|value| self.value(&value)));
                call!(change self, Master::files, set_extended, pb::SetExtendedRequest { at, value, must_exist: false, ..it })?.file
            }
            Action::Snapshot(it) => call!(change self, Master::from, snapshot, it)?.entry.map(attributes_of),
            Action::Undelete(it) => call!(change self, Master::from, undelete, pb::UndeleteRequest { id: self.id(it.id), ..it })?.entry.map(attributes_of),
            Action::Expedite(it) => call!(change self, Master::from, expedite, pb::ExpediteRequest { id: self.id(it.id), ..it }).map(|_| None)?,
            Action::OnFile(file, action) => Box::pin(self.act_on_file(self.id(file), action)).await.map(|()| None)?,
        };
        Ok(found_itself(entry))
    }

    async fn publish(&self, logged: pb::PublishRequest) -> Result<Option<pb::Attributes>> {
        let (target, changes) = (self.at(logged.target), self.changes(logged.changes));
        let mut publish = pb::PublishRequest {
            target,
            changes,
            replace: logged.replace,
            inherits: logged.inherits,
            length: logged.length,
            ..Default::default()
        };
        if logged.length > 0 {
            let replication =
                publish.changes.as_ref().and_then(|changes| changes.replication).unwrap_or_default();
            let begin = pb::BeginRequest {
                at: publish.target.clone(),
                replication,
                count: 1,
                late_servers: Vec::new(),
            };
            let draft = call!(self, Master::drafts, begin, begin)?
                .drafts
                .pop()
                .context("the leader has named no servers")?;
            let servers: Vec<Peer> = draft.servers.iter().map(Peer::from).collect();
            let (first, others) = servers.split_first().context("a draft has no servers")?;
            let payload = Payload::new(0, self.data(logged.length));
            self.links
                .store_draft(first, others, ChunkHandle::from_raw(draft.handle), &payload, TIMEOUT)
                .await?;
            (publish.handle, publish.servers) =
                (draft.handle, draft.servers.iter().map(|server| server.server).collect());
        }
        Ok(call!(change self, Master::drafts, publish, publish)?.file)
    }

    async fn act_on_file(&self, id: u64, action: FileAction) -> Result<()> {
        let file = self.file(id);
        match action {
            FileAction::Write { offset, length } => file.write_at(offset, self.data(length)).await?,
            FileAction::Read { offset, length } => {
                let read = file.read_at(offset, length).await?.len() as u64;
                if read < length {
                    bail!("read {read} bytes instead of {length}");
                }
            }
            FileAction::Fill { length } => {
                if file.try_write_whole(self.data(length)).await?.is_none() {
                    file.write_at(0, self.data(length)).await?;
                }
            }
            FileAction::Truncate { length } => drop(file.truncate(length).await?),
            FileAction::Settle => drop(file.report_length().await?),
            FileAction::Hold => {
                let held = file.hold().await?;
                self.state().held.entry(id).or_default().push(held);
            }
            FileAction::Release => {
                let held = self.state().held.get_mut(&id).and_then(Vec::pop);
                if let Some(held) = held {
                    held.release().await?;
                }
            }
        }
        Ok(())
    }
}
