//! Who may call each RPC. `build.rs` lists the calls, so a new one does not compile until it has a row here.

use super::{Caller, Mode, Role, UserKind, secured_error};
use crate::{Error, Result};

pub use crate::method::Method;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowed {
    /// No credential is needed here: the call's handler checks the caller itself.
    Everybody,
    /// All tokens, and all servers.
    Members,
    /// All tokens.
    Tokens,
    /// All tokens that are not confined to a directory: the answers name mounts, volumes and buckets.
    Unconfined,
    /// All tokens but those of monitors and for backups. Owners and modes decide the rest.
    FileUsers,
    /// Administrators and monitors.
    Monitors,
    Admins,
    /// Administrators. Callers without credentials are refused as soon as the cluster has keys, even before it is
    /// secured, because these calls give access to its secrets.
    KeyHolders,
    /// Gateways and administrators. Callers without credentials are refused as soon as the cluster has keys.
    Gateways,
    Masters,
    Chunkservers,
}

impl Method {
    #[expect(clippy::too_many_lines, reason = "a line for each call")]
    pub fn allowed(self) -> Allowed {
        match self {
            Self::AccessEnroll => Allowed::Everybody,
            Self::MasterLeader | Self::MastersNextLeader | Self::AccessIdentify | Self::VolumesList => {
                Allowed::Members
            }
            Self::MasterClusterStatus
            | Self::MasterClusterDetails
            | Self::ChecksStatus
            | Self::InsightOverview
            | Self::InsightTraffic
            | Self::InsightFindingChanges
            | Self::ServersList => Allowed::Unconfined,
            Self::MasterDiskFree | Self::TrailsTell => Allowed::Tokens,
            Self::TrailsCalls => Allowed::Monitors,
            Self::MasterOpenSession
            | Self::MasterRenewSession
            | Self::MasterCloseSession
            | Self::MasterMkdir
            | Self::MasterCreate
            | Self::MasterDelete
            | Self::MasterRename
            | Self::MasterSnapshot
            | Self::MasterStat
            | Self::MasterList
            | Self::MasterListTrash
            | Self::MasterUndelete
            | Self::MasterExpedite
            | Self::MasterAddChunk
            | Self::MasterFindLease
            | Self::MasterLocate
            | Self::FilesLook
            | Self::FilesLookAll
            | Self::FilesBrowse
            | Self::FilesFind
            | Self::FilesMake
            | Self::FilesLink
            | Self::FilesRemove
            | Self::FilesMove
            | Self::FilesMoveIf
            | Self::FilesChange
            | Self::FilesChangeAll
            | Self::FilesTruncate
            | Self::FilesSettle
            | Self::FilesListExtended
            | Self::FilesSetExtended
            | Self::FilesHold
            | Self::FilesRelease
            | Self::FilesUsage
            | Self::VersionsConfigure
            | Self::VersionsMark
            | Self::VersionsRemove
            | Self::VersionsRestore
            | Self::VersionsRetain
            | Self::VersionsLook
            | Self::VersionsList
            | Self::DiagnosisExplain
            | Self::DraftsBegin
            | Self::DraftsPublish
            | Self::DraftsPublishInto
            | Self::DraftsPublishAll
            | Self::ClaimsClaim
            | Self::ClaimsUnclaim
            | Self::LocksLock
            | Self::LocksUnlock
            | Self::LocksWatch
            | Self::LocksKeep
            | Self::LocksList
            | Self::EventsWatch
            | Self::EventsRead
            | Self::ClaimsWatch => Allowed::FileUsers,
            Self::MasterCheckChunks
            | Self::MasterInspectChunk
            | Self::MasterAcceptReplica
            | Self::MasterListOrphans
            | Self::MasterReleaseOrphans
            | Self::VersionsReleaseOrphans
            | Self::MasterSetMinReplicas
            | Self::MasterMisplacedChunks
            | Self::MasterForgetServer
            | Self::MasterHoldVersion
            | Self::ChecksCompareAll
            | Self::ChecksSetDeletions
            | Self::ChecksSetBackupPeriod
            | Self::ChecksNoteBackup
            | Self::DiagnosisListProcesses
            | Self::DiagnosisRelay
            | Self::MastersPromote
            | Self::MastersRemove
            | Self::MastersTransferLeader
            | Self::ServersDrain
            | Self::ServersMaintain
            | Self::ServersSetLostAfter
            | Self::ServersSetRepairRate
            | Self::ServersCheckStop
            | Self::ServersEstimateCoding
            | Self::ServersSurvey
            | Self::ServersOrderDisks
            | Self::LocksEndHolder
            | Self::InsightFullQuotas
            | Self::PeerStateHash
            | Self::VolumesAwaitUpdates
            | Self::AccessPrepare => Allowed::Admins,
            Self::MastersBackup
            | Self::AccessStatus
            | Self::AccessChange
            | Self::AccessPutUser
            | Self::AccessRenewUser
            | Self::AccessRemoveUser
            | Self::AccessListUsers
            | Self::AccessInvite
            | Self::VolumesAdd
            | Self::VolumesAttach
            | Self::VolumesRemove
            | Self::VolumesUpdate
            | Self::VolumesDescribe
            | Self::VolumesRetire
            | Self::AccessRevoke => Allowed::KeyHolders,
            Self::AccessCertifyHttps
            | Self::EventsSetQueue
            | Self::EventsListQueues
            | Self::EventsNoteDelivery => Allowed::Gateways,
            Self::RaftAppend
            | Self::RaftVote
            | Self::RaftPreVote
            | Self::RaftTransferLeader
            | Self::RaftIsLeaderGone
            | Self::RaftReplaced
            | Self::RaftInstallSnapshot
            | Self::ChecksExamine
            | Self::ProcessAsk
            | Self::PeerJoin
            | Self::PeerReadIndex
            | Self::PeerIntroduce
            | Self::InsightExchange
            | Self::AccessReport
            | Self::AccessFindProof
            | Self::ChunkserverStoreVersion
            | Self::ChunkserverReconcile
            | Self::ChunkserverActivate
            | Self::ChunkserverExclude
            | Self::ChunkserverDeleteReplica
            | Self::ChunkserverCopyReplica
            | Self::ChunkserverInspectReplica
            | Self::ChunkserverControlDisk
            | Self::ShardsDescribeChunk
            | Self::ShardsMakeShard
            | Self::ShardsNameShards
            | Self::ShardsDecodeChunk
            | Self::ShardsReadDescription
            | Self::ChunkserverCalls
            | Self::BatchesFromLeader
            | Self::ChunkserverProbe => Allowed::Masters,
            Self::RegistryRegister
            | Self::RegistryReport
            | Self::RegistryHeartbeat
            | Self::RegistryExpiredClients
            | Self::RegistryLeave
            | Self::RegistryLocateShards
            | Self::AccessRenew
            | Self::BatchesFromPrimary
            | Self::ChunkserverCollect
            | Self::ChunkserverAdopt => Allowed::Chunkservers,
        }
    }

