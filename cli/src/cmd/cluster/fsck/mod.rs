//! `gfs fsck`: lists chunks with missing or damaged replicas, and carries out decisions about them
//! (docs/develop/decisions/0020).
//!
//! May use: nothing beside it.

mod chunk_report;
mod code_estimate;
#[cfg(test)]
pub(crate) mod fuzz;
mod orphans;
mod repair_capacity;
mod shard_report;

use std::time::Duration;

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Admin, Cause, Error, Volume, VolumeState};
use gfs_client::{
    CheckChunksReply, CheckedChunk, ChunkHealth, ChunkPieces, ClusterDetails, SurveyCursor, SurveyReply,
    SurveyedChunk,
};
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};
use gfs_proto::text::{count_of, escape_controls, shell_quote};
use gfs_proto::volume::Group;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::args::Fsck;
use crate::cmd::transfer::progress::progress_bar;
use crate::connection::session::Session;
use crate::exit::{self, IfFound, error_with_advice, failed_with};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::join_path;
use crate::output::results::ClusterResult;
use chunk_report::{ChunkPosition, ReplicaLocation};
use repair_capacity::{ServersByRoom, Shortage};

/// Number of files that are checked at the same time. Each request returns a page of chunks of one file.
const FILES_AT_A_TIME: usize = 16;
/// How long to wait until a new leader has the reports of the chunkservers, and how often to ask.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);
const COUNT_PAUSE: Duration = Duration::from_millis(500);
/// How often a chunk is looked at again whose replicas are not reported yet. Reports come twice a second.
const REPORT_ATTEMPTS: u32 = 6;
/// After this many replicas were missing indeed, the leader is believed. A lost disk may have held millions.
const TRUE_ALARMS_MAX: u32 = 4;
const SET_AGAIN: &str = "`gfs set -R DIRECTORY replication=N` updates them";

pub(crate) async fn run(session: &Session, args: &Fsck) -> Result<()> {
    if let (Some((handle, version)), Some(server)) = (args.accept, args.from) {
        let handle = ChunkHandle::from_raw(handle);
        let version = ChunkVersion::from_raw(version);
        return accept_replica(session, args, handle, version, ServerId::from_raw(server)).await;
    }
    if let Some(code) = args.code {
        return code_estimate::run(session, args, code).await;
    }
    if args.release_orphans {
        return orphans::release(session, args).await;
    }
    if args.orphans {
        return orphans::list(session).await;
    }
    let paths = expand_patterns(&session.fs, std::slice::from_ref(&args.path), PathUse::Look).await?;
    let details = session.fs.admin().partial_cluster_details().await?;
    let mut checker = Checker {
        session,
        silences: Vec::new(),
        true_alarms: 0,
        without_shards: Vec::new(),
        details: &details,
        any_misplaced: details.chunks_misplaced > 0,
        space: ServersByRoom::from_cluster(&details),
        tally: ProblemCounts::default(),
        bar: progress_bar(args.quiet || session.json, None, "{spinner} {elapsed}  {msg}"),
    };
    let walked = async {
        for path in paths {
            let path = &*path?;
            let entry = session.fs.attributes(path).await?;
            if entry.is_file() {
                checker.check_file(path, entry.id).await?;
            } else if entry.is_directory() {
                checker.check_directory(path, entry.id).await?;
            } else {
                // Report a FIFO, socket or device as not found: it has no chunks to check.
                return Err(Cause::NotFound { what: path.to_owned() }.into());
            }
        }
        anyhow::Ok(())
    };
    let walked = walked.await;
    checker.bar.finish_and_clear();
    walked?;
    let unchecked = checker.report_unchecked_volumes().await?;
    checker.tally.print_summary_and_fail_if_bad(session)?;
    // Guard fsck_silent_group: the chunks of a volume that was not checked may be lost.
    unchecked.map_or(Ok(()), Err)
}

