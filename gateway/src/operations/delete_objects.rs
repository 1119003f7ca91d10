//! `DeleteObject` and `DeleteObjects`. Deleted objects go to the trash, or become old versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use gfs_client::fs::{At, Attributes, Changes, Error, VersionId, Versioning};
use s3s::dto::{
    self, DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject,
    ETagCondition,
};
use s3s::{S3Result, s3_error};

use crate::auth::request_context::{Gateway, RequestContext};
use crate::error::{failed_with, no_such_key, precondition_failed, retry_on_conflict, to_s3_error};
use crate::mapping::object_paths::{ObjectAddress, normalize_key};
use crate::mapping::stored_metadata::{CONTENT, DIRECTORY, DirectoryKind, etag_of};
use crate::mapping::versions::parse_version_id;
use crate::mapping::{symlinks, volumes};
use crate::operations::versions::remove::{Deleted, Deletion};
use crate::s3s_fixes::responses::to_xml_safe;
use crate::storage::object_store::{HeadersAndTags, etag_matches, too_many_conflicts};

/// Maximum number of concurrent deletions for one request.
const DELETIONS: usize = 16;
/// Maximum number of keys in one request, as in S3.
const KEYS_MAX: usize = 1000;
/// How many times a deletion is tried if the object keeps changing between the check and the deletion.
const ATTEMPTS: u32 = 16;

impl Gateway {
    pub(crate) async fn delete_object(
        &self,
        context: &RequestContext,
        input: DeleteObjectInput,
    ) -> S3Result<DeleteObjectOutput> {
        let version = parse_version_id(input.version_id.as_deref())?;
        let address = self.store.root.address_of(&input.bucket, &input.key);
        // A script with an unset variable wants to remove an old version, not to hide the current one.
        if input.version_id.as_deref() == Some("")
            && self.versions_of_bucket(&address.bucket).await?.versioning != Versioning::Off
        {
            return Err(s3_error!(InvalidArgument, "versionId is empty: name a version, or leave it out"));
        }
        let parents = address.parent_paths().into_iter().collect();
        if let Some(link) = symlinks::select_symlinks(&self.store.fs, parents).await?.first() {
            return Err(symlinks::behind_link_error(link));
        }
        let deletion = Deletion {
            address: &address,
            version,
            condition: input.if_match.as_ref(),
            wants_bypass: input.bypass_governance_retention == Some(true),
        };
        let deleted = self.delete(context, deletion, None).await?;
        if deleted.has_removed {
            self.remove_empty_implied_directories(address.parent_paths()).await;
        }
        Ok(DeleteObjectOutput {
            delete_marker: deleted.marker.map(|_| true),
            version_id: version.or(deleted.marker).map(|id| id.to_string()),
            request_charged: None,
        })
    }

    /// Deletes an object or a version. `versioning` is that of the bucket, if the caller knows it.
    async fn delete(
        &self,
        context: &RequestContext,
        deletion: Deletion<'_>,
        versioning: Option<Versioning>,
    ) -> S3Result<Deleted> {
        let address = deletion.address;
        let has_versions = || async move {
            let versioning = match versioning {
                Some(known) => known,
                None => self.versions_of_bucket(&address.bucket).await?.versioning,
            };
            S3Result::<bool>::Ok(versioning != Versioning::Off && !address.is_directory())
        };
        if let Some(id) = deletion.version
            && (has_versions().await? || id != VersionId::Null)
        {
            let deleted = Box::pin(self.remove_version(context, &deletion, id)).await?;
            if deleted.has_removed || Box::pin(self.open_link_as_version(address, id)).await?.is_none() {
                return Ok(deleted);
            }
            return self.remove_if_present(address, deletion.condition).await;
        }
        let mut deleted = self.remove_if_present(address, deletion.condition).await?;
        if !deleted.has_removed && has_versions().await? {
            deleted.marker = Box::pin(self.mark_missing_object(address)).await?;
        }
        Ok(deleted)
    }

