//! Writes new CAs and masters into the tokens of volumes, which may be thousands.
//!
//! A label on each Secret says for which CAs and masters its token was last brought up to date. So Kubernetes
//! finds the outdated ones, and a new leader goes on where the former has stopped.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use gfs_output::{Authority, ListedMaster};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{ListParams, PostParams};

use super::token_check;
use crate::error::Result;
use crate::secrets::{self, TOKEN_LABEL};
use crate::topic::{Context, Topic};

const STAMP_LABEL: &str = "gfs/renewed-for";
/// Each takes a process and a call to Kubernetes.
const SECRETS_MAX: u32 = 200;

#[derive(Default)]
pub(crate) struct Renewal;

impl Topic for Renewal {
    const NAME: &'static str = "Renewal";
    const PERIOD: Duration = Duration::from_secs(10);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let authority = context.gfs.one::<Authority>(&["access", "ca"]).await?.pem;
        let masters = context.gfs.output(&["master", "list"]).await?.all::<ListedMaster>()?;
        // The command fails if a further group of masters is silent, but lists the others first.
        if masters.is_empty() {
            return Ok(());
        }
        let stamp = stamp(&authority, masters.into_iter().map(|master| master.address).collect());
        let outdated =
            format!("{},{TOKEN_LABEL}=true,{STAMP_LABEL}!={stamp}", context.release.whole_selector());
        let mut result = Ok(());
        for secret in context.api().list(&ListParams::default().labels(&outdated).limit(SECRETS_MAX)).await? {
            result = result.and(renew(context, secret, &stamp).await);
        }
        result
    }
}

/// A refused token is stamped too: its owner replaces it.
async fn renew(context: &Context, mut secret: Secret, stamp: &str) -> Result<()> {
    if let Some(token) = secrets::text(&secret, "token")
        && let Some(valid) =
            token_check::check(&context.gfs, &context.scratch.join("renewal.token"), token).await?
    {
        secret.data.get_or_insert_default().insert("token".to_owned(), ByteString(valid.token.into_bytes()));
    }
    secret.labels_mut().insert(STAMP_LABEL.to_owned(), stamp.to_owned());
    secrets::protect_from_pruning(&mut secret);
    // This fails if the Secret has changed since it was listed.
    context.api().replace(&secret.name_any(), &PostParams::default(), &secret).await?;
    Ok(())
}

fn stamp(authority: &str, mut masters: Vec<String>) -> String {
    masters.sort();
    let mut hasher = DefaultHasher::new();
    // With the annotations, so that Secrets of a release that set none are outdated too.
    (authority, masters, secrets::NEVER_PRUNED).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_leader_alone_outdates_no_token() {
        let of = |authority, masters: &str| stamp(authority, masters.chars().map(String::from).collect());
        assert_eq!(of("x", "abc"), of("x", "cab"));
        assert_ne!(of("x", "abc"), of("xy", "abc"));
        assert_ne!(of("x", "abc"), of("x", "abcd"));
    }
}
