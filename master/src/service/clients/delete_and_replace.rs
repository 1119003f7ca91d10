//! Deletes, replaces and snapshots files. This takes several commands, because the leases of the files must end first.

use std::time::Duration;

use gfs_proto::id::{EntryId, LogIndex, RequestId};
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result, pb};
use gfs_raft::within_term;
use gfs_state::lookup::{path_walk, read};
use gfs_state::schema::address::Address;
use gfs_state::schema::command::UNDO_LEVEL;
use gfs_state::{Applied, Command, Condition, Entry, Proposal, Rejected, apply};

use super::FileService;
use crate::cluster::Reign;
use crate::leader::{ClientRequest, explain_if_frozen};
use crate::service::context::caller::calling_actor;
use crate::service::messages::convert;
use crate::service::messages::refusal::Refusal;
use crate::service::{CommittedCommand, parse_request};

/// How long one request waits for a large snapshot before the client is told to try again.
const BUILD_TIMEOUT: Duration = Duration::from_millis(1500);
const _: () = assert!(BUILD_TIMEOUT.as_millis() < REQUEST_TIMEOUT.as_millis());
/// Maximum number of attempts for one snapshot request. After a failed attempt, the master ends leases or
/// builds a large snapshot, so that the next attempt can succeed.
const TURNS_MAX: usize = 4;

