//! Keeps a valid token for the administrator, the gateways, Prometheus and the backups, each in its Secret.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_output::{Authority, ClusterStatus, NewUser};
use kube::ResourceExt;
use tokio::time::Instant;

use super::token_check::{self, Valid};
use crate::error::Result;
use crate::gfs::Exit;
use crate::topic::{Context, Topic};
use crate::{pods, secrets};

/// How often an unchanged token is tried. Only an operator or a restore ends one.
const CHECK_PERIOD: Duration = Duration::from_secs(30);
/// The first cluster version with tokens for backups. Before it, backups need an administrator.
const BACKUP_VERSION: u32 = 13;

struct Account {
    /// The kind of user, and the suffix of the Secret.
    kind: &'static str,
    /// The component whose running pods mount the Secret.
    mounted_by: Option<&'static str>,
}

const ACCOUNTS: [Account; 4] = [
    Account { kind: "gateway", mounted_by: Some("gateway") },
    Account { kind: "admin", mounted_by: Some("master") },
    Account { kind: "monitor", mounted_by: None },
    Account { kind: "backup", mounted_by: Some("backup") },
];

/// A token that the cluster has taken while it had this CA.
struct Checked {
    token: String,
    authority: String,
    at: Instant,
}

#[derive(Default)]
pub(crate) struct Tokens {
    checked: BTreeMap<&'static str, Checked>,
    has_saved_cluster_with: Option<String>,
}

impl Topic for Tokens {
    const NAME: &'static str = "Tokens";
    const PERIOD: Duration = Duration::from_secs(5);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let authority = context.gfs.one::<Authority>(&["access", "ca"]).await?.pem;
        let mut result = self.save_cluster(context, &authority).await;
        for account in &ACCOUNTS {
            result = result.and(Box::pin(self.keep_valid(context, account, &authority)).await);
        }
        result
    }
}

impl Tokens {
    async fn save_cluster(&mut self, context: &Context, authority: &str) -> Result<()> {
        let Context { client, release, .. } = context;
        let name = release.object(secrets::CLUSTER);
        let exists = secrets::read(client, release, &name).await?.is_some();
        if !exists || self.has_saved_cluster_with.as_deref() != Some(authority) {
            let id = context.gfs.one::<ClusterStatus>(&["cluster", "status"]).await?.cluster;
            let data = [("id", id.as_str()), ("ca.crt", authority)];
            secrets::save(context, &name, "master", &data).await?;
            self.has_saved_cluster_with = Some(authority.to_owned());
        }
        Ok(())
    }

    async fn keep_valid(&mut self, context: &Context, account: &Account, authority: &str) -> Result<()> {
        let Context { client, release, .. } = context;
        let name = release.object(account.kind);
        let secret = secrets::read(client, release, &name).await?;
        let saved = secret.as_ref().and_then(|secret| secrets::text(secret, "token"));
        if self
            .checked
            .get(account.kind)
            .is_some_and(|checked| checked.covers(saved, authority, Instant::now()))
        {
            return Ok(());
        }
        let valid = match saved {
            Some(token) => {
                token_check::check(&context.gfs, &context.scratch.join("account.token"), token).await?
            }
            None => None,
        };
        let token = token_for(context, account, valid).await?;
        let mut data = vec![("token", token.as_str())];
        if account.kind == "monitor" {
            data.extend([("bearer", token.as_str()), ("ca.crt", authority)]);
        }
        if secrets::save(context, &name, account.kind, &data).await? {
            tracing::info!(secret = name, "saved a token");
            if let Some(component) = account.mounted_by {
                for pod in pods::list(client, release, component).await? {
                    pods::nudge(&context.api(), &pod.name_any()).await?;
                }
            }
        }
        self.checked
            .insert(account.kind, Checked { token, authority: authority.to_owned(), at: Instant::now() });
        Ok(())
    }
}

impl Checked {
    fn covers(&self, saved: Option<&str>, authority: &str, now: Instant) -> bool {
        saved == Some(&self.token) && self.authority == authority && now < self.at + CHECK_PERIOD
    }
}

/// The valid token, or else a new one, which ends the old.
async fn token_for(context: &Context, account: &Account, valid: Option<Valid>) -> Result<String> {
    let replace = async |kind: &str| {
        let (user, flag) = (format!("kubernetes-{}", account.kind), format!("--{kind}"));
        context.gfs.one::<NewUser>(&["user", "add", &user, &flag, "--replace"]).await.map(|new| new.token)
    };
    match valid {
        Some(valid) if valid.kind == account.kind => return Ok(valid.token),
        Some(_) | None if account.kind != "backup" => return Ok(replace(account.kind).await?),
        Some(_) | None => {}
    }
    if context.gfs.one::<ClusterStatus>(&["cluster", "status"]).await?.version >= Some(BACKUP_VERSION) {
        match replace("backup").await {
            Err(error) if error.exit() == Some(Exit::Usage) => {}
            made => return Ok(made?),
        }
    }
    match valid {
        Some(valid) if valid.kind == "admin" => Ok(valid.token),
        Some(_) | None => Ok(replace("admin").await?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_tried_again_when_anything_changes() {
        let at = Instant::now();
        let checked = Checked { token: "t".to_owned(), authority: "a".to_owned(), at };
        assert!(checked.covers(Some("t"), "a", at));
        assert!(!checked.covers(None, "a", at) && !checked.covers(Some("u"), "a", at));
        assert!(!checked.covers(Some("t"), "ab", at) && !checked.covers(Some("t"), "a", at + CHECK_PERIOD));
    }
}
