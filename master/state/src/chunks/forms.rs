//! Prepares the grants that code a chunk, change which servers have its shards, or turn it back into replicas
//! (docs/develop/erasure-coding.md). They are confirmed like any other grant.

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};

use crate::change::Change;
use crate::chunks::lease::{self, BaseMembers, GrantRequest};
use crate::id_skip;
use crate::lookup::read;
use crate::schema::format::{AcceptedReplica, Chunk};
use crate::schema::forms::{CodedForm, Form};
use crate::schema::reply::{Applied, GrantRule, Rejected};

/// A chunk that is turned back gets at least this many replicas, unless its goal is lower. Its shards stop counting at
/// the confirm, and they survived the loss of a server.
const TURNED_BACK_REPLICAS_MIN: u32 = 2;

/// Arguments of [`Command::RestoreForm`](crate::Command::RestoreForm).
pub(crate) struct RestoredForm<'a> {
    pub handle: ChunkHandle,
    pub expected_version: ChunkVersion,
    pub form: &'a Form,
    pub content: ChunkVersion,
    pub accepted: Option<ServerId>,
}

fn require(holds: bool, rule: GrantRule) -> Result<(), Rejected> {
    if holds { Ok(()) } else { Err(Rejected::BadGrant { rule }) }
}

pub(crate) fn prepare_form(
    change: &mut Change<'_>,
    handle: ChunkHandle,
    expected_version: ChunkVersion,
    form: &Form,
) -> Result<Applied, Rejected> {
    let chunk = lease::chunk_at_version(change.view(), handle, expected_version)?;
    lease::check_is_not_outdated(&chunk)?;
    let is_member = |server: &ServerId| chunk.members.contains(server);
    match form {
        Form::Replicas { members, .. } => {
            require(chunk.coded().is_some(), GrantRule::Form {})?;
            let fewest = chunk.goal.min(TURNED_BACK_REPLICAS_MIN) as usize;
            require(members.len() >= fewest, GrantRule::Members {})?;
            lease::check_members(change.view(), members, is_member)?;
        }
        Form::Shards { coded, taken_back } => {
            match chunk.coded() {
                Some(confirmed) => require(coded.has_description_of(confirmed), GrantRule::Source {})?,
                None => check_new_shards(&chunk, coded)?,
            }
            let has_piece = |server: &ServerId| is_member(server) || taken_back.contains(server);
            lease::check_members(change.view(), &coded.servers(), has_piece)?;
        }
    }
    Ok(Applied::Prepared { version: begin_grant_of_form(change, chunk, form)? })
}

fn check_new_shards(chunk: &Chunk, coded: &CodedForm) -> Result<(), Rejected> {
    // Guard coded_under_lease: writes raise no version, so the shards may lack some. Even an expired lease may have
    // been extended and used while they were made.
    if chunk.lease.is_some() {
        return Err(Rejected::StillWritable { handle: chunk.handle });
    }
    require(coded.source == chunk.version && coded.source == chunk.confirmed, GrantRule::Source {})?;
    require(coded.servers().len() == usize::from(coded.code.shards()), GrantRule::Shards {})
}

/// Names pieces that the chunk may have got after the backup from which this state was restored.
pub(crate) fn restore_form(
    change: &mut Change<'_>,
    restored: &RestoredForm<'_>,
) -> Result<Applied, Rejected> {
    let &RestoredForm { handle, expected_version, form, content, accepted } = restored;
    let mut chunk = lease::chunk_at_version(change.view(), handle, expected_version)?;
    if accepted.is_none() {
        let may_be_outdated = chunk.history.restored_content.is_some()
            || id_skip::was_confirmed_before_skip(change.view(), &chunk)?;
        require(may_be_outdated && content >= chunk.content_version(), GrantRule::Source {})?;
    }
    match form {
        Form::Replicas { writer, .. } => require(!writer && accepted.is_none(), GrantRule::Form {})?,
        Form::Shards { coded, .. } => {
            require(coded.source == content, GrantRule::Source {})?;
            require(accepted.is_none_or(|server| coded.servers().contains(&server)), GrantRule::Members {})?;
        }
    }
    // The backup may have been taken during the chunk's first grant. That grant was confirmed later, since the chunk has
    // content, so no member may start empty.
    if let Some(first) = chunk.pending.take_if(|pending| pending.fresh) {
        chunk.confirmed = first.version;
        chunk.members = first.members;
    }
    chunk.history.restored_content = Some(content);
    let version = begin_grant_of_form(change, chunk, form)?;
    require(content < version, GrantRule::Source {})?;
    if let Some(server) = accepted {
        change.put_accepted_replica(handle, &AcceptedReplica { version, server });
    }
    Ok(Applied::Prepared { version })
}

fn begin_grant_of_form(change: &mut Change<'_>, chunk: Chunk, form: &Form) -> Result<ChunkVersion, Rejected> {
    let (handle, expected_version) = (chunk.handle, chunk.version);
    let allowed = BaseMembers::ConfirmedOrFormer;
    match form {
        &Form::Replicas { ref members, ref base, primary, writer } => {
            let grant = GrantRequest {
                handle,
                expected_version,
                members,
                base,
                primary,
                writer,
                fresh: false,
                allowed,
            };
            lease::begin_grant(change, chunk, &grant, None)
        }
        Form::Shards { coded, .. } => {
            let fits = coded.length <= read::settings(change.view())?.chunk_bytes.raw();
            require(coded.is_decodable() && fits, GrantRule::Shards {})?;
            let members = &coded.servers();
            // Shards are not reconciled, so their primary has nothing to do.
            let primary = members[0];
            let grant = GrantRequest {
                handle,
                expected_version,
                members,
                base: members,
                primary,
                writer: false,
                fresh: false,
                allowed,
            };
            lease::begin_grant(change, chunk, &grant, Some(coded))
        }
    }
}
