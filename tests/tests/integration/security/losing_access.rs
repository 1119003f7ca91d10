//! Each kind of credential, through each interface, while it loses access in each way and gets it back. Three things must
//! agree: what it really reads, what `gfs access who` says, and the rules in this file.

mod clients;
mod server;
mod team;

use std::time::Duration;

use gfs_tests::{Need, Prerequisite};
use tokio::runtime::Runtime;

use self::server::Server;
use self::team::{Report, Team};

/// Gateways follow a change within five seconds, and mounts within one. The last second is for the requests under way.
const DELAY: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Credential {
    Owner,
    /// Is in the group of the bucket.
    Member,
    /// A user who was granted nothing.
    Stranger,
    /// A member whose token is confined to the bucket.
    Confined,
    /// With `--root`.
    Host,
    Administrator,
    KeyWithGrants,
    KeyWithPolicy,
    /// A key of the member.
    KeyOfUser,
    /// A key of the member, with `--expires with-user`.
    KeyEndingWithUser,
    /// A key that only the bucket's policy lets in.
    LentKey,
    RootKey,
    Nobody,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Interface {
    Shell,
    Sdk,
    Mount,
    S3,
    PresignedUrl,
    WebUi,
    ShareLink,
}

/// The first five change each user, and each key without a user except the root key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Loss {
    /// The way back is a new user or key of the same name.
    Removed,
    Disabled,
    Expired,
    /// A new token or secret. There is no way back.
    Replaced,
    /// Users get other ids and groups, and keys other rights.
    Restricted,
    DeniedByPolicy,
    PublicAccessBlocked,
    RootKeyRemoved,
    FileDeleted,
    FileRenamed,
    DirectoryRenamed,
    FileReplaced,
    FileOverwritten,
    FileModeClosed,
    DirectoryModeClosed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Before,
    Lost,
    Regained,
}

use self::Credential::{
    Administrator, Confined, Host, KeyEndingWithUser, KeyOfUser, KeyWithGrants, KeyWithPolicy, LentKey,
    Member, Nobody, Owner, RootKey, Stranger,
};

impl Credential {
    const ALL: [Self; 13] = [
        Owner,
        Member,
        Stranger,
        Confined,
        Host,
        Administrator,
        KeyWithGrants,
        KeyWithPolicy,
        KeyOfUser,
        KeyEndingWithUser,
        LentKey,
        RootKey,
        Nobody,
    ];

    fn is_token(self) -> bool {
        matches!(self, Owner | Member | Stranger | Confined | Host | Administrator)
    }
    fn is_key(self) -> bool {
        !self.is_token() && self != Nobody
    }
    fn is_key_of_user(self) -> bool {
        matches!(self, KeyOfUser | KeyEndingWithUser)
    }
    /// Whether it is a key that is changed by itself, and not through its user.
    fn is_independent_key(self) -> bool {
        self.is_key() && !self.is_key_of_user() && self != RootKey
    }

    fn fits(self, interface: Interface) -> bool {
        match interface {
            Interface::Shell | Interface::Sdk | Interface::Mount => !self.is_key(),
            Interface::S3 => !self.is_token(),
            Interface::PresignedUrl => self.is_key(),
            Interface::WebUi | Interface::ShareLink => self.is_token() || self == RootKey,
        }
    }
}

impl Interface {
    /// A share link is made in the web UI, so it comes after that.
    const ALL: [Self; 7] =
        [Self::Shell, Self::Sdk, Self::Mount, Self::S3, Self::PresignedUrl, Self::WebUi, Self::ShareLink];
}

impl Loss {
    /// Each of these needs a bucket and credentials of its own.
    const OF_TEAMS: [Self; 7] = [
        Self::Removed,
        Self::Disabled,
        Self::Expired,
        Self::Replaced,
        Self::Restricted,
        Self::DeniedByPolicy,
        Self::PublicAccessBlocked,
    ];
    /// These share a bucket and its credentials.
    const OF_FILES: [Self; 7] = [
        Self::FileDeleted,
        Self::FileRenamed,
        Self::DirectoryRenamed,
        Self::FileReplaced,
        Self::FileOverwritten,
        Self::FileModeClosed,
        Self::DirectoryModeClosed,
    ];

    /// A public bucket would hide that a key has lost its own rights.
    fn has_public_bucket(self) -> bool {
        matches!(self, Self::DeniedByPolicy | Self::PublicAccessBlocked) || Self::OF_FILES.contains(&self)
    }

    fn ends_secret_of(self, credential: Credential) -> bool {
        let is_replaceable = credential.is_token() || credential.is_independent_key();
        (matches!(self, Self::Removed | Self::Replaced) && is_replaceable)
            || (self == Self::Removed && credential.is_key_of_user())
    }

