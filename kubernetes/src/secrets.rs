//! Reads and writes the Secrets of a release. Helm doesn't know them, so they stay when it is uninstalled.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::PostParams;

use crate::error::{Error, Result};
use crate::release::Release;
use crate::topic::Context;

/// With this label, the token in the key `token` is kept up to date when CAs or masters change.
pub(crate) const TOKEN_LABEL: &str = "gfs/token";
/// The component of the Secrets of volumes. They get [`TOKEN_LABEL`].
pub(crate) const VOLUME: &str = "volume";
/// The Secret with this suffix says that the release has a cluster.
pub(crate) const CLUSTER: &str = "cluster";

/// Argo CD may take each object with the release's labels for its own, and delete those that the chart doesn't make.
pub(crate) const NEVER_PRUNED: [(&str, &str); 2] = [
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
];

/// Adds the annotations that keep Argo CD from deleting the Secret. Other options in them are kept.
pub(crate) fn protect_from_pruning(secret: &mut Secret) {
    for (key, wanted) in NEVER_PRUNED {
        let options = secret.metadata.annotations.get_or_insert_default().entry(key.to_owned()).or_default();
        if options.is_empty() {
            options.push_str(wanted);
        } else if !options.contains(wanted) {
            *options = format!("{options},{wanted}");
        }
    }
}

pub(crate) fn text<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok()
}

/// Creates a Secret, or replaces its data. Returns whether that was a change. Labels and annotations that others have
/// added stay. A Secret of somebody else is never changed.
pub(crate) async fn save(
    context: &Context,
    name: &str,
    component: &str,
    data: &[(&str, &str)],
) -> Result<bool> {
    let (release, secrets) = (&context.release, context.api::<Secret>());
    let old = read(&context.client, release, name).await?;
    let mut new = old.clone().unwrap_or_default();
    new.metadata.name = Some(name.to_owned());
    new.metadata.labels.get_or_insert_default().extend(release.labels(component));
    if component == VOLUME {
        new.metadata.labels.get_or_insert_default().insert(TOKEN_LABEL.to_owned(), "true".to_owned());
    }
    protect_from_pruning(&mut new);
    let entries = data.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
    new.data = (!data.is_empty()).then(|| entries.collect());
    match old {
        Some(old) if old == new => return Ok(false),
        Some(_) => secrets.replace(name, &PostParams::default(), &new).await?,
        None => secrets.create(&PostParams::default(), &new).await?,
    };
    Ok(true)
}

/// Fails if a Secret of this name belongs to somebody else.
pub(crate) async fn read(client: &Client, release: &Release, name: &str) -> Result<Option<Secret>> {
    let secret = release.api::<Secret>(client).get_opt(name).await?;
    if secret.as_ref().is_some_and(|secret| !release.owns(&secret.metadata)) {
        let problem =
            format!("the Secret {name} lacks the labels of this Helm release, so gfs did not create it");
        return Err(Error::unusable(problem, "gfs needs this name, so move your Secret to another name"));
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;

    use super::*;

    #[test]
    fn protection_is_added_once_and_keeps_other_options() {
        let [(sync, _), (compare, _)] = NEVER_PRUNED;
        let mut secret = Secret::default();
        secret.annotations_mut().insert(sync.to_owned(), "Replace=true".to_owned());
        for _ in 0..2 {
            protect_from_pruning(&mut secret);
            assert_eq!(secret.annotations()[sync], "Replace=true,Prune=false,Delete=false");
            assert_eq!(secret.annotations()[compare], "IgnoreExtraneous");
        }
    }
}
