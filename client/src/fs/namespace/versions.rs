//! Lists, removes and restores the versions of files, and sets their retention.

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_types::pb;
use gfs_types::versions::{VersionId, Versioning};

use crate::fs::{Content, Error, ErrorKind, Gfs, Result, impl_into_future};
use crate::namespace::versions::{FileVersion, VersionPage};
use crate::state::core::Core;
use crate::values::address::At;
use crate::values::attributes::Attributes;
use crate::values::versions::{ObjectLock, Retention};

use std::sync::Arc;

/// [`Gfs::file_version`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct LookUpVersion {
    fs: Gfs,
    at: At,
    request: pb::LookVersionRequest,
}

impl LookUpVersion {
    /// Also fetches an extended attribute of the file. Up to four can be fetched.
    pub fn extended(mut self, name: impl Into<String>) -> Self {
        self.request.extended.push(name.into());
        self
    }
    async fn run(self) -> Result<FileVersion> {
        let request = &self.request;
        let look = |core: Arc<Core>, at| async move { core.masters.look_up_version(at, request).await };
        self.fs.read_in_group(&self.at, look).await
    }
}
impl_into_future!(LookUpVersion -> FileVersion);

/// [`Gfs::old_versions`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct OldVersions {
    fs: Gfs,
    at: At,
    request: pb::ListVersionsRequest,
}

impl OldVersions {
    setters! {
        /// Only keys that begin with this.
        pub fn prefix(self, prefix: impl Into<String>) =>
            (self.request.prefix, self.request.is_one_key) = (prefix.into(), false);
        /// Only this key.
        pub fn key(self, key: impl Into<String>) =>
            (self.request.prefix, self.request.is_one_key) = (key.into(), true);
        /// Leaves out the keys that contain this text after the prefix. [`OldVersions::page`] reports their beginnings instead.
        pub fn delimiter(self, delimiter: impl Into<String>) => self.request.delimiter = delimiter.into();
    }
    /// Starts after all versions of this key, or after the common prefix that it belongs to. With a version, starts after
    /// that one; or with the newest old version of the key, if that one is current or gone.
    pub fn after(mut self, key: impl Into<String>, version: impl Into<Option<VersionId>>) -> Self {
        let request = &mut self.request;
        (request.after_key, request.after_version, request.after_order) =
            (key.into(), version.into().map(Into::into), 0);
        self
    }
    /// Starts with the versions of this key whose [`FileVersion::order`] is lower.
    pub fn after_order(mut self, key: impl Into<String>, order: u64) -> Self {
        let request = &mut self.request;
        (request.after_key, request.after_version, request.after_order) = (key.into(), None, order);
        self
    }
    setters! {
        /// Also fetches an extended attribute of each file, if its value is at most 1 KiB long. Up to four can be fetched.
        pub fn extended(self, name: impl Into<String>) => self.request.extended.push(name.into());
        /// Only the versions, markers and common prefixes that the modes of files and directories show to everybody.
        pub fn only_public(self) => self.request.only_public = true;
        /// How many versions and common prefixes a page has at most: up to 1,000, which is the default.
        pub fn page_size(self, versions: u32) => self.request.limit = versions;
    }

    /// The first page. It may be shorter than asked for, but is empty only at the end of the list.
    ///
    /// # Errors
    /// As [`Gfs::old_versions`].
    pub async fn page(mut self) -> Result<VersionPage> {
        self.next_page().await
    }
    /// The versions one after the other. Versions may be removed meanwhile.
    pub fn stream(self) -> BoxStream<'static, Result<FileVersion>> {
        let pages = stream::try_unfold(Some(self), |list| async move {
            let Some(mut list) = list else { return Ok::<_, Error>(None) };
            let page = list.next_page().await?;
            Ok(Some((stream::iter(page.versions.into_iter().map(Ok)), page.more.then_some(list))))
        });
        pages.try_flatten().boxed()
    }

    async fn next_page(&mut self) -> Result<VersionPage> {
        let request = &self.request;
        let list = self.fs.read_in_group(&self.at, |core, at| async move {
            core.masters.list_versions(at, request.clone()).await
        });
        let (page, next) = list.await?;
        self.request = next;
        Ok(page)
    }
    async fn run(self) -> Result<Vec<FileVersion>> {
        self.stream().try_collect().await
    }
}
impl_into_future!(OldVersions -> Vec<FileVersion>);

/// [`Gfs::remove_version`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct RemoveVersion {
    fs: Gfs,
    at: At,
    request: pb::RemoveVersionRequest,
}

