//! Decides whether share links work. Downloads and lists get the same answer from here.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::access::Fingerprint;
use gfs_proto::access::expiry::has_expired;
use gfs_proto::leader::{Master, MasterChannel};
use gfs_proto::volume::Group;
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::admin::{access, share_links::find_way};
use gfs_state::lookup::volumes::volume_list;
use gfs_state::lookup::{path_permissions, read, share_links};
use gfs_state::schema::actor::Actor;
use gfs_state::schema::share_links::ShareLink;
use gfs_state::{Overlay, Rejected, View};

use super::{SharingService, bucket_rules};
use crate::service::chunk_tokens::chunks_to_locate;

/// How long the root group waits for a volume: less than a client waits for the root group.
pub(super) const VOLUME_TIMEOUT: Duration = Duration::from_millis(1500);

impl SharingService {
    /// The channel to the volume that has a file; `None` if this group has it.
    pub(super) fn channel_for(&self, file: u64) -> Result<Option<MasterChannel>> {
        let list = volume_list(&self.context.view())?;
        let volume = list.in_tree().find(|row| row.group == Group::of_id(file));
        volume.map(|row| self.volumes.channel_to(row)).transpose()
    }

    /// Runs in the root group. Returns the state of each link, or an error if the volume with its file doesn't answer.
    pub(super) async fn examine(
        &self,
        links: &[ShareLink],
        question: &pb::ExamineLinksRequest,
    ) -> Vec<Result<pb::ExaminedLink>> {
        let mut groups: BTreeMap<Group, Vec<&ShareLink>> = BTreeMap::new();
        for link in links {
            groups.entry(Group::of_id(link.file.raw())).or_default().push(link);
        }
        let asked =
            groups.values().map(|links| async move { (links, self.examine_in_group(links, question).await) });
        let mut answers = BTreeMap::new();
        for (links, found) in futures::future::join_all(asked).await {
            for (at, link) in links.iter().enumerate() {
                let found = found.as_ref().map(|found| found.get(at).cloned().unwrap_or_default());
                answers.insert(link.secret, found.map_err(Error::clone));
            }
        }
        let complete = |link: &ShareLink| {
            let mut found = answers.remove(&link.secret).transpose()?.unwrap_or_default();
            if let Some(reason) = self.reason_to_pause(link)? {
                found.paused = reason;
            }
            Ok(found)
        };
        links.iter().map(complete).collect()
    }

    /// The reasons that only the root group knows.
    pub(super) fn reason_to_pause(&self, link: &ShareLink) -> Result<Option<String>> {
        let view = self.context.view();
        let expires = access::user(&view, &link.user)?.and_then(|row| row.user.expires);
        if has_expired(expires, self.context.wall()) {
            return Ok(Some(format!("the token of {} has expired", link.user)));
        }
        let reason = bucket_rules::reason_to_pause(&view, link)?;
        view.check().map(|()| reason)
    }

    async fn examine_in_group(
        &self,
        links: &[&ShareLink],
        question: &pb::ExamineLinksRequest,
    ) -> Result<Vec<pb::ExaminedLink>> {
        let secret_hashes = links.iter().map(|link| link.secret.to_bytes()).collect();
        let request = &pb::ExamineLinksRequest { secret_hashes, ..question.clone() };
        let Some(volume) = self.channel_for(links.first().map_or(0, |link| link.file.raw()))? else {
            return self.examine_own_files(request).await;
        };
        let ask = |master: Master| async move { Ok(master.sharing().examine_links(request.clone()).await?) };
        Ok(volume.call(VOLUME_TIMEOUT, ask).await.map_err(Error::unavailable)?.into_inner().links)
    }

    pub(super) async fn examine_own_files(
        &self,
        request: &pb::ExamineLinksRequest,
    ) -> Result<Vec<pb::ExaminedLink>> {
        self.context.catch_up_with_leader().await?;
        let view = self.context.view();
        let secrets: Vec<Fingerprint> = Fingerprint::from_wire(&request.secret_hashes);
        let found = secrets.into_iter().map(|secret| self.examine_own_file(&view, secret, request)).collect();
        view.check().and(found)
    }

    fn examine_own_file(
        &self,
        view: &ReadView,
        secret: Fingerprint,
        request: &pb::ExamineLinksRequest,
    ) -> Result<pb::ExaminedLink> {
        let now = read::clock(view)?.max(self.context.wall());
        let link = share_links::find(view, secret)?.filter(|link| link.expires_at > now);
        let Some((link, Ok(file))) = link.as_ref().map(|link| (link, read::file_by_id(view, link.file)))
        else {
            return Ok(pb::ExaminedLink::default());
        };
        let mut found = pb::ExaminedLink {
            exists: true,
            is_viewers_file: is_file_of(view, &request.viewer, link)?,
            length: file.length().unwrap_or(0),
            modified_ns: file.modified_ns(),
            ..pb::ExaminedLink::default()
        };
        let name = link.directories.last().copied().zip(link.path.names().last());
        if access::user(view, &link.user)?
            .is_none_or(|row| find_way(view, &row.user, link.file, name).is_err())
        {
            found.paused = format!("{} can't read the file", link.user);
        } else if let Some(locate) = request.locate {
            let page = chunks_to_locate(view, &pb::LocateRequest { file: link.file.raw(), ..locate })?;
            found.located = Some(self.chunks.locate_reply(&page, 0)?);
        }
        Ok(found)
    }
}

/// Whether this user owns the link's file, and can reach it.
fn is_file_of(view: &dyn View, user: &str, link: &ShareLink) -> Result<bool, Rejected> {
    let Some(actor) = access::user(view, user)?.and_then(|row| Actor::of(&row.user)) else {
        return Ok(false);
    };
    let file = path_permissions::entry_by_id(&Overlay::new(view).acting_for(Some(&actor)), link.file);
    Ok(file.is_ok_and(|file| actor.owns(&file)))
}
