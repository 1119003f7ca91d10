//! Makes the operators' calls cover the root group and all volumes. The files beside this folder ask one group each.
//!
//! The root group is always asked first. It refuses a caller whose list of volumes is outdated, so its answer proves that
//! no volume is left out.
//!
//! May use: `chunk_checks`, `access`, `chunkservers`, `cluster_status`, `diagnosis`, `masters_and_backup`, `orphans`, `traces`.

/// Methods that call the method of `MasterGroup` with the same name. After `=>` stands the method of [`Scope`] that chooses
/// the groups, with the id that it needs, or with the function that merges the answers.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $output:ty => $ask:ident $(($id:expr))? $(merge $add:expr)?;)*) => {$(
        pub(crate) async fn $name(&self, $($argument: $type),*) -> Result<$output> {
            self.$ask($($id,)? |core| async move { core.masters.$name($($argument),*).await } $(, $add)?).await
        }
    )*};
}

mod changes;
mod chunks;
mod disks;
mod event_queues;
mod processes;
mod reports;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gfs_transport::outcome::Watch;
use gfs_types::volume::{Group, Volume, VolumeState};
use gfs_types::{Error, Result, Retry};

use crate::state::core::Core;

/// How long a call waits for a volume if it can do without. An election takes far less.
const SHORT_TIMEOUT: Duration = Duration::from_secs(4);

/// The groups that the calls of an `Admin` are about.
#[derive(Clone, Debug)]
pub(crate) struct Scope {
    pub(crate) root: Arc<Core>,
    groups: Selection,
}

#[derive(Clone, Debug)]
enum Selection {
    All,
    Root,
    One(Volume),
}

/// The answer of one volume, or why there is none.
struct VolumeAnswer<T> {
    volume: Volume,
    answer: Result<T>,
}

impl Scope {
    pub(crate) fn all(root: &Arc<Core>) -> Self {
        Self { root: root.clone(), groups: Selection::All }
    }

    /// Asks the only group of this scope, or else the root group.
    pub(crate) async fn ask_first<T, F>(&self, call: impl Fn(Arc<Core>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        match &self.groups {
            Selection::All | Selection::Root => self.ask_root(call).await,
            Selection::One(volume) => self.ask_volume(volume, call).await,
        }
    }

    /// Asks the group that has given out the id of a file, chunk, master or session.
    pub(crate) async fn ask_owner<T, F>(&self, id: u64, call: impl Fn(Arc<Core>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        // The id may be of a volume that is newer than this client's list.
        let is_known = |volume: &Volume| volume.group.owns(id);
        if !Group::ROOT.owns(id) && !self.root.known_volumes().iter().any(is_known) {
            self.root.refresh_volumes().await.ok();
        }
        match self.root.known_volumes().into_iter().find(is_known) {
            Some(volume) => self.ask_volume(&volume, call).await,
            None => call(self.root.core_of(self.root.group_of_id(id)).await?).await,
        }
    }

    async fn ask_root<T, F>(&self, call: impl Fn(Arc<Core>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.root.with_volume_list(|| call(self.root.clone())).await
    }

    async fn ask_volume<T, F>(&self, volume: &Volume, call: impl Fn(Arc<Core>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let asked = async { call(self.root.core_of(volume.group).await?).await };
        with_last_error(asked).await.map_err(|error| name_silent_volume(volume, error))
    }

    /// Asks the [other volumes](Self::other_volumes) at the same time. Without `timeout`, each has the client's.
    async fn ask_others<T, F>(
        &self,
        timeout: Option<Duration>,
        call: impl Fn(Arc<Core>) -> F,
    ) -> Vec<VolumeAnswer<T>>
    where
        F: Future<Output = Result<T>>,
    {
        let call = &call;
        let mut asked = Vec::new();
        for volume in self.other_volumes() {
            asked.push(async move {
                let answer = self.ask_volume(&volume, call);
                let answer = match timeout {
                    Some(timeout) => tokio::time::timeout(timeout, answer).await.unwrap_or_else(|_| {
                        Err(name_silent_volume(&volume, Error::unavailable("no leader answers")))
                    }),
                    None => answer.await,
                };
                VolumeAnswer { volume, answer }
            });
        }
        join_all(asked).await
    }

    /// Asks every group, and lets `add` merge the answer of each further volume into the first answer.
    async fn ask_all<T, F>(
        &self,
        call: impl Fn(Arc<Core>) -> F,
        add: impl Fn(&mut T, &Volume, T),
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut whole = self.ask_first(&call).await?;
        for VolumeAnswer { volume, answer } in self.ask_others(None, &call).await {
            // Guard silent_group: a part of the answer must not pass for the whole.
            add(&mut whole, &volume, answer?);
        }
        Ok(whole)
    }

    /// The volumes to ask after [`Self::ask_first`], by number. Nobody waits for a volume that was given up.
    fn other_volumes(&self) -> Vec<Volume> {
        let Selection::All = self.groups else { return Vec::new() };
        let mut volumes = self.root.known_volumes();
        volumes.retain(|volume| volume.state != VolumeState::Leaving);
        volumes.sort_by_key(|volume| volume.group);
        volumes
    }

    /// Whether this client has heard of volumes. If not, it sends no message about them.
    fn has_volumes(&self) -> bool {
        self.root.masters.channel.has_volumes() || self.root.volumes.is_used()
    }
}

/// Merges answers that have no content.
fn nothing((): &mut (), _: &Volume, (): ()) {}

/// Makes a call. If it gives up on a volume that has said why it is unavailable, the error is that answer.
async fn with_last_error<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    let watch = Watch::default();
    let answer = watch.observe(Box::pin(call)).await;
    match (answer, watch.last_error()) {
        (Err(Error::DeadlineExceeded { .. }), Some(last @ Error::VolumeUnavailable { .. })) => Err(last),
        (answer, _) => answer,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors are told apart by whether a retry can help"
)]
fn name_silent_volume(volume: &Volume, error: Error) -> Error {
    let why = match error {
        Error::VolumeUnavailable { .. } => return error,
        Error::DeadlineExceeded { last, .. } => last,
        _ if error.retry() == Retry::Never => return error,
        _ => error.to_string(),
    };
    let why = why.rsplit("unavailable: ").next().unwrap_or_default().to_owned();
    Error::VolumeUnavailable { volume: volume.path.to_string(), why }
}
