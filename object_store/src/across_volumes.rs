//! Copies and renames between volumes, where the masters can do neither: the content goes through this client.

use gfs_client::fs::{self, At, Changes, ErrorKind, Gfs};

/// The mode bits that a copy gets.
const PERMISSIONS: u32 = 0o777;

/// What happens to an object at the target.
#[derive(Debug)]
pub(super) enum Existing {
    Refuse,
    /// With the mode, owner and group of the file that is there.
    Replace(Option<Changes>),
}

/// Stores a copy with the mode and the users' attributes of the source. It appears in one step.
pub(super) async fn stream_copy(fs: &Gfs, source: &str, target: &str, existing: Existing) -> fs::Result<()> {
    let (file, seen) = fs.open_to_read(source).await?;
    let extended = fs.extended(seen.id).await?.into_iter().filter(|(name, _)| name.starts_with("user."));
    let changes = Changes::new().mode(seen.mode & PERMISSIONS);
    let changes = extended.fold(changes, |changes, (name, value)| changes.extended(name, value));
    let upload =
        fs.upload(target, file.reader_within(0..seen.length.unwrap_or(0))).parents().changes(changes);
    match existing {
        Existing::Refuse => upload.only_new().await.map(drop),
        Existing::Replace(kept) => upload.fresh().changes(kept.unwrap_or_default()).await.map(drop),
    }
}

/// Copies an object, then deletes it. After a failure it can be at both places, but never at none.
pub(super) async fn stream_move(fs: &Gfs, source: &str, target: &str, existing: Existing) -> fs::Result<()> {
    let moved = fs.attributes(At::from(source).itself()).await?.id;
    stream_copy(fs, source, target, existing).await?;
    match fs.remove(source).if_id(moved).await {
        // Another client has replaced or deleted the source meanwhile. Its new object stays.
        Err(error) if matches!(error.kind(), ErrorKind::Changed | ErrorKind::NotFound) => Ok(()),
        removed => removed,
    }
}
