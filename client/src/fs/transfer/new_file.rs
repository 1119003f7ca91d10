//! Files that nobody sees before they are finished.

use std::ops::Deref;

use gfs_transport::outcome;

use super::upload::{OverwriteOptions, store_options};
use crate::file::write::sync_written_chunks;
use crate::fs::{File, Gfs, Result, impl_into_future, run_change};
use crate::transfer::replace_plan::{StorePlan, UploadOptions};
use crate::transfer::whole_files::{UnfinishedFile, explain_late_detour};
use crate::tree::store::BegunFile;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::changes::Changes;

/// [`Gfs::begin_file`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct BeginFile {
    fs: Gfs,
    at: At,
    changes: Changes,
    existing: OverwriteOptions,
    parents: bool,
}

impl BeginFile {
    store_options!();

    async fn run(self) -> Result<NewFile> {
        let Self { fs, at, changes, existing, parents } = self;
        let options = existing.upload_options(changes, parents)?;
        let path = at.to_string();
        let BegunFile { unfinished, file, at } =
            run_change(&path, fs.core().begin_in_tree(&at, &options)).await?;
        Ok(NewFile { fs, file: File::without_attributes(file, &path), unfinished, at, options })
    }
}
impl_into_future!(BeginFile -> NewFile);

/// A new file that gets its name when it is finished. Write it as any [`File`], then call [`NewFile::finish`]. If the
/// value is dropped before, the file is removed.
#[derive(Debug)]
pub struct NewFile {
    fs: Gfs,
    file: File,
    unfinished: UnfinishedFile,
    /// The file's address, as it is sent to the group of masters that has the file.
    at: At,
    options: UploadOptions,
}

impl Deref for NewFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl NewFile {
    /// Removes the file, and waits some seconds at most until it is gone. Dropping the value only starts the removal,
    /// which the end of the program can cut short.
    pub async fn discard(self) {
        self.unfinished.remove().await;
    }

    /// Gives the file its name and its attributes, in one step. End all writes before.
    ///
    /// # Errors
    /// As [`Gfs::write`]. The file is removed then.
    pub async fn finish(self) -> Result<Attributes> {
        let Self { fs, file, mut unfinished, at, options } = self;
        let finished = run_change(file.path(), async {
            let length = outcome::ignore_doubt(async {
                sync_written_chunks(&file.inner).await?;
                file.inner.len().await
            });
            let length = length.await?;
            let mut plan = StorePlan::new(&file.inner.core, &at, &options);
            let published = async {
                plan.look_up_replaced_file().await?;
                unfinished.publish(&mut plan, length).await
            };
            published.await.map_err(|error| explain_late_detour(error, &at))
        });
        let finished = finished.await;
        match finished {
            Ok(Some(finished)) => Ok(finished),
            // Older masters don't return the attributes.
            Ok(None) => fs.attributes(at).await,
            Err(error) => {
                unfinished.remove().await;
                Err(error)
            }
        }
    }
}

impl Gfs {
    /// Begins a file that is written in parts, in any order, and that nobody sees before it is finished. For content
    /// that is at hand, or can be read in order, [`Gfs::write`] and [`Gfs::upload`] are simpler.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// let new = fs.begin_file("/table").await?;
    /// new.write_at(4096, "data").await?;
    /// new.write_at(0, "an index").await?;
    /// new.finish().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Gfs::write`].
    pub fn begin_file(&self, at: impl Into<At>) -> BeginFile {
        BeginFile {
            fs: self.clone(),
            at: at.into(),
            changes: Changes::new(),
            existing: OverwriteOptions::default(),
            parents: false,
        }
    }
}