/// Carries out an operator's decision: makes the replica on one server the content of a chunk.
async fn accept_replica(
    session: &Session,
    args: &Fsck,
    handle: ChunkHandle,
    version: ChunkVersion,
    server: ServerId,
) -> Result<()> {
    let given_up: Vec<ServerId> = args.given_up.iter().copied().map(ServerId::from_raw).collect();
    let before = session.fs.admin().inspect_chunk(handle).await;
    let lost = before.ok().and_then(|chunk| chunk_report::describe_loss_if_accepted(&chunk, server.raw()));
    let accepted = session.fs.admin().accept_replica(handle, version, server, &given_up).await;
    let accepted = match accepted {
        Err(error) if failed_with!(error, BadArgument) => {
            let Some(Cause::BadArgument { what }) = error.cause() else { return Err(error.into()) };
            let step = "`gfs fsck` lists the chunks that need a decision, with their replicas";
            return Err(error_with_advice(exit::USAGE, what, step));
        }
        Err(error) if failed_with!(error, NoSuchChunk) => {
            let what = format!("there is no chunk {handle}: its file was deleted or changed");
            let step = "`gfs fsck` lists the chunks that need a decision";
            return Err(error_with_advice(exit::NOT_FOUND, what, step));
        }
        accepted => accepted?,
    };
    let json = ClusterResult::ReplicaAccepted {
        handle: handle.raw(),
        server: server.raw(),
        version: accepted.raw(),
        lost: lost.as_deref(),
    };
    session.print(&json, || {
        let lost = lost.as_ref().map_or(String::new(), |lost| format!("\nlost: {lost}"));
        format!(
            "{handle}: the replica of {server} is its content from {accepted} on; the other replicas are copied from it{lost}"
        )
    })
}

/// Number of files and chunks checked, and of the chunks with each problem.
#[derive(Default, Serialize)]
struct ProblemCounts {
    files: u64,
    chunks: u64,
    below_goal: u64,
    away: u64,
    waiting: u64,
    lost: u64,
    damaged: u64,
    misplaced: u64,
    /// Chunks that can't be repaired because chunkservers are full.
    #[serde(skip)]
    without_space: u64,
    /// Chunks that should have more replicas than there are live chunkservers.
    #[serde(skip)]
    without_servers: u64,
    /// Old versions and deleted files with fewer replicas than their directory asks for.
    short_versions: u64,
    short_deleted: u64,
}

impl ProblemCounts {
    fn count_chunk(&mut self, chunk: &CheckedChunk, shortage: Option<Shortage>) {
        self.without_space += u64::from(shortage == Some(Shortage::Space));
        self.without_servers += u64::from(shortage == Some(Shortage::Servers));
        self.damaged += u64::from(chunk_report::is_damaged(chunk));
        match chunk.health() {
            ChunkHealth::BelowGoal => self.below_goal += 1,
            ChunkHealth::Away | ChunkHealth::Unspecified => self.away += 1,
            ChunkHealth::Waiting => self.waiting += 1,
            ChunkHealth::Lost => self.lost += 1,
            ChunkHealth::Healthy => {}
        }
    }

    fn describe(&self) -> String {
        let Self { files, chunks, below_goal, away, waiting, lost, damaged, misplaced, .. } = self;
        let (files, chunks) = (count_of(*files, "file"), count_of(*chunks, "chunk"));
        format!(
            "{files}, {chunks}: {waiting} wait for a decision, {lost} lost, {damaged} damaged, {away} unavailable, \
             {below_goal} with too few replicas, {misplaced} in too few racks"
        )
    }

    /// Prints the summary. If something is wrong, the error says what to do.
    fn print_summary_and_fail_if_bad(&self, session: &Session) -> Result<()> {
        session.print(self, || self.describe())?;
        if self.short_deleted > 0 {
            exit::print_to_stderr(&format!(
                "gfs: the replication factor of {} in the trash is below that of their directories: {SET_AGAIN}",
                count_of(self.short_deleted, "file")
            ));
        }
        let Some((step, code)) = self.advice() else { return Ok(()) };
        Err(error_with_advice(code, self.describe(), step))
    }

