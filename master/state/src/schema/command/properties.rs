//! What decides whether a command may be proposed, as far as that depends on its fields.

use gfs_proto::id::ClientId;

use super::{
    CODING_LEVEL, CONFINEMENT_LEVEL, Command, EXPIRY_LEVEL, Effect, SHARING_LEVEL, UNDO_LEVEL, VERSIONS_LEVEL,
};
use crate::schema::access::AccessChange;
use crate::schema::volumes::RootNews;

impl Command {
    /// Whether the command lets a client grow the state.
    pub fn grows_state(&self) -> bool {
        self.effect() == Effect::Grows && !matches!(self, Self::SetExtended { value: None, .. })
    }

    pub(crate) fn deletes_for_good(&self) -> bool {
        self.effect() == Effect::Deletes
    }

    /// The session that this command renews or closes; `None` for other commands.
    pub fn session_to_renew_or_close(&self) -> Option<ClientId> {
        if let Self::RenewSession { client } | Self::CloseSession { client } = self {
            Some(*client)
        } else {
            None
        }
    }

    fn has_confinement_or_backup_user(&self) -> bool {
        matches!(self, Self::OpenUserSession { actor, .. } if actor.confinement.is_some())
            || matches!(self, Self::ChangeAccess { change: AccessChange::PutUser { user, .. } } if user.has_newer_limits())
            || matches!(self, Self::FollowRoot { news: RootNews::Users { users, .. }, .. }
                if users.iter().any(|row| row.user.has_newer_limits()))
    }

    fn sets_expiry(&self) -> bool {
        matches!(self, Self::ChangeAccess { change: AccessChange::PutUser { user, .. } } if user.expires.is_some())
            || matches!(self, Self::FollowRoot { news: RootNews::Users { users, .. }, .. }
                if users.iter().any(|row| row.user.expires.is_some()))
    }

    fn has_disabled_user(&self) -> bool {
        matches!(self, Self::ChangeAccess { change: AccessChange::PutUser { user, .. } } if user.is_disabled)
            || matches!(self, Self::FollowRoot { news: RootNews::Users { users, .. }, .. }
                if users.iter().any(|row| row.user.is_disabled))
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

    /// The lowest cluster version at which the command may be proposed. Some fields are newer than their commands.
    pub fn required_level(&self) -> u32 {
        if self.sets_coding_rule() {
            return CODING_LEVEL;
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
        if self.has_disabled_user() {
            SHARING_LEVEL
        } else if self.sets_expiry() {
            EXPIRY_LEVEL
        } else if self.has_confinement_or_backup_user() {
            CONFINEMENT_LEVEL
        } else if let Self::ChangeAccess { change } = self {
            change.first_version()
        } else {
            self.first_version()
        }
    }
}
