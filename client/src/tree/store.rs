//! Stores whole files in the group that has their name.

use std::sync::Arc;

use gfs_transport::outcome::ignore_doubt;
use gfs_types::path::UNFINISHED_PREFIX;
use gfs_types::{Error, Result};
use tokio::io::AsyncRead;

use crate::file::open_file::OpenFile;
use crate::state::core::Core;
use crate::state::session::scope::is_unfenced_change;
use crate::transfer::replace_plan::{StorePlan, UploadOptions};
use crate::transfer::small_files::read_up_to_draft_limit;
use crate::transfer::whole_files::{TransferError, UnfinishedFile};
use crate::tree::route::{Effect, Route, may_be_elsewhere, unless_removed};
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// A file under its hidden name.
pub(crate) struct BegunFile {
    pub(crate) unfinished: UnfinishedFile,
    pub(crate) file: OpenFile,
    /// The address of the finished file in the group of `file`.
    pub(crate) at: At,
}

impl Core {
    /// As [`Core::store_file`], in any group.
    pub(crate) async fn store_in_tree(
        self: &Arc<Self>,
        mut source: impl AsyncRead + Unpin,
        at: &At,
        options: &UploadOptions,
        mut progress: impl FnMut(u64),
    ) -> Result<(u64, Option<Attributes>), TransferError> {
        // Fail early: check the name before reading the source.
        at.sibling(UNFINISHED_PREFIX)?;
        let start = read_up_to_draft_limit(&mut source).await.map_err(TransferError::Local)?;
        let mut route = Route::new(self, at);
        loop {
            let core = route.core().await?;
            let attempt = async {
                match core.store_started_file(&start, &mut source, route.at(), options, &mut progress).await {
                    Err(TransferError::Gfs(error)) => Err(error),
                    stored => Ok(stored),
                }
            };
            match unless_removed(&core, Effect::Changes, attempt).await {
                Err(error) if may_be_elsewhere(&error) => {
                    Box::pin(relocate(&mut route, &core, options, error)).await?
                }
                stored => return stored?,
            }
        }
    }

    /// Makes the hidden file for a file that is written in parts.
    pub(crate) async fn begin_in_tree(
        self: &Arc<Self>,
        at: &At,
        options: &UploadOptions,
    ) -> Result<BegunFile> {
        let mut route = Route::new(self, at);
        loop {
            let core = route.core().await?;
            let attempt = async {
                let mut plan = StorePlan::new(&core, route.at(), options);
                plan.look_up_replaced_file().await?;
                let mut unfinished = UnfinishedFile::new(&core, &plan.target)?;
                let file = ignore_doubt(unfinished.create(&mut plan)).await?;
                Ok(BegunFile { unfinished, file, at: route.at().clone() })
            };
            match unless_removed(&core, Effect::Changes, attempt).await {
                Err(error) if may_be_elsewhere(&error) => {
                    Box::pin(relocate(&mut route, &core, options, error)).await?
                }
                begun => return begun,
            }
        }
    }
}

/// Finds the group for the next attempt. The path in the refusal is of no use: it may be that of the hidden name, or of
/// the directory.
async fn relocate(
    route: &mut Route<'_>,
    refusing: &Core,
    options: &UploadOptions,
    refusal: Error,
) -> Result<()> {
    match route.locate(false).await {
        Ok(link) if link.is_symlink() && options.keeps_attributes => drop(route.locate(true).await?),
        Ok(_) | Err(Error::NotFound { .. }) => {}
        Err(error) => return Err(error),
    }
    if is_unfenced_change(&refusal) && route.group() == refusing.group {
        return Err(refusal);
    }
    route.count_detour(refusing.group).await
}
