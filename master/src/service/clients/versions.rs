//! The service `Versions`: old versions of files, and object locks.

use gfs_proto::id::EntryId;
use gfs_proto::path::PATH_BYTES_MAX;
use gfs_proto::versions::{VersionId, VersionRule};
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::admin::version_upgrade::FILL_ROWS_MAX;
use gfs_state::lookup::file_version_list::{self, Selection};
use gfs_state::lookup::file_versions::{self, Version, VersionPath};
use gfs_state::lookup::read;
use gfs_state::metadata::extended_attributes::EXTENDED_BYTES_MAX;
use gfs_state::schema::attributes::to_nanoseconds;
use gfs_state::schema::command::VERSIONS_LEVEL;
use gfs_state::schema::file_versions::{Edition, EditionKey, ProtectionChange, VersionRemoval, refusal};
use gfs_state::{Applied, Command, Entry, Rejected};
use tonic::{Request, Response};

use super::FileService;
use crate::service::audit::note_lookup;
use crate::service::messages::attributes;
use crate::service::messages::convert::check_size;
use crate::service::{Answer, CommittedCommand};

#[gfs_proto::boxed]
impl pb::versions_server::Versions for FileService {
    async fn configure(&self, request: Request<pb::ConfigureVersionsRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        let versioning = request.versioning.map(pb::Versioning::try_from).transpose();
        let versioning = versioning.map_err(Error::bad_argument)?.map(Into::into);
        let lock = request.lock.map(attributes::parse_object_lock).transpose()?;
        self.context.require_leader_at_version(VERSIONS_LEVEL).await?;
        // The command needs complete totals. A cluster that was just created lacks one step, which the leader takes only later.
        let is_counting = read::uncounted_entries(&self.context.view()).map_err(Error::from)?.is_some();
        if is_counting {
            let step = Command::Fill { limit: FILL_ROWS_MAX };
            self.context.propose_unchecked(step).await?.1.map_err(Error::from)?;
        }
        let command = Command::SetVersions { at, versioning, lock };
        self.file_reply(self.propose_file_change(request.request, command).await?)
    }

    async fn look(&self, request: Request<pb::LookVersionRequest>) -> Answer<pb::VersionReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup("look up a version of", || at.clone());
        let names = attributes::check_extended_names(&request.extended)?;
        let look = |view: &ReadView| {
            let path = VersionPath::find(view, &at)?;
            match path.version(view, request.version.map(Into::into), &at)? {
                Version::Old(place, old) => {
                    let file = old.file.map(|id| read::entry(view, id)).transpose()?;
                    describe_file_version(view, &place, &old, file.as_ref(), names, EXTENDED_BYTES_MAX)
                }
                Version::Current(file) => {
                    let id = Some(path.id_of_current(view, &file).into());
                    let parent = path.ancestors.last().ok_or(Rejected::Damaged {})?.id;
                    let file = file.with_name_if_hard_linked(parent, &path.rest);
                    let modified_ns = file.modified_ns();
                    let file =
                        Some(attributes::describe_with_extended(view, &file, names, EXTENDED_BYTES_MAX)?);
                    Ok(pb::FileVersion { id, file, modified_ns, order: u64::MAX, ..Default::default() })
                }
            }
        };
        let (version, rev) = self.context.read_state(request.freshness, look).await?;
        Ok(Response::new(pb::VersionReply { version: Some(version), rev }))
    }

    async fn list(&self, request: Request<pb::ListVersionsRequest>) -> Answer<pb::ListVersionsReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        note_lookup("list the versions in", || at.clone());
        let names = attributes::check_extended_names(&request.extended)?;
        let selection = parse_selection(&request)?;
        let list = |view: &ReadView| {
            let page = file_version_list::list(view, &at, &selection)?;
            let ids = page.file_versions.iter().filter_map(|(_, file_version)| file_version.file);
            let files = read::referenced_entries(view, ids)?;
            let mut files = files.iter();
            let describe = |(place, file_version): &(EditionKey, Edition)| {
                let key = place.key.get(page.base.len()..).unwrap_or_default().to_owned();
                let file = file_version.file.and_then(|_| files.next());
                let bytes_max = attributes::PAGED_VALUE_BYTES_MAX;
                let version = describe_file_version(view, place, file_version, file, names, bytes_max)?;
                Ok(pb::FileVersion { key, ..version })
            };
            Ok(pb::ListVersionsReply {
                versions: page.file_versions.iter().map(describe).collect::<Result<_, Rejected>>()?,
                common_prefixes: page.common_prefixes,
                more: page.more,
                skip_to: page.skip_to.map(Into::into),
                rev: 0,
            })
        };
        let (reply, rev) = self.context.read_state(request.freshness, list).await?;
        Ok(Response::new(pb::ListVersionsReply { rev, ..reply }))
    }

    async fn mark(&self, request: Request<pb::MarkDeletedRequest>) -> Answer<pb::RemoveReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(VERSIONS_LEVEL).await?;
        let at = attributes::parse_address(request.at.as_ref())?;
        let command = Command::MarkDeleted { at: at.clone() };
        Ok(Response::new(removal_reply(
            self.end_leases_and_propose_unlink(request.request, &at, command).await?,
        )))
    }

    async fn remove(&self, request: Request<pb::RemoveVersionRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(VERSIONS_LEVEL).await?;
        let at = attributes::parse_address(request.at.as_ref())?;
        let version =
            request.version.ok_or_else(|| Error::bad_argument("the request names no file version"))?.into();
        let for_directories = request.for_directories.into_iter();
        let options = VersionRemoval {
            only_if_old: request.only_if_old,
            only_if_alone: request.only_if_alone,
            bypasses_governance: request.bypasses_governance,
            for_directories: for_directories.map(|one| (one.name, one.value.into())).collect(),
        };
        let is_current = VersionPath::find(&self.context.view(), &at).is_ok_and(|path| {
            path.current().is_some_and(|file| [VersionId::Null, VersionId::File(file.id)].contains(&version))
        });
        let command = Command::RemoveVersion { at: at.clone(), version, options };
        // Writers of the current file keep their leases while old versions are removed.
        let removed = match is_current {
            true => self.end_leases_and_propose_unlink(request.request, &at, command).await?,
            false => self.context.propose_mutation(request.request, command).await?,
        };
        if let Applied::VersionRemoved { file: Some(file) } = removed.applied {
            self.end_leases_if_deleted(file).await?;
        }
        Ok(Response::new(pb::RevReply { rev: removed.rev }))
    }

    async fn restore(&self, request: Request<pb::RestoreVersionRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        self.context.require_leader_at_version(VERSIONS_LEVEL).await?;
        let at = attributes::parse_address(request.at.as_ref())?;
        let command = Command::RestoreVersion { at: at.clone(), version: request.version.map(Into::into) };
        self.file_reply(self.end_leases_and_propose_unlink(request.request, &at, command).await?)
    }

    async fn retain(&self, request: Request<pb::RetainRequest>) -> Answer<pb::FileReply> {
        let request = request.into_inner();
        let at = attributes::parse_address(request.at.as_ref())?;
        let retention = request.retention.map(attributes::parse_retention);
        let change = ProtectionChange {
            retention: (retention.is_some() || request.ends_retention).then_some(retention),
            legal_hold: request.legal_hold,
            bypasses_governance: request.bypasses_governance,
        };
        let command = Command::Retain { at, version: request.version.map(Into::into), change };
        self.file_reply(self.propose_file_change(request.request, command).await?)
    }

    async fn release_orphans(&self, request: Request<pb::ReleaseOrphansRequest>) -> Answer<pb::RevReply> {
        let rev =
            self.propose_file_change(request.into_inner().request, Command::ReleaseSkipped {}).await?.rev;
        tracing::warn!("an operator let chunkservers delete all orphans, even those of locked files");
        Ok(Response::new(pb::RevReply { rev }))
    }
}