impl RemoveVersion {
    setters! {
        /// Fails with [`Changed`](ErrorKind::Changed) if the version is the latest of its path.
        pub fn only_if_old(self) => self.request.only_if_old = true;
        /// Fails with [`Changed`](ErrorKind::Changed) if its path has other versions.
        pub fn only_if_alone(self) => self.request.only_if_alone = true;
        /// Removes the version in spite of a governance retention. Only for administrators and gateways.
        pub fn bypass_governance(self) => self.request.bypasses_governance = true;
        /// Gives an extended attribute to the directories that are made again for the next version.
        pub fn extended_for_directories(self, name: impl Into<String>, value: impl Into<Content>) =>
            self.request.for_directories.push(pb::Extended { name: name.into(), value: value.into().0 });
    }
    async fn run(self) -> Result<()> {
        let request = &self.request;
        let remove = |core: Arc<Core>, at: At| async move {
            let request =
                pb::RemoveVersionRequest { at: Some(at.to_request_address(false)?), ..request.clone() };
            core.masters.change_upgraded_and_observe(change_rpc!(versions.remove(request))).await
        };
        self.fs.change_in_group(&self.at, remove).await
    }
}
impl_into_future!(RemoveVersion -> ());

/// [`Gfs::retain`] with its options. What no option names stays as it is.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Retain {
    fs: Gfs,
    at: At,
    request: pb::RetainRequest,
}

impl Retain {
    /// Sets the retention, or ends it with `None`.
    pub fn retention(mut self, retention: impl Into<Option<Retention>>) -> Self {
        self.request.retention = retention.into().map(Retention::to_message);
        self.request.ends_retention = self.request.retention.is_none();
        self
    }
    setters! {
        /// Begins or ends the legal hold.
        pub fn legal_hold(self, is_on: bool) => self.request.legal_hold = Some(is_on);
        /// Allows to shorten or end a governance retention, or to change its mode. Only for administrators and gateways.
        pub fn bypass_governance(self) => self.request.bypasses_governance = true;
        /// Changes this version instead of the current one.
        pub fn version(self, version: impl Into<Option<VersionId>>) =>
            self.request.version = version.into().map(Into::into);
    }
    async fn run(self) -> Result<Attributes> {
        let request = &self.request;
        let retain = |core: Arc<Core>, at: At| async move {
            let request = pb::RetainRequest { at: Some(at.to_request_address(false)?), ..*request };
            core.masters.change_entry(change_rpc!(versions.retain(request))).await
        };
        self.fs.change_in_group(&self.at, retain).await
    }
}
impl_into_future!(Retain -> Attributes);