    /// Whether a credential that could read the file still can, with its current secret.
    fn spares(self, credential: Credential) -> bool {
        match self {
            Self::Replaced | Self::FileReplaced | Self::FileOverwritten => true,
            Self::RootKeyRemoved | Self::FileDeleted | Self::FileRenamed | Self::DirectoryRenamed => false,
            Self::Removed => credential == RootKey,
            Self::Disabled => credential.is_key() && !credential.is_key_of_user(),
            Self::Expired => matches!(credential, KeyOfUser | RootKey),
            Self::Restricted => matches!(credential, Host | Administrator | RootKey),
            Self::DeniedByPolicy => credential.is_token(),
            Self::PublicAccessBlocked => credential != Nobody,
            Self::FileModeClosed | Self::DirectoryModeClosed => {
                matches!(credential, Owner | Host | Administrator | RootKey)
                    || credential.is_independent_key()
            }
        }
    }
}

/// One attempt to read a file.
#[derive(Clone, Copy, Debug)]
struct Case {
    loss: Loss,
    stage: Stage,
    credential: Credential,
    interface: Interface,
    /// When the connection, mount, session or link was made, with the secret of that time.
    opened: Stage,
}

impl Case {
    /// What `gfs access who` must say about the user or key, or about the link.
    fn is_listed_as_reader(self) -> bool {
        let was_granted = match self.credential {
            Nobody => self.interface == Interface::S3 && self.loss.has_public_bucket(),
            Owner | Member | Stranger | Confined | Host | Administrator => self.credential != Stranger,
            KeyWithGrants | KeyWithPolicy | KeyOfUser | KeyEndingWithUser | LentKey | RootKey => true,
        };
        let is_lost = self.stage == Stage::Lost;
        let is_link_off = self.interface == Interface::ShareLink
            && (self.has_ended_for_good() || (is_lost && self.loss == Loss::PublicAccessBlocked));
        was_granted && (!is_lost || self.loss.spares(self.credential)) && !is_link_off
    }

    fn must_read(self) -> bool {
        self.is_listed_as_reader() && !self.has_ended_for_good()
    }

    /// Whether the loss has ended this secret, session or link, even if its holder can read again.
    fn has_ended_for_good(self) -> bool {
        let Self { loss, credential, interface, .. } = self;
        let is_disabled = loss == Loss::Disabled && credential.is_token();
        let is_expired = loss == Loss::Expired && credential.is_token();
        let has_other_ids = loss == Loss::Restricted && credential.is_token() && !loss.spares(credential);
        let changes_file = Loss::OF_FILES.contains(&loss)
            && !matches!(loss, Loss::FileModeClosed | Loss::DirectoryModeClosed);
        let ends = loss.ends_secret_of(credential)
            || (interface == Interface::WebUi && (is_disabled || is_expired || has_other_ids))
            || (interface == Interface::ShareLink && (is_disabled || changes_file));
        ends && self.opened == Stage::Before && self.stage != Stage::Before
    }

    /// A command keeps nothing but its token. So with the same token, an old one would repeat the case of a new one.
    fn is_repetition(self) -> bool {
        self.interface == Interface::Shell && self.opened != self.stage && !self.has_ended_for_good()
    }
}

/// Takes one team through its stages. The clients of the first stage stay open until the end.
async fn run(server: &Server, losses: &[Loss], interfaces: &[Interface]) -> Report {
    let mut team = Team::create(server, losses, interfaces).await;
    let mut first = team.open_clients(Stage::Before).await;
    let mut report = team.check(Stage::Before, &mut first).await;
    for stage in [Stage::Lost, Stage::Regained] {
        if stage == Stage::Regained && losses == [Loss::RootKeyRemoved] {
            break;
        }
        team.enter(stage).await;
        tokio::time::sleep(DELAY).await;
        report.add(team.check(stage, &mut first).await);
        let mut new = team.open_clients(stage).await;
        report.add(team.check(stage, &mut new).await);
    }
    report
}

#[test]
fn real_access_equals_who_can_read_through_each_loss() {
    // The kernel would judge another local user than root by its own ids and groups.
    let can_mount = Need::Fuse.is_met() && Need::Root.is_met();
    let interfaces: Vec<_> =
        Interface::ALL.into_iter().filter(|interface| can_mount || *interface != Interface::Mount).collect();
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Server::start());
    let run_team = |losses: &[Loss]| runtime.block_on(Box::pin(run(&server, losses, &interfaces)));

    // Each team has a thread, because most clients block, and a mount ends with the thread that has started it.
    let mut report = Report::default();
    std::thread::scope(|scope| {
        let teams = Loss::OF_TEAMS.chunks(1).chain([&Loss::OF_FILES[..]]);
        let threads: Vec<_> = teams.map(|losses| scope.spawn(move || run_team(losses))).collect();
        threads.into_iter().for_each(|thread| report.add(thread.join().unwrap()));
    });
    // All teams have used the root key.
    report.add(run_team(&[Loss::RootKeyRemoved]));

    let Report { reads, refusals, faults } = report;
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
    assert!(reads > 0 && refusals > 0);
    eprintln!("{reads} reads and {refusals} refusals were right");
}