impl FileService {
    /// Refuses while a directory is locked: a backup lacks the files that were locked after it.
    pub(super) async fn check_no_orphan_is_locked(&self) -> Result<()> {
        self.context.catch_up_with_leader().await?;
        if read::directory_sums(&self.context.view(), EntryId::ROOT)?.locked > 0 {
            return Err(refusal(VersionRule::LockedOrphans, "a directory has an object lock").into());
        }
        Ok(())
    }
}

pub(super) fn removal_reply(CommittedCommand { rev, applied }: CommittedCommand) -> pb::RemoveReply {
    let marker = if let Applied::Marked { marker, .. } = applied { Some(marker.into()) } else { None };
    pb::RemoveReply { rev, marker }
}

fn parse_selection(request: &pb::ListVersionsRequest) -> Result<Selection<'_>> {
    let pb::ListVersionsRequest { prefix, delimiter, after_key, .. } = request;
    for text in [prefix, delimiter] {
        check_size("the prefix or the delimiter", text.len(), PATH_BYTES_MAX)?;
    }
    Ok(Selection {
        prefix,
        is_one_key: request.is_one_key,
        delimiter,
        after_key,
        after_version: request.after_version.map(Into::into),
        after_order: request.after_order,
        skip_to: request.skip_to.map(Into::into),
        limit: request.limit,
        only_public: request.only_public,
    })
}

fn describe_file_version(
    view: &ReadView,
    place: &EditionKey,
    file_version: &Edition,
    file: Option<&Entry>,
    names: &[String],
    bytes_max: usize,
) -> Result<pb::FileVersion, Rejected> {
    let describe = |file: &Entry| {
        let file = file_versions::with_limited_mode(view, file.clone())?;
        attributes::describe_with_extended(view, &file, names, bytes_max)
    };
    let file = file.map(describe).transpose()?;
    Ok(pb::FileVersion {
        key: String::new(),
        id: Some(file_version.id(place).into()),
        modified_ns: file.as_ref().map_or(to_nanoseconds(file_version.made_at), |file| file.modified_ns),
        file,
        old_since_ns: file_versions::old_since(view, place, file_version)?.map(to_nanoseconds),
        order: place.order,
        directories: file_versions::former_directories(view, file_version)?
            .into_iter()
            // A confined user learns nothing about the directories above its own.
            .filter(|_| gfs_state::View::actor(view).is_none_or(|actor| actor.confinement.is_none()))
            .map(|it| pb::FormerDirectory {
                id: it.id.raw(),
                owner: it.owner,
                group: it.group,
                mode: it.mode,
            })
            .collect(),
    })
}