    /// Advice for the operator, and the exit code; `None` if no replica is missing or damaged.
    fn advice(&self) -> Option<(String, u8)> {
        let Self { below_goal, away, waiting, lost, damaged, without_space, without_servers, .. } = *self;
        let advice = |step: &str, code| Some((step.to_owned(), code));
        match (waiting, lost, damaged, away, below_goal) {
            (1.., ..) => advice(
                "chunks that wait for a decision can't be read until you choose a replica: `gfs fsck --accept HANDLE@VERSION --from SERVER`",
                exit::CORRUPTION,
            ),
            (_, 1.., ..) => advice(
                "`gfs get --salvage PATH LOCAL` fetches what is left of these files; bring back the servers or disks that held \
                 the lost chunks (`gfs disk list` shows failed disks, and `gfs detach-disk` lets another server use one), or \
                 restore the files from a backup",
                exit::CORRUPTION,
            ),
            (_, _, 1.., ..) => advice(
                "damaged replicas are replaced automatically; if they stay, check with `gfs df` whether there is free space",
                exit::CORRUPTION,
            ),
            (.., 1.., _) => advice(
                "keep these files: start the servers that are down, fix the disks that `gfs disk list` shows with errors, or give \
                 disks to other servers (`gfs detach-disk`); if they are lost for good, choose an older replica where a \
                 command above offers one, or restore the files from a backup",
                exit::UNAVAILABLE,
            ),
            (.., 1..) if without_space > 0 => advice(
                &format!(
                    "missing replicas can't be made (chunks affected: {without_space}), because other chunkservers are full: add disks or \
                     chunkservers, or free space; `gfs df` shows how much there is, and `gfs cluster status` what can be deleted"
                ),
                exit::UNAVAILABLE,
            ),
            (.., 1..) if without_servers > 0 => advice(
                &format!(
                    "{without_servers} chunks need more replicas or shards than there are live chunkservers: start those that \
                     `gfs df` shows as down, or add others"
                ),
                exit::UNAVAILABLE,
            ),
            (.., 1..) => advice(
                "missing replicas are copied to other servers automatically; `gfs df` shows which servers are down",
                exit::UNAVAILABLE,
            ),
            (0, 0, 0, 0, 0) if self.short_versions > 0 => advice(
                &format!(
                    "the replication factor of {} is below that of their directories: {SET_AGAIN}",
                    count_of(self.short_versions, "old version")
                ),
                exit::UNAVAILABLE,
            ),
            (0, 0, 0, 0, 0) => None,
        }
    }
}

struct Checker<'a> {
    session: &'a Session,
    details: &'a ClusterDetails,
    /// The volumes that could not be checked, each with its error.
    silences: Vec<(String, Error)>,
    /// Whether the cluster has chunks in too few racks.
    any_misplaced: bool,
    /// Number of chunks that still lacked a replica after [`Checker::wait_for_reports`].
    true_alarms: u32,
    /// The groups of masters that need not be asked about shards again.
    without_shards: Vec<Group>,
    space: ServersByRoom,
    tally: ProblemCounts,
    bar: ProgressBar,
}

enum ListedEntry {
    Directory(String),
    File(String, EntryId, CheckChunksReply),
    /// The entry was removed during the walk.
    Gone,
}

