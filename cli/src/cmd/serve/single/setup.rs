//! What `gfs single` sets up before it serves: tokens, the root key and the buckets. Each start does all steps, and
//! each step finds out what is missing. So a start can be killed at any moment.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Connect, ErrorKind, Gfs, User, UserKind};
use gfs_gateway::public_access::{self, PublicAccess};
use gfs_gateway::{keys, root_key};
use tokio::time::{Instant, sleep};

use super::POLL;
use super::directory::DataDirectory;
use crate::cmd::access::login::{make_administrator, save_token};
use crate::config::single::{ServerAddress, WantedBucket, WantedKey};
use crate::exit::{self, message_of};
use crate::output::print_line;

const ADMINISTRATOR: &str = "single";
const GATEWAY: &str = "single-gateway";
/// How long one call may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often the log says what the start waits for.
const REMINDER: Duration = Duration::from_secs(15);

pub(super) struct Setup<'a> {
    pub(super) directory: &'a DataDirectory,
    pub(super) master: &'a ServerAddress,
    pub(super) chunkserver: &'a ServerAddress,
}

impl Setup<'_> {
    fn connect(&self, token: &Path) -> Connect {
        Gfs::connect(std::slice::from_ref(&self.master.advertise)).patience(TIMEOUT).token_file(token)
    }

    /// `None` if the token is missing or refused.
    async fn try_token(&self, token: &Path) -> Result<Option<Gfs>> {
        if !token.exists() {
            return Ok(None);
        }
        match self.connect(token).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
            connected => Ok(Some(connected?)),
        }
    }

    /// Connects as the administrator, as soon as there is a leader.
    pub(super) async fn log_in(&self) -> Result<Gfs> {
        let token = self.directory.token();
        repeat_while_unavailable("a leading master", async || {
            wait_unless(self.directory.has_cluster(), "the master is making the cluster")?;
            let listens = tokio::net::TcpStream::connect(&self.master.advertise).await.is_ok();
            wait_unless(listens, "the master does not listen yet")?;
            if let Some(fs) = self.try_token(&token).await? {
                return Ok(fs);
            }
            let masters = [self.master.advertise.clone()];
            let login =
                make_administrator(&self.directory.master(), &masters, ADMINISTRATOR, TIMEOUT).await?;
            save_token(&token, &login.token)?;
            Ok(self.connect(&token).await?)
        })
        .await
    }

    /// `root` is the directory of the buckets.
    pub(super) async fn prepare(
        &self,
        fs: Gfs,
        key: &WantedKey,
        root: &str,
        buckets: &[WantedBucket],
    ) -> Result<()> {
        let prepared = repeat_while_unavailable("the masters", async || {
            self.ensure_gateway_token(&fs).await?;
            ensure_root_key(&fs, key).await.context("can't store the key")?;
            ensure_buckets(&fs, root, buckets).await
        });
        prepared.await?;
        let free_bytes = repeat_while_unavailable("the chunkserver", async || {
            let servers = fs.admin().disk_free().await?;
            // A server that has only registered has no size yet, and would look full.
            let own = servers.iter().find(|server| {
                server.address == self.chunkserver.advertise && server.alive && server.total_bytes > 0
            });
            wait_unless(own.is_some(), "it has not reported to the leader")?;
            Ok(own.map(|own| own.free_bytes))
        });
        if free_bytes.await? == Some(0) {
            tracing::warn!("the disk is too full for new objects: servers keep 512 MiB of it free");
        }
        repeat_while_unavailable("the master's new address", async || {
            let members = fs.admin().leader().await?.members;
            wait_unless(
                members.iter().any(|member| member.address == self.master.advertise),
                "it is not announced",
            )?;
            // Commands find the master by the token file, and each connection saves the present addresses in it.
            self.connect(&self.directory.token()).await?.close().await;
            Ok(())
        })
        .await?;
        fs.close().await;
        Ok(())
    }

    async fn ensure_gateway_token(&self, fs: &Gfs) -> Result<()> {
        let file = self.directory.gateway_token();
        if let Some(gateway) = self.try_token(&file).await? {
            gateway.close().await;
            return Ok(());
        }
        save_token(&file, &fs.admin().replace_user(&User::new(GATEWAY, UserKind::Gateway, 0, 0)).await?)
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
    if root != "/" {
        fs.create_dir(root).parents().await.with_context(|| format!("can't make --root {root}"))?;
    }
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