impl Gfs {
    /// The directory that keeps the versions of this path: the one at the path, or one above it. The path need not exist.
    ///
    /// # Errors
    /// [`PermissionDenied`](ErrorKind::PermissionDenied) if a directory on the way is closed.
    pub async fn directory_with_versions(&self, mut path: &str) -> Result<Option<Attributes>> {
        let mut directory = loop {
            match self.attributes(if path.is_empty() { "/" } else { path }).await {
                Ok(entry) if entry.is_directory() => break entry,
                Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WrongType) => {
                    return Err(error);
                }
                Ok(_) | Err(_) => {}
            }
            let Some((above, _)) = path.rsplit_once('/') else { return Ok(None) };
            path = above;
        };
        // By ids, because the path may lead through links.
        while directory.versioning == Versioning::Off {
            let Some(parent) = directory.parent.filter(|_| !directory.is_volume_top()) else {
                return Ok(None);
            };
            directory = match self.attributes(parent).await {
                // A confined token can't look above its directory.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(None),
                above => above?,
            };
        }
        Ok(Some(directory))
    }

    /// Sets whether a directory keeps the files that are replaced or removed below it. Its owner may do this.
    ///
    /// # Errors
    /// [`InvalidInput`](ErrorKind::InvalidInput) if a directory above or below has versions, or the directory is locked;
    /// [`NotEmpty`](ErrorKind::NotEmpty) for `Off` while it has old versions.
    pub async fn set_versioning(
        &self,
        directory: impl Into<At>,
        versioning: Versioning,
    ) -> Result<Attributes> {
        let versioning = Some(pb::Versioning::from(versioning).into());
        let request = pb::ConfigureVersionsRequest { versioning, ..Default::default() };
        self.configure_versions(directory.into(), &request).await
    }

    /// Gives an empty directory versions and an object lock, or changes the settings of its lock. A lock can't be taken
    /// away. Only administrators and gateways may do this.
    ///
    /// # Errors
    /// [`NotEmpty`](ErrorKind::NotEmpty); [`InvalidInput`](ErrorKind::InvalidInput) if the default retention is 0 or
    /// longer than the longest, or as for [`Gfs::set_versioning`].
    pub async fn set_object_lock(&self, directory: impl Into<At>, lock: ObjectLock) -> Result<Attributes> {
        let request = pb::ConfigureVersionsRequest { lock: Some(lock.to_message()), ..Default::default() };
        self.configure_versions(directory.into(), &request).await
    }

    async fn configure_versions(&self, at: At, request: &pb::ConfigureVersionsRequest) -> Result<Attributes> {
        self.change_in_group(&at, |core, at| async move {
            let request = pb::ConfigureVersionsRequest { at: Some(at.to_request_address(true)?), ..*request };
            core.masters.change_entry(change_rpc!(versions.configure(request))).await
        })
        .await
    }

    /// One version of a path, or with `None` the latest: the current file, or the marker that has deleted it. The
    /// directories of the path need not exist any more.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound).
    pub fn file_version(&self, at: impl Into<At>, version: impl Into<Option<VersionId>>) -> LookUpVersion {
        let request =
            pb::LookVersionRequest { version: version.into().map(Into::into), ..Default::default() };
        LookUpVersion { fs: self.clone(), at: at.into(), request }
    }

    /// All versions of a path, the newest first. Empty if it has none, and no file is there.
    ///
    /// # Errors
    /// [`PermissionDenied`](ErrorKind::PermissionDenied) if the user may not search its directories.
    pub async fn versions(&self, path: &str) -> Result<Vec<FileVersion>> {
        let (directory, name) = path.rsplit_once('/').unwrap_or_default();
        let current = match self.file_version(path, None).await {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            latest => Some(latest?).filter(|latest| !latest.is_marker()),
        };
        let old = self.old_versions(if directory.is_empty() { "/" } else { directory }).key(name).await?;
        // The file may have become an old version between the two calls.
        let current = current.filter(|current| old.iter().all(|version| version.id != current.id));
        Ok(current
            .into_iter()
            .map(|current| FileVersion { key: name.to_owned(), ..current })
            .chain(old)
            .collect())
    }

    /// The old versions and the delete markers below a directory, without the current files. They are sorted by the bytes
    /// of their keys, and the newest of a key comes first. The directory is one with versions or lies below it, and need not
    /// exist any more; for other directories the list is empty. The time for a page does not depend on the number of versions.
    ///
    /// # Errors
    /// [`PermissionDenied`](ErrorKind::PermissionDenied) if the user may not search the directory.
    pub fn old_versions(&self, directory: impl Into<At>) -> OldVersions {
        OldVersions { fs: self.clone(), at: directory.into(), request: pb::ListVersionsRequest::default() }
    }

    /// Deletes a path as S3 does: adds a delete marker even if no file is there, and returns the marker's id.
    ///
    /// # Errors
    /// [`InvalidInput`](ErrorKind::InvalidInput) if no directory above the path has versions.
    pub async fn mark_deleted(&self, at: impl Into<At>) -> Result<VersionId> {
        self.change_in_group(&at.into(), |core, at| async move {
            let request = pb::MarkDeletedRequest { request: None, at: Some(at.to_request_address(false)?) };
            let reply =
                core.masters.change_upgraded(core.timeout(), change_rpc!(versions.mark(request))).await?;
            core.masters.observe_rev(reply.rev);
            Ok(reply.marker.unwrap_or_default().into())
        })
        .await
    }

    /// Removes one version of a path: a file goes to the trash. If it was the latest version, the next one takes its place in
    /// the same step, and its directories are made again if they are gone. The owner of the directory that has versions may
    /// do this.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`Protected`](ErrorKind::Protected) under a retention or a legal hold;
    /// [`InvalidInput`](ErrorKind::InvalidInput) if no directory above the path has versions.
    pub fn remove_version(&self, at: impl Into<At>, version: VersionId) -> RemoveVersion {
        let request = pb::RemoveVersionRequest { version: Some(version.into()), ..Default::default() };
        RemoveVersion { fs: self.clone(), at: at.into(), request }
    }

    /// Makes an old version the current file, and the file that is there an old version. With `None`, brings back the file
    /// that was deleted last. Missing directories are made again.
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`WrongType`](ErrorKind::WrongType) for a delete marker;
    /// [`AlreadyExists`](ErrorKind::AlreadyExists) with `None` if a file is there;
    /// [`InvalidInput`](ErrorKind::InvalidInput) if no directory above the path has versions.
    pub async fn restore_version(
        &self,
        at: impl Into<At>,
        version: impl Into<Option<VersionId>>,
    ) -> Result<Attributes> {
        let version = version.into().map(Into::into);
        self.change_in_group(&at.into(), |core, at| async move {
            let at = Some(at.to_request_address(false)?);
            let request = pb::RestoreVersionRequest { request: None, at, version };
            core.masters.change_entry(change_rpc!(versions.restore(request))).await
        })
        .await
    }

    /// Sets the retention or the legal hold of a file in a locked directory. A new file takes both from its
    /// [`Changes`](crate::fs::Changes::retention).
    ///
    /// # Errors
    /// [`NotFound`](ErrorKind::NotFound); [`Protected`](ErrorKind::Protected) if a retention would get weaker;
    /// [`InvalidInput`](ErrorKind::InvalidInput) outside of locked directories, or for a date that is past or too far ahead.
    pub fn retain(&self, at: impl Into<At>) -> Retain {
        Retain { fs: self.clone(), at: at.into(), request: pb::RetainRequest::default() }
    }
}