    pub(crate) async fn delete_objects(
        &self,
        context: &RequestContext,
        input: DeleteObjectsInput,
    ) -> S3Result<DeleteObjectsOutput> {
        let objects = input.delete.objects;
        if objects.is_empty() || objects.len() > KEYS_MAX {
            return Err(s3_error!(MalformedXML, "the request must contain 1 to {KEYS_MAX} keys"));
        }
        let versioning =
            self.versions_of_bucket(&self.store.root.bucket_path(&input.bucket)).await?.versioning;
        let wants_bypass = input.bypass_governance_retention == Some(true);
        let parents = objects.iter().flat_map(|object| {
            self.store.root.address_of(&input.bucket, &normalize_key(&object.key)).parent_paths()
        });
        let links = &symlinks::select_symlinks(&self.store.fs, parents.collect()).await?;
        let deletions = objects.into_iter().map(|object| {
            let address = self.store.root.address_of(&input.bucket, &normalize_key(&object.key));
            async move {
                let condition = object.e_tag.clone().map(ETagCondition::ETag);
                let removed = async {
                    let version = object.version_id.as_deref();
                    let gateway =
                        context.decide_object("DeleteObject", &context.bucket, &address.key, version).await?;
                    volumes::check_changeable(&self.store.fs, &address)?;
                    refuse_other_conditions(&object)?;
                    if let Some(link) = address.parent_paths().iter().find(|parent| links.contains(*parent)) {
                        return Err(symlinks::behind_link_error(link));
                    }
                    let version = parse_version_id(version)?;
                    let deletion =
                        Deletion { address: &address, version, condition: condition.as_ref(), wants_bypass };
                    Ok((gateway.delete(context, deletion, Some(versioning)).await?, gateway))
                };
                (removed.await, address, object)
            }
        });
        let mut deletions = stream::iter(deletions).buffered(DELETIONS);
        let mut deleted = Vec::new();
        let mut errors = Vec::new();
        // The directories that may be empty now, for lent rights and for own ones.
        let mut emptied: BTreeMap<bool, (Arc<Self>, BTreeSet<String>)> = BTreeMap::new();
        while let Some((removed, address, object)) = deletions.next().await {
            let key = Some(to_xml_safe(&object.key));
            let version_id = object.version_id.filter(|id| !id.is_empty()).map(|id| to_xml_safe(&id));
            match removed {
                Ok((Deleted { has_removed, marker }, remover)) => {
                    if has_removed {
                        let entry = emptied.entry(remover.store.borrower().is_some());
                        entry.or_insert_with(|| (remover, BTreeSet::new())).1.extend(address.parent_paths());
                    }
                    deleted.push(DeletedObject {
                        key,
                        version_id,
                        delete_marker: marker.map(|_| true),
                        delete_marker_version_id: marker.map(|id| id.to_string()),
                    });
                }
                Err(error) => errors.push(dto::Error {
                    code: Some(error.code().as_str().to_owned()),
                    key,
                    message: error.message().map(to_xml_safe),
                    version_id,
                }),
            }
        }
        drop(deletions);
        for (remover, parents) in emptied.into_values() {
            remover.remove_empty_implied_directories(parents.into_iter().collect()).await;
        }
        let is_quiet = input.delete.quiet == Some(true);
        Ok(DeleteObjectsOutput {
            deleted: (!is_quiet).then_some(deleted),
            errors: Some(errors).filter(|errors| !errors.is_empty()),
            request_charged: None,
        })
    }

    /// Deletes the current object. In S3 it is no error to delete a missing object.
    async fn remove_if_present(
        &self,
        address: &ObjectAddress,
        condition: Option<&ETagCondition>,
    ) -> S3Result<Deleted> {
        if !address.can_exist() {
            return Ok(Deleted::default());
        }
        if address.is_directory() {
            let has_removed = self.remove_or_unmark_dir_object(address, condition).await?;
            return Ok(Deleted { has_removed, marker: None });
        }
        retry_on_conflict(ATTEMPTS, too_many_conflicts, || async {
            let Some(at) = self.at_if_directory_exists(&address.path()).await? else {
                return condition.map_or(Ok(Some(Deleted::default())), |_| Err(no_such_key()));
            };
            let mut remove = self.store.fs.remove(at).only_file();
            if let Some(condition) = condition {
                remove = remove.if_unchanged(&self.check_etag(address, condition).await?);
            }
            match remove.returning_marker().await {
                Ok(marker) => Ok(Some(Deleted { has_removed: true, marker })),
                Err(error) if failed_with!(error, Changed) => Ok(None),
                Err(error) if failed_with!(error, NotFound | NotADirectory | IsADirectory | HoldsVolume) => {
                    Ok(Some(Deleted::default()))
                }
                Err(error) => Err(to_s3_error(error)),
            }
        })
        .await
    }

    async fn at_if_directory_exists(&self, path: &str) -> S3Result<Option<At>> {
        match self.store.at(path).await {
            Err(error) if failed_with!(error, NotFound | NotADirectory) => Ok(None),
            at => at.map(Some).map_err(to_s3_error),
        }
    }

    /// Checks that an object exists and has the wanted ETag.
    async fn check_etag(&self, address: &ObjectAddress, condition: &ETagCondition) -> S3Result<Attributes> {
        let at = At::from(address.path()).itself();
        let existing = match self.store.fs.attributes_with_extended(at, &[CONTENT, DIRECTORY]).await {
            Err(error) if failed_with!(error, NotFound | NotADirectory) => return Err(no_such_key()),
            looked => looked.map_err(to_s3_error)?,
        };
        if address.is_directory() && DirectoryKind::stored_with(&existing) != Some(DirectoryKind::Object) {
            return Err(no_such_key());
        }
        if !etag_matches(condition, &etag_of(&existing)) {
            return Err(precondition_failed());
        }
        Ok(existing)
    }

