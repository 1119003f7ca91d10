//! What decides whether a command may be proposed: its cluster version, its condition, and whether it grows the state
//! or deletes.

use gfs_proto::id::ClientId;

use super::{
    ACCESS_LEVEL, ATTRIBUTES_LEVEL, CHANGE_ALL_LEVEL, CHECKS_LEVEL, CLAIMS_LEVEL, CONFINEMENT_LEVEL,
    COPIES_LEVEL, Command, EVENTS_LEVEL, EXPIRY_LEVEL, GROUPS_LEVEL, KEY_CHANGES_LEVEL, LEVEL, LOCKS_LEVEL,
    MOVE_IF_LEVEL, UNDO_LEVEL, VERSIONS_LEVEL, VOLUMES_LEVEL,
};
use crate::schema::access::AccessChange;
use crate::schema::attributes::Condition;
use crate::schema::volumes::RootNews;

impl Command {
    /// Whether the command lets a client grow the state. Such commands are refused while the masters' disks are nearly
    /// full (decision 0025). Commands that free room, or keep existing data readable and writable, are still accepted.
    pub fn grows_state(&self) -> bool {
        match self {
            Self::Mkdir { .. }
            | Self::Create { .. }
            | Self::AddChunk { .. }
            | Self::Snapshot { .. }
            | Self::BeginSnapshot { .. }
            | Self::BuildSnapshot { .. }
            | Self::Make { .. }
            | Self::Link { .. }
            | Self::Publish { .. }
            | Self::PublishInto { .. }
            | Self::PublishAll { .. }
            | Self::Claim { .. }
            | Self::Add { .. }
            | Self::MarkDeleted { .. }
            | Self::OpenQueue { .. }
            | Self::SetExtended { value: Some(_), .. } => true,
            Self::Bootstrap { .. }
            | Self::OpenSession { .. }
            | Self::OpenUserSession { .. }
            | Self::RenewSession { .. }
            | Self::ExpireSessions { .. }
            | Self::CloseSession { .. }
            | Self::Delete { .. }
            | Self::Rename { .. }
            | Self::Undelete { .. }
| Self::PutBack { .. }
| Self::BeginRemoval { .. }
| Self::BeginIncarnation { .. }
| Self::EndRestore { .. } | Self::DropSavedRows { .. }
            | Self::Expedite { .. }
            | Self::CollectTrash { .. }
            | Self::PrepareGrant { .. }
            | Self::ConfirmGrant { .. }
            | Self::ExtendLeases { .. }
            | Self::RegisterServer { .. }
            | Self::NoteDirectories { .. }
            | Self::RegisterMaster { .. }
            | Self::ReserveChunk { .. }
            | Self::CopyChunk { .. }
            | Self::AbandonSnapshot { .. }
            | Self::AcceptReplica { .. }
            | Self::RaiseLevel { .. }
            | Self::ConfirmUnasked { .. }
            | Self::PrepareOlder { .. }
            | Self::PrepareForm { .. }
            | Self::RestoreForm { .. }
            | Self::AcceptOlder { .. }
            | Self::SetMinReplicas { .. }
            | Self::SkipIds { .. }
            | Self::ReleaseSkipped { .. }
            | Self::ReadmitServer { .. }
            | Self::Remove { .. }
            | Self::Move { .. }
            | Self::MoveIf { .. }
            | Self::Change { .. }
            | Self::ChangeAll { .. }
            | Self::SetExtended { value: None, .. }
            | Self::NoteWrites { .. }
            | Self::Truncate { .. }
            | Self::Hold { .. }
            | Self::Release { .. }
            | Self::Fill { .. }
            | Self::FollowGoal { .. }
            | Self::OpenDrafts { .. }
            | Self::ExpectWrites { .. }
            | Self::PlanServer { .. }
            | Self::SetLostAfter { .. }
            | Self::SetRepairRate { .. }
            | Self::ChangeAccess { .. }
            | Self::Compare { .. }
            | Self::NoteRound { .. }
            | Self::StopDeletions { .. }
            | Self::ResumeDeletions { .. }
            | Self::NoteBackup { .. }
            | Self::SetBackupPeriod { .. }
            | Self::AddVolume { .. }
            | Self::ChangeVolume { .. }
            | Self::BecomeVolume { .. }
            | Self::FollowRoot { .. }
            | Self::RetireVolume { .. }
            | Self::SetVersions { .. }
            | Self::RemoveVersion { .. }
            | Self::RestoreVersion { .. }
            | Self::Retain { .. }
            | Self::Unclaim { .. }
            | Self::CloseQueue { .. }
            | Self::NoteDelivery { .. }
            | Self::TrimEvents { .. }
            // Locks are few, and programs need them to free room.
            | Self::Lock { .. }
            | Self::Unlock { .. }
            | Self::FreeLocks { .. }
            | Self::ReplaceLost { .. } => false,
        }
    }

