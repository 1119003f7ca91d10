//! The top directory of a volume that is being filled. It is closed to users, and has a mark that names the source and the run.

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Attributes, Changes, EntryId, Gfs};
use gfs_proto::random::{Random, SystemRandom};

use super::Named;
use super::attributes::{Quota, settings_of};
use crate::copy::tree::wanted::Wanted;
use crate::exit::{self, IfFound, error_with_advice};

/// The extended attribute with the mark: `SOURCE_ID RUN`. Only administrators can set it.
const MARK: &str = "trusted.gfs.fill";
/// Stands for the run once the volume is open.
const DONE: &str = "done";
const CLOSED_MODE: u32 = 0o700;

pub(super) struct ClosedTop {
    fs: Gfs,
    pub(super) id: EntryId,
    pub(super) path: String,
    mark: String,
}

pub(super) enum Closing {
    Closed(ClosedTop),
    /// An earlier run has opened the volume, and was killed before it could say so.
    AlreadyFilled,
}

impl ClosedTop {
    /// Closes an empty volume, or takes over from an earlier run with the same source.
    pub(super) async fn close(fs: &Gfs, volume: &Named, source: &Named) -> Result<Closing> {
        let (id, path) = (volume.entry.id, &volume.path);
        let top = fs.attributes_with_extended(id, &[MARK]).await?;
        let earlier = top.extended.get(MARK).map(|mark| String::from_utf8_lossy(mark).into_owned());
        let prefix = format!("{} ", source.entry.id.raw());
        let earlier_run = earlier.as_deref().and_then(|mark| mark.strip_prefix(&prefix));
        if earlier_run == Some(DONE) {
            fs.remove_extended(id, MARK).await.if_found()?;
            return Ok(Closing::AlreadyFilled);
        }
        // Guard fill_deletes_foreign: a round removes all that the source lacks.
        let is_ours = earlier_run.is_some() && is_closed(&top);
        if !is_ours && fs.list(id).page_size(1).stream().try_next().await?.is_some() {
            let what = match (&earlier, earlier_run) {
                (None, _) => format!("{path} is not empty"),
                (Some(_), None) => format!("{path} was being filled from another directory"),
                (Some(_), Some(_)) => format!("{path} was opened to users before it was filled"),
            };
            let step = "only an empty volume can be filled: remove its content if you don't need it";
            return Err(error_with_advice(exit::EXISTS, what, step));
        }
        let mark = format!("{prefix}{:016x}", SystemRandom.bits64());
        let mut changes = Changes::new().mode(CLOSED_MODE).extended(MARK, mark.clone());
        if top.owner.is_some() {
            changes = changes.owner(0);
        }
        // The files that are copied must inherit the same settings as their originals.
        fs.change(id, changes.and(settings_of(&source.entry))).if_unchanged(&top).await?;
        Ok(Closing::Closed(Self { fs: fs.clone(), id, path: path.clone(), mark }))
    }

    /// Call this before an entry that exists is changed or removed. Another run may have opened the volume to its users.
    pub(super) async fn check_still_ours(&self) -> Result<Attributes> {
        let top = self.fs.attributes_with_extended(self.id, &[MARK]).await?;
        if is_closed(&top) && top.extended.get(MARK).is_some_and(|mark| mark == self.mark.as_bytes()) {
            return Ok(top);
        }
        let what = format!(
            "this command can't go on filling {}: either another `gfs volume fill` has taken over, or the volume was opened to users meanwhile",
            self.path
        );
        Err(error_with_advice(exit::OTHER, what, "if another fill is running, let it finish"))
    }

    /// Gives the top directory the attributes of the source.
    pub(super) async fn open(&self, source: &Named) -> Result<()> {
        let fs = &self.fs;
        let entry = fs.attributes(source.entry.id).await?;
        let mut changes =
            Wanted { extended: fs.extended(entry.id).await?, ..Wanted::like(&entry) }.to_changes();
        if let Some(quota) = Quota::of(fs, entry.id).await? {
            changes = changes.and(quota.to_changes());
        }
        // Guard opened_and_marked: after a kill between two steps, the next run would remove what users have added.
        let changes = changes.and(settings_of(&entry)).extended(MARK, format!("{} {DONE}", entry.id.raw()));
        fs.change(self.id, changes).if_unchanged(&self.check_still_ours().await?).await?;
        fs.remove_extended(self.id, MARK).await.if_found()?;
        Ok(())
    }
}

fn is_closed(top: &Attributes) -> bool {
    top.mode == CLOSED_MODE && top.owner.unwrap_or(0) == 0
}
