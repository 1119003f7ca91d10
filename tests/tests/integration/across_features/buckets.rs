//! What only S3 clients do: they remove a bucket version by version, and prefixes come and go with their objects.

use anyhow::{Result, ensure};
use gfs_client::fs::{Changes, VersionId, Versioning};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::world::World;

pub(super) fn ask(world: &World, request: &str, flags: &[&str]) -> Result<()> {
    let answer = world.gateway.ask(&world.key, request, flags);
    ensure!(answer.starts_with("HTTP/1.1 20"), "{request}: {answer}");
    Ok(())
}

/// Fills a bucket, removes all its versions in any order, and undoes that.
pub(super) async fn remove_and_restore(world: &mut World) -> Result<()> {
    let bucket = world.unique("/bucket");
    world.note(format!("fill {bucket}, remove it with its versions, and undelete it"));
    world.create_home(&bucket, 0o755).await?;
    world.admin.set_versioning(&bucket, Versioning::On).await?;
    let paths = ["a", "prefix/b"].map(|key| format!("{bucket}/{key}"));
    for path in &paths {
        for _ in 0..3 {
            let content = world.unique("content ");
            ask(world, &format!("PUT {path}"), &["--data-binary", &content])?;
        }
    }
    if world.dice.random() {
        ask(world, &format!("DELETE {}", paths[0]), &[])?;
    }
    let before = history(world, &paths).await?;
    let mut versions = Vec::new();
    for path in &paths {
        versions.extend(world.admin.versions(path).await?.into_iter().map(|version| (path, version.id)));
    }
    versions.shuffle(&mut world.dice);
    let objects: String = versions
        .iter()
        .map(|(path, id)| {
            format!("<Object><Key>{}</Key><VersionId>{id}</VersionId></Object>", &path[bucket.len() + 1..])
        })
        .collect();
    let body = format!("<Delete>{objects}</Delete>");
    ask(
        world,
        &format!("POST {bucket}?delete="),
        &["--header", "content-type: text/xml", "--data-binary", &body],
    )?;
    // Only an administrator may remove a directory from the root.
    world.admin.remove(&bucket).await?;
    world.admin.restore(&bucket).await?;
    let after = history(world, &paths).await?;
    ensure!(before == after, "{bucket} had {before:?}, and has {after:?}");
    Ok(())
}

/// The versions of each path, newest first. `None` is a delete marker.
async fn history(world: &World, paths: &[String]) -> Result<Vec<Vec<Option<VersionId>>>> {
    let mut all = Vec::new();
    for path in paths {
        let versions = world.admin.versions(path).await?;
        all.push(versions.iter().map(|version| (!version.is_marker()).then_some(version.id)).collect());
    }
    Ok(all)
}

pub(super) async fn empty_private_prefix(world: &mut World) -> Result<()> {
    let bucket = world.unique("/bucket");
    let (prefix, object) = (format!("{bucket}/private"), format!("{bucket}/private/object"));
    world.note(format!("close {prefix}, empty it, and fill it again"));
    world.create_home(&bucket, 0o755).await?;
    ask(world, &format!("PUT {object}"), &["--data-binary", "first"])?;
    world.ann.change(&prefix, Changes::new().mode(0o700)).await?;
    ask(world, &format!("DELETE {object}"), &[])?;
    ask(world, &format!("PUT {object}"), &["--data-binary", "second"])?;
    world.check_private(&object).await
}