    /// Deletes an object that represents a directory. The directory itself is only deleted if it is empty.
    async fn remove_or_unmark_dir_object(
        &self,
        address: &ObjectAddress,
        condition: Option<&ETagCondition>,
    ) -> S3Result<bool> {
        let fs = &self.store.fs;
        let Some(path) = self.at_if_directory_exists(&address.path()).await? else {
            return condition.map_or(Ok(false), |_| Err(no_such_key()));
        };
        retry_on_conflict(ATTEMPTS, too_many_conflicts, || async {
            let wanted = match condition {
                None => None,
                Some(condition) => Some(self.check_etag(address, condition).await?.version()),
            };
            let mut remove = fs.remove(&path).only_directory();
            if let Some(version) = wanted {
                remove = remove.if_unchanged(version);
            }
            match remove.await {
                Ok(()) => return Ok(Some(true)),
                Err(error) if failed_with!(error, NotFound | NotADirectory) => return Ok(Some(false)),
                Err(error) if failed_with!(error, Changed) => return Ok(None),
                Err(error) if failed_with!(error, NotEmpty | HoldsVolume) => {}
                Err(error) => return Err(to_s3_error(error)),
            }
            // The directory stays, because it contains other objects.
            let looked = match fs.attributes_with_extended(&path, &[DIRECTORY]).await {
                Err(error) if failed_with!(error, NotFound | NotADirectory) => return Ok(None),
                looked => looked.map_err(to_s3_error)?,
            };
            if DirectoryKind::stored_with(&looked) != Some(DirectoryKind::Object) {
                return Ok(Some(false));
            }
            let unmarked =
                HeadersAndTags::default().replace_in(DirectoryKind::Implied.add_to(Changes::new()));
            let change = fs.change(&looked, unmarked);
            let change = if let Some(version) = wanted {
                change.if_unchanged(version)
            } else {
                change.if_id(looked.id)
            };
            match change.await {
                Err(error) if failed_with!(error, Changed | NotFound) => Ok(None),
                changed => changed.map(|_| Some(false)).map_err(to_s3_error),
            }
        })
        .await
    }

    /// Removes directories that were created only to hold objects, and that are empty now. A failure does no
    /// harm: empty directories are left.
    pub(crate) async fn remove_empty_implied_directories(&self, mut directories: Vec<String>) {
        // Deepest first: a parent is empty only after its children are gone.
        directories.sort_by_key(|path| std::cmp::Reverse(path.len()));
        for path in directories {
            if let Err(error) = self.remove_if_empty_and_implied(&path).await {
                tracing::debug!(?path, %error, "can't remove an empty directory");
            }
        }
    }

    /// Whether somebody has given a prefix something that the next upload would not give it again.
    // Guard prefix_opened: a private prefix must not come back public.
    async fn has_own_settings(&self, directory: &Attributes) -> Result<bool, Error> {
        let fs = &self.store.fs;
        let Some(parent) = directory.parent else { return Ok(true) };
        let (parent, usage) = (fs.attributes(parent).await?, fs.own_usage(directory).await?);
        let has_limit = usage.bytes_max.or(usage.entries_max).is_some() || usage.is_watched;
        let has_setting = directory.trash.is_some()
            || directory.coding.is_some()
            || directory.replication.is_some()
            || directory.versioning != Versioning::Off;
        Ok(has_limit || has_setting || has_own_rights(directory, &parent))
    }

    async fn remove_if_empty_and_implied(&self, path: &str) -> Result<(), Error> {
        let (fs, path) = (&self.store.fs, &self.store.at(path).await?);
        let mut entries = fs.list(path).page_size(1).stream();
        if entries.next().await.transpose()?.is_some() {
            return Ok(());
        }
        let directory = fs.attributes_with_extended(path, &[DIRECTORY]).await?;
        if DirectoryKind::stored_with(&directory) != Some(DirectoryKind::Implied)
            || self.has_own_settings(&directory).await?
        {
            return Ok(());
        }
        // Remove the directory only if it is unchanged: another client may just have stored it as the object
        // `name/`.
        match fs.remove(path).only_directory().forever().if_unchanged(&directory).await {
            Err(error) if failed_with!(error, NotFound | NotEmpty | Changed) => Ok(()),
            removed => removed,
        }
    }
}

/// Programs pass on the entries of a list. The ETag in those fixes the content, and with it the size.
fn refuse_other_conditions(object: &dto::ObjectIdentifier) -> S3Result<()> {
    if (object.size.is_some() && object.e_tag.is_none()) || object.last_modified_time.is_some() {
        return Err(s3_error!(
            NotImplemented,
            "Size and LastModifiedTime are not supported as conditions of a delete: use the ETag as the condition"
        ));
    }
    Ok(())
}

/// A gateway gives a prefix the mode of its parent or 755, and any owner that may write in the parent.
fn has_own_rights(directory: &Attributes, parent: &Attributes) -> bool {
    let [mode, parents_mode] = [directory, parent].map(|it| it.mode & 0o777);
    let is_shared = parents_mode & 0o022 != 0;
    let is_given_away = |own: Option<u32>, parents: Option<u32>| own.unwrap_or(0) != 0 && own != parents;
    let has_other_owner = is_given_away(directory.owner, parent.owner) && !is_shared;
    let has_other_group = is_given_away(directory.group, parent.group) && (mode >> 3) & 0o7 != mode & 0o7;
    (mode != parents_mode | 0o700 && mode != 0o755) || has_other_owner || has_other_group
}
