//! Changes of settings and access. The root group passes the shared ones on to the volumes; each group gets the others from
//! the client.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use gfs_transport::leader::Master;
use gfs_types::access::Token;
use gfs_types::id::{MasterId, ServerId};
use gfs_types::pb::{self, MasterMember};
use gfs_types::{Error, Result};
use parking_lot::Mutex;

use super::{SHORT_TIMEOUT, Scope, VolumeAnswer, nothing};
use crate::admin::access::{AccessChange, User};
use crate::admin::masters_and_backup::Backup;
use crate::state::core::Core;

/// Methods that make a change at the root group, and wait until all volumes have it.
macro_rules! shared_changes {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {$(
        pub(crate) async fn $name(&self, $($argument: $type),*) -> Result<()> {
            self.ask_root(|core| async move { core.masters.$name($($argument),*).await }).await?;
            self.await_change().await
        }
    )*};
}

impl Scope {
    forward! {
        set_deletions(allowed: bool) -> () => ask_all merge nothing;
        note_backup() -> () => ask_all merge nothing;
        promote_master(master: MasterId) -> Vec<MasterMember> => ask_owner(master.raw());
        remove_master(master: MasterId) -> Vec<MasterMember> => ask_owner(master.raw());
        end_lock_holder(session: u64) -> () => ask_owner(session);
    }

    shared_changes! {
        maintain_server(server: ServerId, duration: Duration);
        set_lost_after(time: Duration);
        set_repair_rate(bytes_per_second: u64);
        set_min_replicas(replicas: u32);
        change_access(change: AccessChange);
        renew_user(name: &str, expires: Option<SystemTime>);
        disable_user(name: &str);
        enable_user(name: &str);
        remove_user(name: &str);
        revoke_server(server: ServerId);
    }

    #[gfs_transport::boxed]
    pub(crate) async fn await_volumes(&self) -> Result<()> {
        if !self.has_volumes() {
            return Ok(());
        }
        // The last attempt may fail for another reason, such as an election. Then an earlier one names the volume.
        let lagging = &Mutex::new(None);
        let ask = |master: Master| async move {
            let answer =
                master.volumes().await_updates(pb::AwaitUpdatesRequest {}).await.map_err(Error::from);
            if let Err(Error::VolumeUnavailable { volume, why }) = &answer {
                let why = why.trim_start_matches("unavailable: ");
                let why = format!("{why}; the root group has the change, and keeps trying to pass it on");
                *lagging.lock() = Some(Error::VolumeUnavailable { volume: volume.clone(), why });
            }
            answer.map(drop)
        };
        match self.root.masters.channel.call(self.root.timeout(), ask).await {
            Err(timeout @ Error::DeadlineExceeded { .. }) => Err(lagging.lock().take().unwrap_or(timeout)),
            answer => answer,
        }
    }

    async fn await_change(&self) -> Result<()> {
        // Guard change_reaches_volumes: a removed user must be out of every volume when the call returns.
        match self.await_volumes().await {
            Err(Error::NotLoggedIn { .. }) => {
                tracing::warn!(
                    "can't wait for the volumes to apply the change, because it has revoked this client's token"
                );
                Ok(())
            }
            awaited => awaited,
        }
    }

    pub(crate) async fn update_user(&self, user: &User) -> Result<()> {
        self.ask_root(|core| async move { core.update_user(user).await }).await?;
        self.await_change().await
    }

    pub(crate) async fn add_user(&self, user: &User) -> Result<Token> {
        Ok(self.after_short_wait(self.root.store_user(user, false).await?).await)
    }

    pub(crate) async fn replace_user(&self, user: &User) -> Result<Token> {
        Ok(self.after_short_wait(self.root.store_user(user, true).await?).await)
    }

    /// Lets the volumes that answer learn a new token. An error would lose the token, so a silent volume causes none.
    async fn after_short_wait(&self, token: Token) -> Token {
        tokio::time::timeout(SHORT_TIMEOUT, self.await_volumes()).await.ok();
        token
    }

    #[gfs_transport::boxed]
    pub(crate) async fn drain_server(&self, server: ServerId, cancel: bool) -> Result<()> {
        let drain = |core: Arc<Core>| async move { core.masters.drain_server(server, cancel).await };
        self.change_after_checks(!cancel, drain).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn forget_server(&self, server: ServerId, give_up: bool) -> Result<()> {
        if !give_up {
            self.refuse_unlisted_volumes().await?;
        }
        let forget = |core: Arc<Core>| async move { core.masters.forget_server(server, give_up).await };
        self.change_after_checks(!give_up, forget).await
    }

    /// Makes a change of a chunkserver at the root group. At a volume, the same call only checks whether it would do harm.
    async fn change_after_checks<F>(&self, needs_checks: bool, call: impl Fn(Arc<Core>) -> F) -> Result<()>
    where
        F: Future<Output = Result<()>>,
    {
        let (call, all) = (&call, &Self::all(&self.root));
        let check_and_change = |root| async move {
            // Guard volumes_check_first: the root group knows nothing of the chunks of volumes.
            let answers = if needs_checks { all.ask_others(None, call).await } else { Vec::new() };
            for VolumeAnswer { volume, answer } in answers {
                match answer {
                    // The root group says whether the server exists.
                    Ok(()) | Err(Error::NotFound { .. }) => {}
                    Err(Error::BadArgument { what }) => {
                        return Err(Error::bad_argument(format!("volume {}: {what}", volume.path)));
                    }
                    Err(error) => return Err(error),
                }
            }
            call(root).await
        };
        self.ask_root(check_and_change).await?;
        self.await_change().await
    }

    pub(crate) async fn set_backup_period(&self, period: Duration) -> Result<()> {
        // The root group accepts this call from a client with an outdated list.
        if self.has_volumes() {
            self.volumes().await?;
        }
        self.ask_all(|core| async move { core.masters.set_backup_period(period).await }, nothing).await
    }

    pub(crate) async fn hold_version(&self, hold: bool) -> Result<u32> {
        let lowest = |lowest: &mut u32, _: &_, version: u32| *lowest = version.min(*lowest);
        self.ask_all(|core| async move { core.masters.hold_version(hold).await }, lowest).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn backup(&self) -> Result<Backup> {
        let backup = self.ask_first(|core| async move { core.backup().await }).await?;
        // Guard partial_backup: a program would keep the root group's backup, and believe that it has all files.
        match self.other_volumes().first() {
            None => Ok(backup),
            Some(volume) => Err(Error::bad_argument(format!(
                "this cluster has volumes, such as {}, and each volume must be backed up separately: call `Admin::of_volume` for / \
                 and for each volume",
                volume.path
            ))),
        }
    }

    pub(crate) async fn transfer_leader(&self, master: Option<MasterId>) -> Result<String> {
        let transfer = |core: Arc<Core>| async move { core.masters.transfer_leader(master).await };
        match master {
            Some(master) => self.ask_owner(master.raw(), transfer).await,
            None => self.ask_first(transfer).await,
        }
    }
}