    /// Whether only servers make this call.
    pub fn is_only_for_servers(self) -> bool {
        matches!(self.allowed(), Allowed::Everybody | Allowed::Masters | Allowed::Chunkservers)
    }

    /// Whether a token for backups may make this call of administrators.
    fn is_for_backups(self) -> bool {
        matches!(self, Self::MastersBackup | Self::ChecksNoteBackup)
    }

    pub fn check(self, caller: &Caller, mode: Mode) -> Result<()> {
        let allowed = self.allowed();
        let may = match caller {
            _ if allowed == Allowed::Everybody => true,
            Caller::Stranger => return self.check_stranger(mode),
            Caller::Invited(_) => false,
            // A master counts as an administrator: it holds the certificate authority's key anyway.
            Caller::Server(server) if server.role == Role::Master => allowed != Allowed::Chunkservers,
            Caller::Server(_) => matches!(allowed, Allowed::Members | Allowed::Chunkservers),
            Caller::User(user) if user.kind == UserKind::Backup && self.is_for_backups() => true,
            Caller::User(user) => match allowed {
                Allowed::Everybody | Allowed::Members | Allowed::Tokens => true,
                Allowed::Unconfined => user.confinement.is_none(),
                Allowed::FileUsers => !matches!(user.kind, UserKind::Monitor | UserKind::Backup),
                Allowed::Admins | Allowed::KeyHolders => user.kind == UserKind::Admin,
                Allowed::Monitors => matches!(user.kind, UserKind::Monitor | UserKind::Admin),
                Allowed::Gateways => matches!(user.kind, UserKind::Gateway | UserKind::Admin),
                Allowed::Masters | Allowed::Chunkservers => false,
            },
        };
        let who = match allowed {
            _ if may => return Ok(()),
            Allowed::Everybody | Allowed::Members | Allowed::Tokens => "it needs a token",
            Allowed::Unconfined => "it needs a token that is not confined to a directory",
            Allowed::FileUsers => "it needs a token that may use files",
            Allowed::Admins | Allowed::KeyHolders => "it needs the token of an administrator",
            Allowed::Monitors => "it needs the token of an administrator or a monitor",
            Allowed::Gateways => "it needs the token of a gateway",
            Allowed::Masters => "only masters may",
            Allowed::Chunkservers => "only chunkservers may",
        };
        Err(Error::Denied { what: format!("{caller} may not call {}: {who}", self.name()) })
    }

    fn check_stranger(self, mode: Mode) -> Result<()> {
        match mode {
            Mode::Prepared if self.allowed() == Allowed::KeyHolders => Err(Error::NotLoggedIn {
                what: "this needs the token of an administrator, because the cluster has keys: run \
                       `gfs login --data DIRECTORY` on the machine of a master"
                    .to_owned(),
            }),
            Mode::Prepared if self.allowed() == Allowed::Gateways => Err(Error::NotLoggedIn {
                what: "this needs the token of a gateway: `gfs user add NAME --gateway` makes one".to_owned(),
            }),
            Mode::Open | Mode::Prepared => Ok(()),
            // Return a retryable error: any other would make a chunkserver of an older release exit.
            Mode::Closed if self.is_only_for_servers() => Err(Error::unavailable(
                "this cluster is secured: make an invitation with `gfs invite`, and start this server with --invited",
            )),
            Mode::Closed => Err(secured_error()),
        }
    }
}