impl FileService {
    /// Executes a command that deletes or replaces the entry at an address. If a file loses its last name, and no
    /// session keeps it open, its leases end first (docs/develop/decisions/0015). The leases also end first if the command has
    /// a condition on the file's content.
    pub(super) async fn end_leases_and_propose_unlink(
        &self,
        request: Option<pb::RequestId>,
        at: &Address,
        command: Command,
    ) -> Result<CommittedCommand, Refusal> {
        let reign = self.context.require_leadership()?;
        within_term(reign.term, self.unlink_in_reign(&reign, request, at, command)).await
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other answers name no entry that has lost its name"
    )]
    pub(super) async fn unlink_in_reign(
        &self,
        reign: &Reign,
        request: Option<pb::RequestId>,
        at: &Address,
        command: Command,
    ) -> Result<CommittedCommand, Refusal> {
        let named = Address { follow: false, ..at.clone() };
        let condition = command.condition();
        let file = if condition.change == 0 {
            let file = path_walk::look_up(&self.context.view(), &named).ok();
            let is_last = |file: &Entry| file.is_file() && file.more.further_names == 0 && !file.more.held;
            file.filter(is_last).map(|file| file.id)
        } else {
            self.file_with_undecided_condition(request, &named, condition).await?
        };
        let file = self.file_if_command_is_allowed(file, request, &command).await?;
        let _block = match file {
            Some(file) => Some(self.context.parts.unlinks.end_and_block_leases(reign, file).await?),
            None => None,
        };
        if let Some(file) = file.filter(|_| condition.change != 0) {
            self.context.parts.lengths.record_latest_writes(reign, file).await?;
        }
        let CommittedCommand { rev, applied } = self.context.propose_mutation(request, command).await?;
        // End the leases again: before the command was applied, the file may have got a new chunk, or another file may
        // have got this name. Also, an earlier attempt of this request may have stopped just before this step.
        match applied {
            Applied::Deleted { entry, .. }
            | Applied::Removed { entry, .. }
            | Applied::Marked { file: Some(entry), .. }
            | Applied::Moved { replaced: Some(entry), .. } => self.end_leases_if_deleted(entry).await?,
            _ => {}
        }
        Ok(CommittedCommand { rev, applied })
    }

    /// A client that is refused a whole tree with versions removes it file by file. Marks where that begins, so that exactly
    /// this removal can be undone.
    pub(super) async fn note_start_of_removal(
        &self,
        request: Option<pb::RequestId>,
        at: &Address,
    ) -> Result<()> {
        let named = Address { follow: false, ..at.clone() };
        let Ok(directory) = path_walk::look_up(&self.context.caller_view(), &named) else { return Ok(()) };
        if self.context.cluster_version()? >= UNDO_LEVEL {
            let command =
                Command::BeginRemoval { directory: directory.id, client: parse_request(request)?.id.client };
            // If the directory is gone or frozen, the client's next call tells it so.
            drop(self.context.propose_unchecked(command).await?);
        }
        Ok(())
    }

    /// The file whose latest writes must be recorded before `condition` is checked. `None` if they don't matter:
    /// the condition has no change counter, the file's counter differs already, or this request was answered.
    pub(super) async fn file_with_undecided_condition(
        &self,
        request: Option<pb::RequestId>,
        at: &Address,
        condition: Condition,
    ) -> Result<Option<EntryId>> {
        if condition.change == 0 {
            return Ok(None);
        }
        // Catch up with the log first: it may hold the answer to an earlier attempt of this request.
        self.context.catch_up_with_leader().await?;
        let request = parse_request(request)?.id;
        let view = self.context.view();
        if read::stored_reply(&view, request.client, request.sequence)?.is_some() {
            return Ok(None);
        }
        // A condition with an id applies to that file, even if another file is at the address now.
        let found = if condition.id == EntryId::default() {
            path_walk::look_up(&view, at)
        } else {
            read::entry(&view, condition.id)
        };
        let file = found.ok().filter(|entry| entry.is_file() && entry.more.change == condition.change);
        Ok(file.map(|file| file.id))
    }

    /// Ends the leases of a file, or of the files below a directory, if they may no longer be written.
    pub(super) async fn end_leases_if_deleted(&self, entry: EntryId) -> Result<()> {
        self.context.parts.unlinks.end_leases_if_deleted(&self.context.require_leadership()?, entry).await
    }

    /// Makes a snapshot, in one command or in many.
    pub(super) async fn make_snapshot(
        &self,
        request: Option<pb::RequestId>,
        source: FilePath,
        target: FilePath,
    ) -> Result<pb::EntryReply, Refusal> {
        let reign = self.context.require_leadership()?;
        let command = Command::Snapshot { source: source.clone(), target: target.clone() };
        let mut block = None;
        for _ in 0..TURNS_MAX {
            let made = self.context.propose_mutation(request, command.clone()).await;
            match (made.as_ref().map_err(Refusal::error), request) {
                // Some files of the source may still be written. Revoke their leases, and grant none until
                // this call ends.
                (Err(Error::GrantPending { .. }), _) => {
                    let top = read::stat(&self.context.view(), &source).map_err(Error::from)?.id;
                    block =
                        match self.context.parts.snapshots.revoke_and_block_leases_below(&reign, top).await {
                            Ok(block) => Some(block),
                            Err(Error::TooLarge { .. }) => None,
                            Err(error) => return Err(error.into()),
                        };
                }
                (Err(Error::TooLarge { .. }), Some(request)) => {
                    let (source, target) = (source.clone(), target.clone());
                    let command = Command::BeginSnapshot { source, target, request: request.into() };
                    self.build_large_snapshot(request.into(), command).await?;
                }
                (_, _) => return Ok(convert::entry_reply(made?)?),
            }
        }
        drop(block);
        Err(Error::Busy { what: "the source of the snapshot".into() }.into())
    }

    /// Like [`Self::make_snapshot`], for one file that is given by its id.
    pub(super) async fn make_snapshot_of_file(
        &self,
        request: Option<pb::RequestId>,
        file: EntryId,
        target: Address,
    ) -> Result<CommittedCommand, Refusal> {
        let reign = self.context.require_leadership()?;
        let (command, mut block) = (Command::CopyFile { file, target }, None);
        for _ in 0..TURNS_MAX {
            let made = self.context.propose_mutation(request, command.clone()).await;
            if !matches!(made.as_ref().map_err(Refusal::error), Err(Error::GrantPending { .. })) {
                return made;
            }
            block = Some(self.context.parts.snapshots.revoke_and_block_leases_below(&reign, file).await?);
        }
        drop(block);
        Err(Error::Busy { what: "the source of the snapshot".into() }.into())
    }

    /// Starts the build of a large snapshot and waits for its end. The caller then repeats the request to get
    /// its answer.
    async fn build_large_snapshot(&self, request: RequestId, begin: Command) -> Result<()> {
        // Report only `Frozen`. Any other refusal comes up again when the caller repeats the client's request.
        if let Err(rejected @ Rejected::Frozen { .. }) = self.context.propose_unchecked(begin).await?.1 {
            return Err(explain_if_frozen(&self.context.caller_view(), rejected));
        }
        let mut applied = self.context.node.watch_applied_index();
        let under_way = || -> Result<Option<EntryId>> {
            let build = read::running_snapshot(&self.context.view())?;
            Ok(build.filter(|build| build.request == request).map(|build| build.source))
        };
        let built = async {
            while under_way()?.is_some() {
                applied.changed().await.map_err(Error::unavailable)?;
            }
            Ok(())
        };
        match tokio::time::timeout(BUILD_TIMEOUT, built).await {
            Ok(built) => built,
            Err(_) => match under_way()? {
                Some(entry) => {
                    Err(explain_if_frozen(&self.context.caller_view(), Rejected::Frozen { entry }))
                }
                None => Ok(()),
            },
        }
    }

    /// Returns `file`, whose leases must end before `command`; `None` if a dry run shows that the command will be
    /// refused or was answered before. The dry run only keeps a user who may not run the command from ending other
    /// users' leases. The real check comes when the command is applied.
    pub(crate) async fn file_if_command_is_allowed(
        &self,
        file: Option<EntryId>,
        request: Option<pb::RequestId>,
        command: &Command,
    ) -> Result<Option<EntryId>> {
        if file.is_none() || calling_actor().is_none() {
            return Ok(file);
        }
        let ClientRequest { id: request, first_unacked } = parse_request(request)?;
        self.context.check_session_is_callers(request.client).await?;
        let now = UnixMs::default();
        let proposal = Proposal { request: Some(request), first_unacked, now, command: command.clone() };
        let would_succeed = || {
            let view = self.context.view();
            let index = LogIndex::from_raw(view.applied().raw().saturating_add(1));
            let outcome = apply(&view, index, &proposal);
            // These refusals mean that the rights were sufficient, and that the command will be tried again.
            let may_wait = matches!(
                outcome.reply,
                Err(Rejected::Claimed { .. } | Rejected::Frozen { .. } | Rejected::Unfinished { .. })
            );
            outcome.decided_at == index && (outcome.reply.is_ok() || may_wait)
        };
        if would_succeed() {
            return Ok(file);
        }
        self.context.catch_up_with_leader().await?;
        Ok(file.filter(|_| would_succeed()))
    }
}
