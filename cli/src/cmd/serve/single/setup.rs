//! What `gfs single` sets up before it serves: tokens, the root key, the access file, the buckets and the code. Each start
//! does all steps, and each step finds out what is missing. So a start can be killed at any moment.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use gfs_client::fs::{Changes, Coding, Connect, ErrorKind, Gfs, Token, User, UserKind};
use gfs_gateway::public_access::{self, PublicAccess};
use gfs_gateway::{keys, root_key};
use tokio::time::{Instant, sleep};

use super::POLL;
use super::access::WantedAccess;
use super::directory::DataDirectory;
use super::drives::{Drive, Drives};
use crate::cmd::access::login::{make_administrator, save_token};
use crate::config::single::{WantedBucket, WantedKey};
use crate::exit::{self, message_of};
use crate::output::print_line;

const ADMINISTRATOR: &str = "single";
const GATEWAY: &str = "single-gateway";
/// How long one call may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often the log says what the start waits for.
const REMINDER: Duration = Duration::from_secs(15);
/// How long the start waits for the servers of all drives. After that it goes on without those that may have failed.
const ALL_SERVERS_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the gateway's token is tried. S3 fails for about this long after somebody has ended it.
const TOKEN_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// Objects don't change, so coding only has to skip those that are soon deleted.
const CODE_AFTER: Duration = Duration::from_secs(600);

pub(super) struct Setup<'a> {
    pub(super) drives: &'a Drives,
}

