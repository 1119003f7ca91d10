//! The first grant of a chunk whose form may have changed after the backup from which the masters were restored
//! (docs/develop/decisions/0102). The row may name replicas that were deleted since, or shards that were turned back.
//!
//! Masters can't tell a restart from a restore, so a change of form that a restart of all masters interrupted ends here, too.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::{ChunkVersion, ServerId};
use gfs_proto::{Error, Result};
use gfs_state::lookup::read;
use gfs_state::schema::command::CODING_LEVEL;
use gfs_state::{Chunk, Command, View, id_skip, incarnation};

use super::piece_survey::{PieceId, Survey};
use crate::cluster::Reign;
use crate::leader::shared::cluster_version::check_cluster_version;
use crate::leader::shared::context::Context;

/// The command that prepares the chunk's next grant, unless an ordinary grant will do. Fails while the chunk has to wait.
pub(crate) async fn command_for_newest_content(
    context: &Context,
    reign: &Reign,
    chunk: &Chunk,
    avoid: &BTreeSet<ServerId>,
) -> Result<Option<Command>> {
    let handle = chunk.handle;
    if chunk.coded().is_some() && awaits_first_reports(context, chunk)? {
        return Err(Error::GrantPending { handle });
    }
    if !may_have_other_form(context, chunk)? || is_decision_under_way(context, chunk, avoid)? {
        return Ok(None);
    }
    if incarnation::is_restoring(&*context.log.view())? || !context.soft.has_all_reports()? {
        return Err(Error::GrantPending { handle });
    }
    check_cluster_version(&*context.log, CODING_LEVEL)?;
    let survey = survey_chunk(context, reign, chunk).await?;
    let content = certain_content(context, chunk, &survey)?.ok_or(Error::NoReplica { handle })?;
    let form = survey.safest_form(content, avoid).ok_or(Error::NoReplica { handle })?;
    Ok(Some(Command::RestoreForm { handle, expected_version: chunk.version, form, content, accepted: None }))
}

/// Whether a grant that involved shards may have been confirmed without this state knowing it. If so, the form and the
/// length in the row can't be trusted.
pub(crate) fn may_have_other_form(context: &Context, chunk: &Chunk) -> Result<bool> {
    if chunk.history.restored_content.is_some() {
        return Ok(true);
    }
    if !id_skip::was_confirmed_before_skip(&*context.log.view(), chunk)? {
        return Ok(false);
    }
    let first = read::first_id_after_skip(&*context.log.view())?;
    let is_unconfirmed = |version: ChunkVersion| {
        version > chunk.confirmed && (version.raw() < first || version > chunk.version)
    };
    if chunk.coded().is_none() && chunk.pending_coded().is_none() {
        let shards = context.soft.with(|cluster, _, _| cluster.shards_of(chunk.handle, &chunk.members));
        return Ok(shards.iter().any(|shard| is_unconfirmed(shard.report.version)));
    }
    // Guard restored_pending_trusted: a grant that is pending in the backup may have been confirmed and written since,
    // although no piece has a higher version.
    Ok(is_unconfirmed(chunk.version)
        || incarnation::is_restoring(&*context.log.view())?
        || reported_versions(context, chunk).into_values().any(is_unconfirmed))
}

/// Whether this master has just started, and may yet hear of replicas that are newer than the chunk's row. The members of a
/// replicated chunk would tell in the grant, but shards don't know that they were turned back.
fn awaits_first_reports(context: &Context, chunk: &Chunk) -> Result<bool> {
    let soft = &context.soft;
    if soft.servers_had_time_to_report() || !id_skip::was_confirmed_before_skip(&*context.log.view(), chunk)?
    {
        return Ok(false);
    }
    let (rows, may_register) = (read::servers(&*context.log.view())?, !soft.servers_had_time_to_register());
    Ok(soft.with(|cluster, _, now| {
        rows.iter().filter(|row| !row.is_forgotten()).any(|row| {
            cluster
                .server(row.server)
                .map_or(may_register, |known| known.is_alive(now) && !known.has_full_report())
        })
    }))
}

/// Whether the pending grant carries out an operator's decision, and can still succeed.
fn is_decision_under_way(context: &Context, chunk: &Chunk, avoid: &BTreeSet<ServerId>) -> Result<bool> {
    let is_accepted = read::accepted_replica(&*context.log.view(), chunk.handle)?.is_some();
    let mut members = chunk.pending.iter().flat_map(|pending| &pending.members);
    Ok(is_accepted
        && context.soft.with(|cluster, _, now| {
            members.all(|server| !avoid.contains(server) && cluster.servers.is_alive(*server, now))
        }))
}

/// The stored versions of all reported pieces. A confirmed piece without a report has version 0.
fn reported_versions(context: &Context, chunk: &Chunk) -> BTreeMap<PieceId, ChunkVersion> {
    let known = context.soft.with(|cluster, view, now| cluster.known_replicas(chunk, view, now));
    known.iter().map(|piece| (PieceId { server: piece.server, index: piece.shard }, piece.version)).collect()
}

/// Asks about all confirmed and reported pieces of a chunk. Servers that an operator has removed count as empty.
pub(crate) async fn survey_chunk(context: &Context, reign: &Reign, chunk: &Chunk) -> Result<Survey> {
    let asked: Vec<PieceId> = reported_versions(context, chunk).into_keys().collect();
    let mut survey = Survey::take(context, reign, chunk.handle, &asked).await;
    let view = context.log.view();
    let is_removed =
        |server| read::server(&*view, server).ok().flatten().is_some_and(|row| row.is_forgotten());
    survey.unanswered.retain(|id| !is_removed(id.server));
    // A replica that has adopted an interrupted grant, and that nobody has written, is no newer than the confirmed pieces.
    // Otherwise a single one would replace them all.
    let confirmed = chunk.coded().map_or(chunk.confirmed, |coded| coded.source);
    if chunk.history.restored_content.is_none_or(|content| content == confirmed)
        && survey.pieces.iter().all(|piece| piece.id.index.is_none() || piece.content <= confirmed)
    {
        for piece in &mut survey.pieces {
            let is_unwritten = piece.id.index.is_none() && piece.state.serial == 0;
            if is_unwritten && !is_from_lost_period(&*view, chunk, piece.content)? {
                piece.content = piece.content.min(confirmed);
            }
        }
    }
    Ok(survey)
}

/// The newest content of the survey. `None` if the row, or the report of a server that is silent now, points to a newer one.
pub(crate) fn certain_content(
    context: &Context,
    chunk: &Chunk,
    survey: &Survey,
) -> Result<Option<ChunkVersion>> {
    let content = survey.newest_content();
    let highest = survey.pieces_of(content).map(|piece| piece.state.version).max().unwrap_or_default();
    for (id, version) in reported_versions(context, chunk) {
        // Newer content needs a grant with a writer, and shards of it need another grant.
        let may_be_newer = version.raw().saturating_sub(id.index.is_some().into()) > highest;
        if may_be_newer
            && survey.unanswered.contains(&id)
            && is_from_lost_period(&*context.log.view(), chunk, version)?
        {
            return Ok(None);
        }
    }
    Ok(Some(content).filter(|content| *content >= chunk.content_version()))
}

fn is_from_lost_period(view: &dyn View, chunk: &Chunk, version: ChunkVersion) -> Result<bool> {
    Ok(version > chunk.version || read::is_orphaned(view, chunk.handle, version)?)
}