impl Checker<'_> {
    async fn check_file(&mut self, path: &str, id: EntryId) -> Result<()> {
        let first = wait_for_file_check_page(self.session, id, 0).await?;
        self.check_pages_of_file(path, id, first).await
    }

    /// Checks a directory in its own group, and then each volume below it.
    async fn check_directory(&mut self, top: &str, directory: EntryId) -> Result<()> {
        let admin = self.session.fs.admin();
        if self.details.volumes.is_empty() {
            return self.check_in_one_group(&admin, top, directory).await;
        }
        let below = self.session.fs.volumes_below(directory).await?;
        self.check_in_one_group(&admin.of_volume("/").await?, top, directory).await?;
        for volume in below.into_iter().filter(|volume| volume.state != VolumeState::Leaving) {
            let listed = self.details.volumes.iter().find(|listed| listed.path == volume.path);
            if let Some(silence) = listed.and_then(|listed| listed.details.as_ref().err()) {
                self.silences.push((volume.path, silence.clone().into()));
            } else if let Some(group) = Group::from_number(volume.number) {
                self.check_in_one_group(&admin, &volume.path, group.top_directory()).await?;
            }
        }
        Ok(())
    }

    /// Prints a line for each volume that is silent or unlisted. Returns the error for the first of them.
    async fn report_unchecked_volumes(&mut self) -> Result<Option<anyhow::Error>> {
        let mut unchecked = std::mem::take(&mut self.silences);
        let mut first = unchecked.first().map(|(_, error)| error.clone().into());
        for Volume { path, .. } in self.session.fs.admin().unlisted_volumes().await? {
            let why =
                "chunkservers store chunks of this volume, but the cluster's main masters don't list it"
                    .to_owned();
            let error = Error::from(Cause::VolumeUnavailable { volume: path.clone(), why });
            let step = format!("start its masters, and run `gfs volume attach {}`", shell_quote(&path));
            first.get_or_insert_with(|| exit::with_advice(error.clone(), &step));
            unchecked.push((path, error));
        }
        for (path, error) in unchecked {
            let why = exit::message_of(&error.into());
            let text = || escape_controls(&format!("not checked: {why}"));
            self.session.print(&ClusterResult::VolumeUnchecked { volume: &path, error: &why }, text)?;
        }
        Ok(first)
    }

    async fn check_in_one_group(&mut self, admin: &Admin, top: &str, directory: EntryId) -> Result<()> {
        let fs = &self.session.fs;
        let first = async {
            let usage = fs.own_usage(directory).await?;
            Ok::<_, Error>((usage, wait_for_directory_check_page(admin, directory, None).await?))
        };
        let (usage, mut page) = match first.await {
            // Older masters can only be asked about one file at a time.
            Err(error) if failed_with!(error, NotUpgraded) => return self.check_tree_file_by_file(top).await,
            first => first?,
        };
        self.tally.files += usage.files;
        loop {
            self.tally.chunks += page.checked;
            self.tally.short_versions += page.short_versions;
            self.tally.short_deleted += page.short_deleted;
            for SurveyedChunk { path, chunk, healthy, misplaced } in page.chunks {
                let chunk = chunk.unwrap_or_default();
                if misplaced {
                    let members = chunk.replicas.iter().filter(|replica| replica.member);
                    let replicas =
                        members.filter_map(|replica| replica.replica.as_ref()).map(ReplicaLocation::from);
                    self.report_misplaced(&path, chunk.index, chunk.handle, replicas.collect()).await?;
                }
                if !healthy {
                    self.recheck_and_report_unhealthy(&path, chunk).await?;
                }
            }
            self.bar.set_message(self.tally.describe());
            self.bar.tick();
            if page.next.is_none() {
                return Ok(());
            }
            page = wait_for_directory_check_page(admin, directory, page.next).await?;
        }
    }

    async fn report_misplaced(
        &mut self,
        path: &str,
        index: u32,
        handle: u64,
        replicas: Vec<ReplicaLocation<'_>>,
    ) -> Result<()> {
        self.tally.misplaced += 1;
        let position = ChunkPosition { path, index };
        let json = chunk_report::MisplacedJson::new(&position, handle, &replicas);
        // The code only changes the wording, so a chunk that is gone meanwhile is no error.
        let pieces = self.pieces_if_any_is_shard(ChunkHandle::from_raw(handle)).await;
        let is_coded = pieces.ok().flatten().is_some_and(|pieces| pieces.code.is_some());
        let as_text =
            if is_coded { shard_report::misplaced_as_text } else { chunk_report::misplaced_as_text };
        self.bar.suspend(|| self.session.print(&json, || as_text(&position, handle, &replicas)))
    }

    /// Checks all files below a directory, one by one. Goes depth first, so that a wide tree needs little memory.
    async fn check_tree_file_by_file(&mut self, top: &str) -> Result<()> {
        let mut waiting = vec![top.to_owned()];
        while let Some(directory) = waiting.pop() {
            let session = self.session;
            let mut found = session
                .fs
                .list(&directory)
                .stream()
                .map_ok(|entry| {
                    let path = join_path(&directory, &entry.name);
                    async move {
                        if entry.is_directory() {
                            return Ok(ListedEntry::Directory(path));
                        }
                        let first = wait_for_file_check_page(session, entry.id, 0).await.if_found()?;
                        Ok(first.map_or(ListedEntry::Gone, |first| ListedEntry::File(path, entry.id, first)))
                    }
                })
                .try_buffered(FILES_AT_A_TIME);
            loop {
                match found.try_next().await {
                    Ok(Some(ListedEntry::Directory(path))) => waiting.push(path),
                    Ok(Some(ListedEntry::File(path, id, first))) => {
                        self.check_pages_of_file(&path, id, first).await?
                    }
                    Ok(Some(ListedEntry::Gone)) => {}
                    Ok(None) => break,
                    Err(error) if failed_with!(error, NotFound) && directory != top => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    async fn check_pages_of_file(&mut self, path: &str, id: EntryId, first: CheckChunksReply) -> Result<()> {
        self.tally.files += 1;
        if self.any_misplaced {
            self.report_misplaced_of_file(path, id).await?;
        }
        let mut page = first;
        let mut from = 0;
        loop {
            let next = next_page_start(from, &page);
            self.tally.chunks += u64::from(page.checked);
            for chunk in page.unhealthy {
                self.recheck_and_report_unhealthy(path, chunk).await?;
            }
            self.bar.set_message(self.tally.describe());
            self.bar.tick();
            let Some(next) = next else { return Ok(()) };
            let found = wait_for_file_check_page(self.session, id, next).await.if_found()?;
            let Some(next_page) = found else { return Ok(()) };
            (from, page) = (next, next_page);
        }
    }

    /// Shows the chunks of a file that are in too few racks. These chunks have all their replicas. The leader
    /// moves one replica of each to another rack.
    async fn report_misplaced_of_file(&mut self, path: &str, id: EntryId) -> Result<()> {
        for chunk in self.session.fs.admin().misplaced_chunks(id).await.if_found()?.unwrap_or_default() {
            let replicas = chunk.replicas.iter().map(ReplicaLocation::from).collect();
            self.report_misplaced(path, chunk.index, chunk.handle.raw(), replicas).await?;
        }
        Ok(())
    }

    async fn recheck_and_report_unhealthy(&mut self, path: &str, chunk: CheckedChunk) -> Result<()> {
        let position = ChunkPosition { path, index: chunk.index };
        let is_plain = chunk.health() == ChunkHealth::BelowGoal && !chunk_report::is_damaged(&chunk);
        match self.pieces_if_any_is_shard(ChunkHandle::from_raw(chunk.handle)).await {
            Ok(Some(pieces)) => return self.report_with_shards(&position, &pieces),
            Ok(None) => {}
            Err(error) if failed_with!(error, NoSuchChunk) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        // If a chunk only lacks replicas, the leader's answer is enough. Otherwise ask the chunk's servers:
        // they can know more.
        let chunk = if self.true_alarms < TRUE_ALARMS_MAX && chunk_report::may_be_unreported(&chunk) {
            self.wait_for_reports(chunk).await?
        } else if is_plain {
            chunk
        } else {
            self.inspect_on_servers(chunk).await?
        };
        if chunk.health() == ChunkHealth::Healthy && !chunk_report::is_damaged(&chunk) {
            return Ok(());
        }
        let shortage = chunk_report::repair_shortage(&chunk, &self.space);
        self.tally.count_chunk(&chunk, shortage);
        let json = chunk_report::ChunkJson::new(&position, &chunk, shortage);
        self.bar.suspend(|| self.session.print(&json, || chunk_report::as_text(&position, &chunk, shortage)))
    }

    async fn pieces_if_any_is_shard(&mut self, handle: ChunkHandle) -> Result<Option<ChunkPieces>, Error> {
        let (admin, group) = (self.session.fs.admin(), Group::of_id(handle.raw()));
        if self.without_shards.contains(&group) {
            return Ok(None);
        }
        let pieces = admin.reported_pieces(handle).await?;
        if pieces.shards.iter().all(Option::is_none) {
            self.without_shards.extend((!pieces.group_has_shards).then_some(group));
            return Ok(None);
        }
        let is_plain = matches!(pieces.chunk.health(), ChunkHealth::BelowGoal | ChunkHealth::Healthy)
            && !chunk_report::is_damaged(&pieces.chunk);
        Ok(Some(if is_plain { pieces } else { admin.inspect_pieces(handle).await? }))
    }

    fn report_with_shards(&mut self, position: &ChunkPosition<'_>, pieces: &ChunkPieces) -> Result<()> {
        let chunk = &pieces.chunk;
        if chunk.health() == ChunkHealth::Healthy && !chunk_report::is_damaged(chunk) {
            return Ok(());
        }
        let shortage = chunk_report::repair_shortage(chunk, &self.space);
        self.tally.count_chunk(chunk, shortage);
        let json = shard_report::as_json(position, pieces, shortage);
        self.bar.suspend(|| self.session.print(&json, || shard_report::as_text(position, pieces, shortage)))
    }

    /// Inspects a chunk until the leader knows all replicas that its members have.
    async fn wait_for_reports(&mut self, known: CheckedChunk) -> Result<CheckedChunk, Error> {
        let mut chunk = self.inspect_on_servers(known).await?;
        for _ in 0..REPORT_ATTEMPTS {
            if !chunk_report::has_unreported_replica(&chunk) {
                break;
            }
            tokio::time::sleep(COUNT_PAUSE).await;
            chunk = self.inspect_on_servers(chunk).await?;
        }
        self.true_alarms += u32::from(chunk_report::may_be_unreported(&chunk));
        Ok(chunk)
    }

    async fn inspect_on_servers(&self, known: CheckedChunk) -> Result<CheckedChunk, Error> {
        match self.session.fs.admin().inspect_chunk(ChunkHandle::from_raw(known.handle)).await {
            // The chunk was removed, or replaced by a copy, in the meantime.
            Err(error) if failed_with!(error, NoSuchChunk) => {
                Ok(CheckedChunk { health: ChunkHealth::Healthy.into(), replicas: vec![], ..known })
            }
            inspected => inspected,
        }
    }
}

/// The first chunk of the next page, if there is one.
fn next_page_start(from: u32, page: &CheckChunksReply) -> Option<u32> {
    let next = from.saturating_add(page.checked);
    (page.checked > 0 && next < page.chunk_count).then_some(next)
}

async fn wait_for_file_check_page(
    session: &Session,
    file: EntryId,
    first: u32,
) -> Result<CheckChunksReply, Error> {
    retry_until_counted(async || session.fs.admin().check_chunks(file, first).await, |page| page.counted)
        .await
}

async fn wait_for_directory_check_page(
    admin: &Admin,
    directory: EntryId,
    after: Option<SurveyCursor>,
) -> Result<SurveyReply, Error> {
    retry_until_counted(async || admin.survey(directory, after).await, |page| page.counted).await
}

/// Polls until the leader has the chunkservers' reports, for at most `COUNT_TIMEOUT`.
async fn retry_until_counted<T>(
    ask: impl AsyncFn() -> Result<T, Error>,
    is_counted: impl Fn(&T) -> bool,
) -> Result<T, Error> {
    let counted = async {
        loop {
            let page = ask().await?;
            if is_counted(&page) {
                return Ok(page);
            }
            tokio::time::sleep(COUNT_PAUSE).await;
        }
    };
    let waited = tokio::time::timeout(COUNT_TIMEOUT, counted).await;
    waited.unwrap_or_else(|_| {
        Err(Cause::unavailable(
            "the leading master is still waiting for the chunkservers to report their replicas: try again later",
        )
        .into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_says_when_missing_replicas_need_help() {
        let step = |tally: &ProblemCounts| tally.advice().unwrap().0;
        let weak = || ProblemCounts { below_goal: 2, ..ProblemCounts::default() };
        assert!(step(&weak()).contains("automatically"));
        assert!(step(&ProblemCounts { without_space: 1, ..weak() }).contains("(chunks affected: 1)"));
        assert!(step(&ProblemCounts { without_servers: 2, ..weak() }).contains("start those"));
        let lost = ProblemCounts { lost: 1, without_space: 1, ..weak() };
        assert_eq!(lost.advice().unwrap().1, exit::CORRUPTION, "lost chunks come first");
        assert_eq!(ProblemCounts::default().advice(), None);
    }

    #[test]
    fn walk_over_pages_of_chunks_always_ends() {
        let page = |checked, chunk_count| CheckChunksReply { checked, chunk_count, ..Default::default() };
        assert_eq!(next_page_start(0, &page(1024, 3000)), Some(1024));
        assert_eq!(next_page_start(2048, &page(952, 3000)), None);
        assert_eq!(next_page_start(1024, &page(0, 3000)), None);
        assert_eq!(next_page_start(1024, &page(u32::MAX, u32::MAX)), None);
    }
}
