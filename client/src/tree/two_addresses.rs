//! Renames, hard links and copies, which need both of their addresses in one group.

use std::sync::Arc;

use gfs_types::volume::Group;
use gfs_types::{Error, Result};

use crate::state::core::Core;
use crate::state::session::scope::is_unfenced_change;
use crate::tree::route::{Effect, Route, may_be_elsewhere, unless_removed};
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// The addresses of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ends<'a> {
    pub(crate) source: &'a At,
    pub(crate) target: &'a At,
    /// Whether the call may replace what is at the target.
    pub(crate) replaces: bool,
}

impl Core {
    /// Makes a change in the group that has both addresses. `call` gets its `Core`, the source and the target.
    pub(crate) async fn route_both<T, F>(
        self: &Arc<Self>,
        ends: Ends<'_>,
        call: impl Fn(Arc<Self>, At, At) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let (mut source, mut target) = (Route::new(self, ends.source), Route::new(self, ends.target));
        // Each round but the first counts as a detour, and those are limited.
        loop {
            if source.group() != target.group() {
                Box::pin(self.locate_both(ends, &mut source, &mut target)).await?;
            }
            let core = source.core().await?;
            let attempt = call(core.clone(), source.at().clone(), target.at().clone());
            let refusal = match unless_removed(&core, Effect::Changes, attempt).await {
                Err(error) if may_be_elsewhere(&error) => error,
                answer => return answer,
            };
            Box::pin(self.locate_both(ends, &mut source, &mut target)).await?;
            if is_unfenced_change(&refusal) && source.group() == core.group {
                return Err(refusal);
            }
            Box::pin(source.count_detour(core.group)).await?;
        }
    }

    /// Follows both addresses to their ends, and fails unless these are in one group.
    async fn locate_both(
        self: &Arc<Self>,
        ends: Ends<'_>,
        source: &mut Route<'_>,
        target: &mut Route<'_>,
    ) -> Result<()> {
        // Guard crosses_by_name: a symbolic link can lead both into one group, and an old list can part them.
        let moved = source.locate(ends.source.is_followed()).await?;
        let replaced = match target.locate(ends.target.is_followed()).await {
            Err(Error::NotFound { .. }) => None,
            found => Some(found?),
        };
        if source.group() == target.group() {
            return Ok(());
        }
        // Guard copied_volume: after `CrossesVolumes`, `mv` would copy the whole volume and empty it.
        if let Some(volume) = self.volume_held_by(&moved).await? {
            return Err(self.holds_volume_error(ends.source, volume));
        }
        Err(match replaced.filter(Attributes::is_volume_top) {
            Some(_) if ends.replaces => self.holds_volume_error(ends.target, target.group()),
            Some(_) => Error::AlreadyExists { path: ends.target.to_string() },
            None => Error::CrossesVolumes {
                source_path: ends.source.to_string(),
                target_path: ends.target.to_string(),
            },
        })
    }

    /// The volume whose top this entry is, or one that is below it.
    async fn volume_held_by(self: &Arc<Self>, entry: &Attributes) -> Result<Option<Group>> {
        let group = self.group_of_id(entry.id.raw());
        if !group.is_root() || !entry.is_directory() {
            return Ok(entry.is_volume_top().then_some(group));
        }
        match self.own_usage_and_volumes(&entry.into()).await {
            // Whoever may not list the directory can't copy it either.
            Err(Error::Denied { .. }) => Ok(None),
            usage => Ok(usage?.volumes.first().copied()),
        }
    }

    fn holds_volume_error(&self, at: &At, group: Group) -> Error {
        let volume =
            self.volumes.find(group).map_or_else(|| group.to_string(), |volume| volume.path.to_string());
        Error::HoldsVolume { path: at.to_string(), volume }
    }
}
