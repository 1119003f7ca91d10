//! Delegated directories, in which a client makes files before the masters know them.

use crate::fs::{At, Attributes, Changes, Content, EntryId, Error, File, Gfs, Result, run_change};
use crate::transfer::delegated_directory::DirectoryDelegation;

/// A directory to which only this client can add names. Dropping the value gives the directory back.
///
/// Other clients that want to add a name wait until the directory is given back: see [`Claim::wait_until_wanted`].
#[derive(Debug)]
pub struct Claim {
    inner: DirectoryDelegation,
    /// Keeps the login fresh.
    _fs: Gfs,
}

impl Gfs {
    /// Acquires the delegation of a directory, to make many small files there with one request each. Returns `None` if
    /// another client holds the delegation.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound), [`Unsupported`](crate::fs::ErrorKind::Unsupported).
    pub async fn claim(&self, directory: EntryId) -> Result<Option<Claim>> {
        let claimed = self
            .change_in_group(&directory.into(), |core, _| async move { core.claim(directory).await })
            .await?;
        Ok(claimed.map(|inner| Claim { inner, _fs: self.clone() }))
    }

    /// Makes a directory, and acquires its delegation in the same request if that is possible.
    ///
    /// # Errors
    /// As [`Gfs::make`].
    #[doc(hidden)]
    pub async fn make_and_claim(
        &self,
        at: impl Into<At>,
        changes: &Changes,
    ) -> Result<(Attributes, Option<Claim>)> {
        let (made, claimed) =
            self.change_in_group(&at.into(), |core, at| async move {
                core.make_and_claim(at, changes.clone()).await
            })
            .await?;
        Ok((made, claimed.map(|inner| Claim { inner, _fs: self.clone() })))
    }
}

impl Claim {
    /// The delegated directory.
    pub fn directory(&self) -> EntryId {
        self.inner.directory
    }
    /// Whether the directory had no entries when it was delegated.
    pub fn was_empty(&self) -> bool {
        self.inner.was_empty
    }
    /// Whether the delegation still holds, and no other client is waiting to add a name.
    pub fn is_valid(&self) -> bool {
        self.inner.is_valid()
    }
    /// Waits until another client wants to add a name to the directory, or the delegation is lost.
    pub async fn wait_until_wanted(&self) {
        self.inner.wait_until_wanted().await;
    }

    /// Makes a file locally; [`File::publish`] tells the masters later. The caller must have seen, since the delegation
    /// began, that the name is free. Returns `None` if the delegation is not valid, or no reserved file id is left.
    ///
    /// # Errors
    /// [`InvalidInput`](crate::fs::ErrorKind::InvalidInput) if the name is not allowed.
    pub fn create_unpublished(&self, name: &str, changes: &Changes) -> Result<Option<(File, Attributes)>> {
        let created = self
            .inner
            .create_unpublished(name, changes)
            .map_err(|cause| Error::from(cause).with_path(name))?;
        Ok(created.map(|(file, attributes)| (File::without_attributes(file, name), attributes)))
    }
}

impl File {
    /// Gives a file from [`Claim::create_unpublished`] its name, attributes and content in one step, also after the
    /// delegation was dropped. If the content is too long for that, or a chunkserver fails, the file is made empty: the
    /// length in the result shows this.
    ///
    /// # Errors
    /// [`AlreadyExists`](crate::fs::ErrorKind::AlreadyExists) if the delegation was lost, and another client has used
    /// the name; [`Full`](crate::fs::ErrorKind::Full).
    pub async fn publish(
        &self,
        directory: EntryId,
        name: &str,
        changes: &Changes,
        content: impl Into<Content>,
    ) -> Result<Attributes> {
        let content = content.into().0;
        run_change(
            name,
            self.inner.publish_with_content_or_empty(&(directory, name).into(), changes, &content),
        )
        .await
    }
}