impl Setup<'_> {
    fn connect(&self, token: &Path) -> Connect {
        Gfs::connect(self.drives.masters()).patience(TIMEOUT).token_file(token)
    }

    /// Connects with the first copy of a token that the masters accept, and gives that to all drives.
    async fn try_token(&self, file_in: fn(&DataDirectory) -> PathBuf) -> Result<Option<Gfs>> {
        for file in self.drives.directories().map(file_in).filter(|file| file.exists()) {
            match self.connect(&file).await {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                connected => {
                    let fs = connected?;
                    self.drives.share_token(&file)?;
                    return Ok(Some(fs));
                }
            }
        }
        Ok(None)
    }

    /// How the log names a missing leader.
    fn awaited_leader(&self) -> &'static str {
        match self.drives.are_several() {
            true => "a leading master; if most drives with a master are lost, see docs/run/single.md",
            false => "a leading master",
        }
    }

    /// Connects as the administrator, as soon as there is a leader.
    pub(super) async fn log_in(&self) -> Result<Gfs> {
        repeat_while_unavailable(self.awaited_leader(), async || {
            let running = self.drives_with_running_master().await;
            wait_unless(!running.is_empty(), "no master listens yet")?;
            if let Some(fs) = self.try_token(DataDirectory::token).await? {
                return Ok(fs);
            }
            let token = self.make_token(&running).await?;
            self.drives.write_to_each(|directory| save_token(&directory.token(), &token))?;
            self.try_token(DataDirectory::token).await?.context("the masters refuse the new admin token")
        })
        .await
    }

    async fn drives_with_running_master(&self) -> Vec<&Drive> {
        let mut running = Vec::new();
        for drive in &self.drives.usable {
            if let Some(address) = drive.joined_master()
                && tokio::net::TcpStream::connect(address).await.is_ok()
            {
                running.push(drive);
            }
        }
        running
    }

    /// Tries the certificate of each master, because one may be damaged or outdated.
    async fn make_token(&self, running: &[&Drive]) -> Result<Token> {
        let mut last_error = anyhow!("can't make a token, because no master is running");
        for drive in running {
            match make_administrator(
                &drive.directory.master(),
                &self.drives.masters(),
                ADMINISTRATOR,
                TIMEOUT,
            )
            .await
            {
                Ok(login) => return Ok(login.token),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    pub(super) async fn prepare(
        &self,
        fs: &Gfs,
        key: &WantedKey,
        access: &WantedAccess,
        buckets: &[WantedBucket],
    ) -> Result<()> {
        let prepared = repeat_while_unavailable(self.awaited_leader(), async || {
            self.ensure_gateway_token(fs).await?;
            ensure_root_key(fs, key).await.context("can't store the root access key")?;
            // Before the buckets, so that these are never open.
            Box::pin(access.apply(fs)).await?;
            ensure_buckets(fs, &access.root, buckets).await
        });
        prepared.await?;
        self.wait_for_servers(fs).await?;
        // A held cluster version or a full disk must not prevent the start.
        if let Err(error) = self.ensure_code(fs).await {
            tracing::warn!(
                error = message_of(&error),
                "can't turn erasure coding on: the next start tries again"
            );
        }
        Ok(())
    }

    async fn wait_for_servers(&self, fs: &Gfs) -> Result<()> {
        let deadline = Instant::now() + ALL_SERVERS_TIMEOUT;
        let needed = |all: usize| if Instant::now() < deadline { all } else { 1 };
        let drives = &self.drives.usable;
        let is_full = repeat_while_unavailable("the chunkserver", async || {
            let mut own = fs.admin().disk_free().await?;
            own.retain(|server| drives.iter().any(|drive| drive.chunkserver.advertise == server.address));
            // A server that has only registered has no size yet, and would look full.
            own.retain(|server| server.alive && server.total_bytes > 0);
            wait_unless(own.len() >= needed(drives.len()), "it has not reported to the leader")?;
            Ok(own.iter().any(|server| server.free_bytes == 0))
        });
        if is_full.await? {
            tracing::warn!("a disk is too full for new objects: servers keep 512 MiB of it free");
        }
        let has_shadow = |address: &str| {
            drives.iter().any(|it| it.joined_master() == Some(address) && it.directory.has_shadow())
        };
        let masters = self.drives.masters();
        repeat_while_unavailable("the master's new address", async || {
            let members = fs.admin().leader().await?.members;
            let own = members.iter().filter(|member| {
                masters.contains(&member.address) && (member.voter || has_shadow(&member.address))
            });
            wait_unless(own.count() >= needed(masters.len()), "it is not announced")?;
            // Commands find the masters by the token file, and each connection saves the present addresses in it.
            if let Some(connected) = self.try_token(DataDirectory::token).await? {
                connected.close().await;
            }
            Ok(())
        })
        .await
    }

    /// Leaves any setting of the root as it is, also `code=none`.
    async fn ensure_code(&self, fs: &Gfs) -> Result<()> {
        let redundancy = self.drives.redundancy();
        let Some(code) = redundancy.code else { return Ok(()) };
        let root = fs.attributes("/").await?;
        if root.replication.is_none() && fs.admin().overview().await?.replication == 1 {
            tracing::warn!(
                "objects have one replica, and would not survive a failed drive: run `gfs set -R / replication={}`",
                redundancy.replication
            );
        }
        if root.coding.is_none() {
            fs.change("/", Changes::new().coding(Coding::new(code).after(CODE_AFTER))).await?;
            tracing::info!(%code, "turned erasure coding on");
        }
        Ok(())
    }

    /// Repairs the gateway's user whenever an administrator has removed, disabled or replaced it, or given it a date. The
    /// gateway finds the new token in its file.
    pub(super) async fn keep_gateway_token(&self) -> Infallible {
        let mut watcher = None;
        let mut has_warned = false;
        loop {
            sleep(TOKEN_CHECK_PERIOD).await;
            match Box::pin(self.check_gateway_token(&mut watcher)).await {
                Ok(()) => has_warned = false,
                Err(error) if has_warned || exit::code_of(&error) == exit::UNAVAILABLE => {
                    tracing::debug!(error = message_of(&error), "can't check the gateway's token");
                }
                Err(error) => {
                    tracing::warn!(error = message_of(&error), "can't repair the gateway's token");
                    has_warned = true;
                }
            }
        }
    }

    /// `watcher` keeps a connection with the gateway's token from one check to the next.
    async fn check_gateway_token(&self, watcher: &mut Option<Gfs>) -> Result<()> {
        if watcher.is_none() {
            *watcher = self.try_token(DataDirectory::gateway_token).await?;
        }
        if let Some(gateway) = watcher {
            match gateway.identity().await {
                Ok(identity) if identity.user.as_ref().is_none_or(|user| user.expires.is_none()) => {
                    return Ok(());
                }
                Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error.into()),
                Ok(_) | Err(_) => *watcher = None,
            }
        }
        let fs = Box::pin(self.log_in()).await?;
        let repaired = self.ensure_gateway_token(&fs).await;
        fs.close().await;
        repaired.inspect(|()| tracing::info!(user = GATEWAY, "repaired the gateway's token"))
    }

    async fn ensure_gateway_token(&self, fs: &Gfs) -> Result<()> {
        if let Some(gateway) = self.try_token(DataDirectory::gateway_token).await? {
            let user = gateway.identity().await?.user;
            gateway.close().await;
            if let Some(user) = user.filter(|user| user.expires.is_some()) {
                fs.admin().renew_user(&user.name, None).await?;
            }
            return Ok(());
        }
        let token = fs.admin().replace_user(&User::new(GATEWAY, UserKind::Gateway, 0, 0)).await?;
        if fs.admin().list_users().await?.iter().any(|user| user.name == GATEWAY && user.is_disabled) {
            fs.admin().enable_user(GATEWAY).await?;
        }
        self.drives.write_to_each(|directory| save_token(&directory.gateway_token(), &token))
    }
}

async fn ensure_root_key(fs: &Gfs, wanted: &WantedKey) -> Result<()> {
    let former = root_key::find(fs).await?;
    if let Some(key) = &former
        && wanted.id.as_ref().is_none_or(|id| *id == key.id)
        && wanted.secret.as_ref().is_none_or(|secret| *secret == key.secret)
    {
        tracing::info!(key = key.id, "keeping the root key");
        return Ok(());
    }
    let id = wanted.id.clone().unwrap_or_else(keys::random_id);
    let secret = wanted.secret.clone().unwrap_or_else(keys::random_secret);
    if wanted.secret.is_none() {
        // Print it first: after a kill in between, the next start makes another one. In the other order nobody would know it.
        print_line(&format!(
            "This key may do everything in S3. Its secret is shown only once:\n  \
             export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret}"
        ))?;
    }
    root_key::replace(fs, &id, &secret).await?;
    match former {
        Some(former) => {
            tracing::info!(key = id, former = former.id, "replaced the root key, and revoked the former one")
        }
        None => tracing::info!(key = id, "stored the root key"),
    }
    Ok(())
}

async fn ensure_buckets(fs: &Gfs, root: &str, buckets: &[WantedBucket]) -> Result<()> {
    for WantedBucket { name, is_public } in buckets {
        let path = format!("{}/{name}", root.trim_end_matches('/'));
        // Look first: a full disk takes no changes, and must not prevent the start.
        if !fs.attributes(&path).await.is_ok_and(|found| found.is_directory()) {
            fs.create_dir(&path).parents().await.with_context(|| format!("can't make the bucket {name}"))?;
            tracing::info!(bucket = name, "made a bucket");
        }
        if let Some(is_public) = *is_public {
            match ensure_public_access(fs, &path, is_public).await {
                // An operator has closed the bucket on purpose, or its policy is damaged: the others must still be served.
                Err(error) if exit::code_of(&error) != exit::UNAVAILABLE => {
                    tracing::warn!(
                        bucket = name,
                        error = message_of(&error),
                        "can't change the public access of a bucket"
                    );
                }
                done => done?,
            }
        }
    }
    Ok(())
}

/// In a bucket that is to be public, a policy that allows anything to everybody stays as it is.
async fn ensure_public_access(fs: &Gfs, path: &str, is_public: bool) -> Result<()> {
    if (public_access::of(fs, path).await? != PublicAccess::Off) != is_public {
        public_access::set(fs, path, is_public).await?;
        tracing::info!(path, is_public, "changed the public access of a bucket");
    }
    Ok(())
}

fn wait_unless(is_so: bool, otherwise: &str) -> Result<()> {
    ensure!(is_so, gfs_proto::Error::unavailable(otherwise));
    Ok(())
}

/// There is no time limit: in a cluster that has grown, the other masters may start much later, and need this one.
async fn repeat_while_unavailable<T>(awaited: &str, step: impl AsyncFn() -> Result<T>) -> Result<T> {
    let mut reminded = Instant::now();
    loop {
        match step().await {
            Err(error) if exit::code_of(&error) == exit::UNAVAILABLE => {
                if reminded.elapsed() >= REMINDER {
                    tracing::warn!(error = message_of(&error), "still waiting for {awaited}");
                    reminded = Instant::now();
                }
                sleep(POLL).await;
            }
            done => return done,
        }
    }
}
