//! The user of a volume, whose token reaches only its data, and the Secret that hands this token to the nodes.

use std::collections::BTreeSet;

use gfs_output::{NewUser, User};
use k8s_openapi::api::core::v1::Secret;
use kube::api::DeleteParams;

use super::api::Collection;
use super::layout::{Kind, Name};
use super::objects::Named;
use crate::credentials::token_check;
use crate::error::{Error, Result};
use crate::gfs::IfFound;
use crate::secrets;
use crate::topic::Context;

pub(super) async fn list_secrets(context: &Context) -> Result<BTreeSet<Name>> {
    let secrets =
        Collection::core(&context.client, &format!("namespaces/{}/secrets", context.release.namespace));
    let secrets = secrets.list::<Named>(Some(context.release.selector(secrets::VOLUME))).await?;
    Ok(secrets.iter().filter_map(|secret| Name::parse(Kind::Volume, &secret.metadata.name)).collect())
}

pub(super) async fn list_users(context: &Context) -> Result<BTreeSet<Name>> {
    let users = context.gfs.all::<User>(&["user", "list"]).await?;
    let name_of = |user: User| {
        Name::parse(Kind::Volume, &user.user?).filter(|name| user.directory == Some(name.finished().data()))
    };
    Ok(users.into_iter().filter_map(name_of).collect())
}

/// Ends an earlier token, so running mounts of the volume lose their access.
pub(super) async fn give(context: &Context, name: &Name) -> Result<()> {
    // This fails if the Secret is somebody else's, before the earlier token has ended.
    Box::pin(secrets::read(&context.client, &context.release, name.as_str())).await?;
    let data = name.finished().data();
    let words = ["user", "add", name.as_str(), "--host", "--root", "--directory", &data, "--replace"];
    let added: NewUser = context.gfs.one(&words).await?;
    Box::pin(secrets::save(context, name.as_str(), secrets::VOLUME, &[("token", &added.token)])).await?;
    Ok(())
}

/// Whether the masters refuse the token in the Secret, as after a restore from an older backup.
pub(super) async fn is_refused(context: &Context, name: &Name) -> Result<bool> {
    let secret = Box::pin(secrets::read(&context.client, &context.release, name.as_str())).await?;
    let Some(token) = secret.as_ref().and_then(|secret| secrets::text(secret, "token")) else {
        return Ok(true);
    };
    let copy = context.scratch.join(format!("{name}.token"));
    Ok(token_check::check(&context.gfs, &copy, token).await?.is_none())
}

pub(super) async fn remove(context: &Context, name: &Name) -> Result<()> {
    context.gfs.run(&["user", "remove", name.as_str()]).await.if_found()?;
    let (secrets, parameters) = (context.api::<Secret>(), DeleteParams::default());
    match Box::pin(secrets.delete(name.as_str(), &parameters)).await.map_err(Error::from) {
        Err(error) if !error.is_missing() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
