//! The root group's leader calls each volume once a second. It sends the shared rows if the volume's differ, and learns the
//! volume's masters and its overview.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_proto::access::Fingerprint;
use gfs_proto::id::{LogIndex, MasterId, Term};
use gfs_proto::leader::{Master, MasterChannel, REQUEST_TIMEOUT};
use gfs_proto::path::FilePath;
use gfs_proto::time::Moment;
use gfs_proto::volume::{Group, Volume, VolumeState};
use gfs_proto::{Error, Result, pb};
use gfs_raft::{Member, ReadView};
use gfs_state::admin::access;
use gfs_state::admin::own_volume::shared_settings;
use gfs_state::lookup::read;
use gfs_state::lookup::volumes::volume_list;
use gfs_state::schema::access::AccessChange;
use gfs_state::schema::codec::encode;
use gfs_state::schema::volumes::{RootNews, RootPosition, SharedHashes, SharedSettings, VolumeRow};
use gfs_state::{Command, Framed, Server};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::reported::ReportedVolumes;
use super::serving_time;
use crate::service::context::Context;

const PERIOD: Duration = Duration::from_secs(1);
/// How long one call of an update looks for the volume's leader. It is longer than the timeout of a request, so that a
/// frozen master is passed over.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const _: () = assert!(CALL_TIMEOUT.as_millis() > REQUEST_TIMEOUT.as_millis());
/// How long an operator's call waits for the volumes: well below the time that it waits for the leader.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
const _: () = assert!(WAIT_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// Users or chunkservers in one call. Even with the longest lists of groups, a page fits into one command.
const PAGE_ROWS: usize = 500;

/// What this master has learnt as the leader in one term.
#[derive(Default)]
struct Updates {
    term: Term,
    volumes: BTreeMap<Group, Contact>,
    /// The hash of the users, with the serial of the access settings at which it was computed.
    users_hash: Option<(LogIndex, Fingerprint)>,
}

#[derive(Default)]
struct Contact {
    /// With the masters for which it was made.
    channel: Option<(Vec<String>, MasterChannel)>,
    answered_at: Option<Moment>,
    overview: Option<Arc<pb::ClusterOverview>>,
    problem: String,
    /// When this leader first saw that the volume is given up.
    leaving_since: Option<Moment>,
}

/// How a volume has answered this leader.
#[derive(Clone, Debug)]
pub(crate) struct VolumeAnswer {
    pub(crate) volume: Volume,
    pub(crate) answered_at: Option<Moment>,
    /// From its last answer.
    pub(crate) overview: Option<Arc<pb::ClusterOverview>>,
    /// Why the last update failed; empty if it did not.
    pub(crate) problem: String,
}

/// The shared rows at one index of the log.
struct SharedRows {
    view: ReadView,
    position: RootPosition,
    settings: SharedSettings,
    servers: Vec<Framed<Server>>,
    hashes: SharedHashes,
}

pub(super) fn unavailable_error(volume: &FilePath, error: &Error) -> Error {
    Error::VolumeUnavailable { volume: volume.to_string(), why: reason_of(error) }
}

fn reason_of(error: &Error) -> String {
    if let Error::DeadlineExceeded { last, .. } = error { last.clone() } else { error.to_string() }
}

/// Keeps the volumes up to date, and remembers what they and the chunkservers have said.
pub(crate) struct VolumeUpdater {
    pub(super) context: Arc<Context>,
    updates: Mutex<Updates>,
    pub(super) reported: Mutex<ReportedVolumes>,
}

impl VolumeUpdater {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, updates: Mutex::default(), reported: Mutex::default() }
    }

    /// Updates the volumes while this master leads the root group, until `stop`. A silent volume delays no other.
    pub(crate) async fn keep_volumes_updated(&self, stop: CancellationToken) {
        let mut ticker = gfs_proto::task::Ticker::new(PERIOD);
        let (mut running, mut groups) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(group) = running.next() => drop(groups.remove(&group)),
                () = ticker.tick() => {
                    let due = self.volumes_as_leader().unwrap_or_default().into_iter().map(|row| row.group);
                    for group in due.filter(|group| groups.insert(*group)) {
                        running.push(async move {
                            drop(self.update_and_note(group).await);
                            group
                        });
                    }
                }
            }
        }
    }

    fn volumes_as_leader(&self) -> Result<Vec<VolumeRow>> {
        self.context.require_leadership()?;
        Ok(volume_list(&self.context.view())?.in_tree().cloned().collect())
    }

    /// Updates all volumes now. Fails with the name of one that has not committed the rows in time.
    pub(crate) async fn update_all_volumes(&self) -> Result<()> {
        let rows = self.volumes_as_leader()?.into_iter().filter(|row| row.state == VolumeState::Serving);
        let updates = rows.map(|row| async move {
            let updated = tokio::time::timeout(WAIT_TIMEOUT, self.update_and_note(row.group)).await;
            updated.map_or_else(
                |_| {
                    let problem = self.with_contact(row.group, |contact| contact.problem.clone());
                    let why = if problem.is_empty() { "it does not answer".to_owned() } else { problem };
                    Err(Error::VolumeUnavailable { volume: row.path.to_string(), why })
                },
                |updated| updated.map_err(|error| unavailable_error(&row.path, &error)),
            )
        });
        futures::future::join_all(updates).await.into_iter().collect()
    }

    /// On the root group's leader: one for each volume in the tree.
    pub(crate) fn volume_answers(&self) -> Result<Vec<VolumeAnswer>> {
        let answer = |row: &VolumeRow| {
            self.with_contact(row.group, |contact| VolumeAnswer {
                volume: row.into(),
                answered_at: contact.answered_at,
                overview: contact.overview.clone(),
                problem: contact.problem.clone(),
            })
        };
        Ok(volume_list(&self.context.view())?.in_tree().map(answer).collect())
    }

    /// The masters and shadows of all volumes that get updates. They count like the root group's own when the cluster
    /// is secured, or its CA rotated.
    pub(crate) fn masters_of_volumes(&self) -> Result<Vec<Member>> {
        let list = volume_list(&self.context.view())?;
        let masters =
            list.in_tree().filter(|row| row.state != VolumeState::Leaving).flat_map(|row| &row.masters);
        Ok(masters
            .map(|(id, at)| Member { id: *id, address: at.clone(), voter: false, shadow: false })
            .collect())
    }

    fn with_contact<T>(&self, group: Group, call: impl FnOnce(&mut Contact) -> T) -> T {
        let term = self.context.node.leadership().borrow().term;
        let mut updates = self.updates.lock();
        if updates.term != term {
            *updates = Updates { term, ..Updates::default() };
        }
        call(updates.volumes.entry(group).or_default())
    }

    /// The channel to a volume's leader. Updates carry the cluster's keys, so it needs TLS even if the cluster is not
    /// secured.
    pub(crate) fn channel_to(&self, row: &VolumeRow) -> Result<MasterChannel> {
        let masters = Volume::from(row).masters;
        self.with_contact(row.group, |contact| {
            if let Some((_, channel)) = contact.channel.as_ref().filter(|(known, _)| *known == masters) {
                return Ok(channel.clone());
            }
            let channel = MasterChannel::new(&self.context.access.environment_for_keys(), &masters)?;
            channel.bind_to_cluster(row.cluster)?;
            Ok(contact.channel.insert((masters, channel)).1.clone())
        })
    }

    async fn update_and_note(&self, group: Group) -> Result<()> {
        let updated = Box::pin(self.update_volume(group)).await;
        let problem = updated.as_ref().err().map(reason_of).unwrap_or_default();
        if !problem.is_empty() {
            tracing::debug!(%group, problem, "could not update a volume");
        }
        self.with_contact(group, |contact| contact.problem = problem);
        updated
    }

    async fn update_volume(&self, group: Group) -> Result<()> {
        let rows = self.confirmed_shared_rows().await?;
        let list = volume_list(&rows.view)?;
        let Some(row) = list.in_tree().find(|row| row.group == group) else { return Ok(()) };
        let now = self.context.moment();
        let leaving_since = self.with_contact(group, |contact| {
            contact.leaving_since =
                (row.state == VolumeState::Leaving).then(|| contact.leaving_since.unwrap_or(now));
            contact.leaving_since
        });
        if let Some(since) = leaving_since {
            // Guard stub_freed_early: the volume may still serve. A fifth more allows for a late update and slow clocks.
            if now.since(since) > serving_time() + serving_time() / 5 {
                self.commit_state(row, VolumeState::Lost).await?;
            }
            return Ok(());
        }
        self.check_not_replaced(row, !rows.servers.is_empty())?;
        let mut reply = self.send_contact(row, &rows).await?;
        if reply.is_retired {
            return self.commit_state(row, VolumeState::Removed).await.map(drop);
        }
        if reply.users_hash != rows.hashes.users.to_bytes()
            || reply.settings_hash != rows.hashes.settings.to_bytes()
        {
            self.send_rows(row, &rows, reply.users_hash == rows.hashes.users.to_bytes()).await?;
            reply = self.send_contact(row, &rows).await?;
        }
        self.raise_serial_above(reply.policy_serial, &rows).await?;
        let masters: Vec<_> =
            reply.members.into_iter().map(|member| (MasterId::from_raw(member.id), member.address)).collect();
        if masters.is_empty() || (row.state == VolumeState::Serving && masters == row.masters) {
            return Ok(());
        }
        let serving = VolumeRow { state: VolumeState::Serving, masters, ..row.clone() };
        let command = Command::ChangeVolume {
            before: row.clone(),
            state: serving.state,
            masters: serving.masters.clone(),
        };
        self.context.commit(command).await?;
        if row.state == VolumeState::New {
            tracing::info!(volume = %row.path, "a new volume serves");
            // Read the shared rows again: a user may have been removed meanwhile, and that does not wait for a new volume.
            self.send_contact(&serving, &self.confirmed_shared_rows().await?).await?;
        }
        Ok(())
    }

    /// Guard update_without_quorum: a deposed leader must not let a volume serve on with old users.
    async fn confirmed_shared_rows(&self) -> Result<SharedRows> {
        self.context.require_leadership()?;
        let confirmed = self.context.node.leader_read_index().await?;
        self.context.node.until_applied(confirmed.index).await?;
        let view = self.context.view();
        let settings = shared_settings(&view)?;
        let servers: Vec<_> = read::servers(&view)?.into_iter().map(Framed).collect();
        let serial = settings.access.as_ref().map(|access| access.serial).unwrap_or_default();
        let hashes = SharedHashes {
            users: self.hash_of_users(&view, serial)?,
            settings: Fingerprint::of(&[encode(&settings), encode(&servers)].concat()),
        };
        view.check()?;
        let position = RootPosition { term: confirmed.term.raw(), index: view.applied().raw() };
        Ok(SharedRows { view, position, settings, servers, hashes })
    }

    /// Each change of a user raises `serial`, so the users are read only then.
    fn hash_of_users(&self, view: &ReadView, serial: LogIndex) -> Result<Fingerprint> {
        if let Some((_, hash)) = self.updates.lock().users_hash.filter(|(known, _)| *known == serial) {
            return Ok(hash);
        }
        let (mut hash, mut after) = (Fingerprint::of(&[]), String::new());
        loop {
            let users = access::user_rows(view, &after, PAGE_ROWS)?;
            let Some(last) = users.last() else { break };
            after.clone_from(&last.user.name);
            hash = Fingerprint::of(&[&hash.0[..], &encode(&users)].concat());
        }
        view.check()?;
        self.updates.lock().users_hash = Some((serial, hash));
        Ok(hash)
    }

    async fn send_contact(&self, row: &VolumeRow, rows: &SharedRows) -> Result<pb::UpdateVolumeReply> {
        let may_serve = row.state == VolumeState::Serving;
        let root_masters = self.context.master_addresses();
        let news = RootNews::Contact { root_masters, hashes: rows.hashes, may_serve };
        let mut reply = self.send_news(row, rows, &news).await?;
        let now = self.context.moment();
        if let Some(overview) = reply.overview.take() {
            self.with_contact(row.group, |contact| {
                (contact.answered_at, contact.overview) = (Some(now), Some(Arc::new(overview)));
            });
        }
        Ok(reply)
    }

    /// The settings come last: they bring the hashes, and make the volume's masters forget the users that they have cached.
    async fn send_rows(&self, row: &VolumeRow, rows: &SharedRows, has_users: bool) -> Result<()> {
        let mut next = (!has_users).then(String::new);
        while let Some(after) = next {
            let users = access::user_rows(&rows.view, &after, PAGE_ROWS)?;
            rows.view.check()?;
            next = users.last().filter(|_| users.len() == PAGE_ROWS).map(|last| last.user.name.clone());
            self.send_news(row, rows, &RootNews::Users { after, is_last: next.is_none(), users }).await?;
        }
        for servers in rows.servers.chunks(PAGE_ROWS) {
            self.send_news(row, rows, &RootNews::Servers { servers: servers.to_vec() }).await?;
        }
        let settings = RootNews::Settings { settings: rows.settings.clone(), hashes: rows.hashes };
        self.send_news(row, rows, &settings).await.map(drop)
    }

    async fn send_news(
        &self,
        row: &VolumeRow,
        rows: &SharedRows,
        news: &RootNews,
    ) -> Result<pb::UpdateVolumeReply> {
        let request = pb::UpdateVolumeRequest {
            root_cluster: self.context.node.cluster().to_string(),
            term: rows.position.term,
            index: rows.position.index,
            news: encode(news).into(),
        };
        let update = |master: Master| {
            let request = request.clone();
            async move { Ok(master.volumes().update(request).await?.into_inner()) }
        };
        self.channel_to(row)?.call(CALL_TIMEOUT, update).await
    }

    /// A root group that was restored from a backup has an older access policy than its volumes, whose masters never go back
    /// to a lower serial. A change that changes nothing gives the policy a higher one.
    async fn raise_serial_above(&self, serial: u64, rows: &SharedRows) -> Result<()> {
        let Some(settings) = self.context.access.settings()? else { return Ok(()) };
        if settings.serial.raw() < serial && serial < rows.position.index {
            let authority = settings.authorities.first().cloned();
            let change = AccessChange::Prepare {
                authority: authority.ok_or_else(|| {
                    Error::internal(
                        "can't pass the security settings on to a volume: the cluster has no CA certificate",
                    )
                })?,
                pass_root: settings.pass_root.clone(),
                is_closed: settings.is_closed,
                servers: Vec::new(),
            };
            self.context.commit(Command::ChangeAccess { change }).await?;
        }
        Ok(())
    }

    pub(super) async fn commit_state(&self, row: &VolumeRow, state: VolumeState) -> Result<u64> {
        let command = Command::ChangeVolume { before: row.clone(), state, masters: row.masters.clone() };
        let rev = self.context.commit(command).await?.rev;
        tracing::info!(volume = %row.path, state = state.name(), "a volume has a new state");
        Ok(rev)
    }
}