    /// Whether the command gives up data that is still there. Such commands are refused while deletions are stopped.
    pub(crate) fn deletes_for_good(&self) -> bool {
        matches!(
            self,
            Self::CollectTrash { .. }
                | Self::Expedite { .. }
                | Self::ReleaseSkipped {}
                | Self::ReplaceLost { .. }
        )
    }

    /// The session that this command renews or closes; `None` for other commands.
    pub fn session_to_renew_or_close(&self) -> Option<ClientId> {
        if let Self::RenewSession { client } | Self::CloseSession { client } = self {
            Some(*client)
        } else {
            None
        }
    }

    /// The condition on the entry that the command removes, replaces or changes; empty if there is none.
    pub fn condition(&self) -> Condition {
        if let Self::Remove { condition, .. }
        | Self::Move { condition, .. }
        | Self::MoveIf { condition, .. }
        | Self::Change { condition, .. }
        | Self::Publish { condition, .. } = self
        {
            *condition
        } else {
            Condition::default()
        }
    }

    fn has_confinement_or_backup_user(&self) -> bool {
        matches!(self, Self::OpenUserSession { actor, .. } if actor.confinement.is_some())
            || matches!(self, Self::ChangeAccess { change: AccessChange::PutUser { user, .. } } if user.has_newer_limits())
            || matches!(self, Self::FollowRoot { news: RootNews::Users { users, .. }, .. }
                if users.iter().any(|row| row.user.has_newer_limits()))
    }

    fn sets_expiry(&self) -> bool {
        matches!(self, Self::ChangeAccess { change: AccessChange::RenewUser { .. } })
            || matches!(self, Self::ChangeAccess { change: AccessChange::PutUser { user, .. } } if user.expires.is_some())
            || matches!(self, Self::FollowRoot { news: RootNews::Users { users, .. }, .. }
                if users.iter().any(|row| row.user.expires.is_some()))
    }

    fn sets_coding_rule(&self) -> bool {
        if let Self::Make { changes, .. }
        | Self::Change { changes, .. }
        | Self::Move { changes, .. }
        | Self::MoveIf { changes, .. }
        | Self::Publish { changes, .. }
        | Self::Add { changes, .. } = self
        {
            return changes.coding.is_some();
        }
        matches!(self, Self::PublishAll { files } if files.iter().any(|file| file.0.changes.coding.is_some()))
            || matches!(self, Self::ChangeAll { parts } if parts.iter().any(|part| part.0.changes.coding.is_some()))
            || matches!(self, Self::BecomeVolume { new } if new.top.coding.is_some())
    }

    /// The lowest cluster version at which the command may be proposed.
    pub fn required_level(&self) -> u32 {
        if self.sets_coding_rule() {
            return super::CODING_LEVEL;
        }
        if let Self::Move { changes, .. } | Self::MoveIf { changes, .. } | Self::Publish { changes, .. } =
            self
            && changes.inherits_rights()
        {
            return UNDO_LEVEL;
        }
        if let Self::Make { changes, .. }
        | Self::Change { changes, .. }
        | Self::Move { changes, .. }
        | Self::MoveIf { changes, .. }
        | Self::Publish { changes, .. }
        | Self::Add { changes, .. } = self
            && changes.protects()
        {
            return VERSIONS_LEVEL;
        }
        if let Self::PublishAll { files } = self
            && files.iter().any(|file| file.0.changes.protects())
        {
            return VERSIONS_LEVEL;
        }
        match self.tag() {
            82 | 99 if self.sets_expiry() => EXPIRY_LEVEL,
            82 | 85 | 99 if self.has_confinement_or_backup_user() => CONFINEMENT_LEVEL,
            0..=25 => 0,
            26..=49 => 1,
            50..=70 => ATTRIBUTES_LEVEL,
            71 => 3,
            72..=79 => CLAIMS_LEVEL,
            80 => COPIES_LEVEL,
            81 => MOVE_IF_LEVEL,
            82 if matches!(self, Self::ChangeAccess { change } if change.tag() >= 12) => KEY_CHANGES_LEVEL,
            82..=85 => ACCESS_LEVEL,
            86 => GROUPS_LEVEL,
            87..=92 => CHECKS_LEVEL,
            93..=95 => LOCKS_LEVEL,
            96..=100 => VOLUMES_LEVEL,
            101..=105 => VERSIONS_LEVEL,
            110..=113 => EVENTS_LEVEL,
            114..=119 => UNDO_LEVEL,
            120..=129 => super::CUT_LEVEL,
            130 => CHANGE_ALL_LEVEL,
            131..=139 => super::CODING_LEVEL,
            _ => LEVEL,
        }
    }
}
