//! Who looks at the web UI, and which screens they get. For a token this only hides what the masters would refuse.

use gfs_client::fs::{AccessMode, Attributes, Gfs, Identity, ShareLink, User, UserKind};

/// The user whose token the gateway of `gfs single` has.
const SINGLE_GATEWAY: &str = "single-gateway";

/// Whether gfs itself has made this user, and looks after its token.
pub(crate) fn is_internal(user: &User) -> bool {
    user.kind == UserKind::Gateway && user.name == SINGLE_GATEWAY
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Viewer {
    /// Somebody at the address of a master.
    Visitor,
    /// A wall screen. It never manages, whatever the masters would allow.
    Wall,
    /// The user of `gfs ui`.
    Client(Identity),
    /// A user who has logged in with a token.
    LoggedIn(Identity),
    /// A user who has logged in with the root key, which has this id.
    RootKey(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Screen {
    Overview,
    Servers,
    Disks,
    Slow,
    Files,
    Buckets,
    Trash,
    Locks,
    Links,
    Keys,
    Users,
}

impl Screen {
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Overview => "./",
            Self::Servers => "servers",
            Self::Disks => "disks",
            Self::Slow => "slow",
            Self::Files => "files",
            Self::Buckets => "buckets",
            Self::Trash => "trash",
            Self::Locks => "locks",
            Self::Links => "links",
            Self::Keys => "keys",
            Self::Users => "users",
        }
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Overview => "Overview",
            Self::Servers => "Servers",
            Self::Disks => "Disks",
            Self::Slow => "Slow requests",
            Self::Files => "Files",
            Self::Buckets => "Buckets",
            Self::Trash => "Trash",
            Self::Locks => "Locks",
            Self::Links => "Share links",
            Self::Keys => "Keys",
            Self::Users => "Users",
        }
    }
}

impl Viewer {
    /// A client without a token has the rights of an administrator, as long as the cluster lets it in.
    fn kind(&self) -> UserKind {
        match self {
            Self::Visitor | Self::Wall => UserKind::Monitor,
            Self::RootKey(_) => UserKind::Gateway,
            Self::Client(_) | Self::LoggedIn(_) => self.user().map_or(UserKind::Admin, |user| user.kind),
        }
    }

    pub(crate) fn user(&self) -> Option<&User> {
        let (Self::Client(identity) | Self::LoggedIn(identity)) = self else { return None };
        identity.user.as_ref()
    }

    /// The directory to which the viewer's token is confined, or the root.
    pub(crate) fn home(&self) -> &str {
        self.user().and_then(|user| user.directory.as_deref()).unwrap_or("/")
    }

    pub(crate) fn is_root_key(&self) -> bool {
        matches!(self, Self::RootKey(_))
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.kind() == UserKind::Admin
    }

    pub(crate) fn may_read_keys(&self) -> bool {
        matches!(self.kind(), UserKind::Admin | UserKind::Gateway)
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.user().map(|user| user.name.as_str())
    }

    pub(crate) fn is_in_open_cluster(&self) -> bool {
        matches!(self, Self::Client(identity) if identity.mode == AccessMode::Open)
    }

    /// Whether the masters list the users for this viewer.
    pub(crate) fn knows_users(&self) -> bool {
        self.is_admin() && self.name().is_some()
    }

    pub(crate) fn has(&self, screen: Screen) -> bool {
        match screen {
            Screen::Overview | Screen::Servers | Screen::Disks => {
                self.user().is_none_or(|user| user.directory.is_none())
            }
            Screen::Slow => self.is_admin() || self.user().is_some_and(|user| user.kind == UserKind::Monitor),
            Screen::Trash | Screen::Locks if self.is_root_key() => false,
            Screen::Buckets if self.home() != "/" => false,
            Screen::Links if self.is_in_open_cluster() => false,
            Screen::Files | Screen::Buckets | Screen::Trash | Screen::Locks | Screen::Links => {
                !matches!(self.kind(), UserKind::Monitor | UserKind::Backup)
            }
            Screen::Keys => self.is_admin(),
            Screen::Users => self.knows_users() || self.is_in_open_cluster(),
        }
    }

    /// The share links at or below a path that the masters show this viewer. A cluster that is being upgraded has none.
    pub(crate) async fn known_links(&self, fs: &Gfs, path: &str) -> Vec<ShareLink> {
        if self.has(Screen::Links) { fs.share_links(path).await.unwrap_or_default() } else { Vec::new() }
    }

    /// Whether the mode of a directory lets the viewer list it. The web UI asks for nothing else on its own, because each
    /// refusal is a line in the audit log.
    pub(crate) fn may_list(&self, directory: &Attributes) -> bool {
        if matches!(self, Self::Visitor | Self::Wall) {
            return false;
        }
        let Some(user) = self.user().filter(|_| !self.is_admin()) else { return true };
        let shift = match (directory.owner, directory.group) {
            (Some(owner), _) if owner == user.uid => 6,
            (_, Some(group)) if group == user.gid || user.groups.contains(&group) => 3,
            _ => 0,
        };
        directory.mode >> shift & 0o5 == 0o5
    }
}
