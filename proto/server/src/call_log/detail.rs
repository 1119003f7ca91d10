//! How much of each call is logged. A new call does not compile until it is listed here.

use gfs_types::method::Method;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Detail {
    /// The stripped messages, and the text of an error.
    Messages,
    /// Only the sizes and the name of an error: for streams, for calls that carry the cluster's keys or its whole state, and
    /// for reports about the cluster.
    Outline,
}

#[expect(clippy::too_many_lines, reason = "a line for each call")]
pub(super) fn detail_of(method: Method) -> Detail {
    use Method::*;
    match method {
        ChunkserverStoreVersion
        | ChunkserverReconcile
        | ChunkserverActivate
        | ChunkserverExclude
        | ChunkserverDeleteReplica
        | ChunkserverCopyReplica
        | ChunkserverInspectReplica
        | ChunkserverControlDisk
        | ShardsDescribeChunk
        | ShardsMakeShard
        | ShardsNameShards
        | ShardsDecodeChunk
        | ShardsReadDescription
        | ChunkserverProbe
        | ChunkserverCollect
        | ChunkserverAdopt
        | ClaimsClaim
        | ClaimsUnclaim
        | ClaimsWatch
        | DraftsBegin
        | DraftsPublish
        | DraftsPublishInto
        | DraftsPublishAll
        | EventsWatch
        | EventsSetQueue
        | FilesLook
        | FilesLookAll
        | FilesBrowse
        | FilesFind
        | FilesMake
        | FilesLink
        | FilesRemove
        | FilesMove
        | FilesMoveIf
        | FilesChange
        | FilesChangeAll
        | FilesTruncate
        | FilesSettle
        | FilesListExtended
        | FilesSetExtended
        | FilesHold
        | FilesRelease
        | FilesUsage
        | VersionsConfigure
        | VersionsMark
        | VersionsRemove
        | VersionsRestore
        | VersionsRetain
        | VersionsLook
        | VersionsList
        | VersionsReleaseOrphans
        | LocksLock
        | LocksUnlock
        | LocksWatch
        | LocksKeep
        | LocksList
        | LocksEndHolder
        | MasterLeader
        | MasterOpenSession
        | MasterRenewSession
        | MasterCloseSession
        | MasterMkdir
        | MasterCreate
        | MasterDelete
        | MasterRename
        | MasterSnapshot
        | MasterStat
        | MasterList
        | MasterListTrash
        | MasterUndelete
        | MasterExpedite
        | MasterAddChunk
        | MasterFindLease
        | MasterLocate
        | MasterCheckChunks
        | MasterInspectChunk
        | MasterAcceptReplica
        | MasterListOrphans
        | MasterReleaseOrphans
        | MasterClusterStatus
        | MasterDiskFree
        | MasterSetMinReplicas
        | MasterClusterDetails
        | MasterMisplacedChunks
        | MasterForgetServer
        | MasterHoldVersion
        | MastersPromote
        | MastersRemove
        | MastersTransferLeader
        | MastersNextLeader
        | ServersList
        | ServersDrain
        | ServersMaintain
        | ServersSetLostAfter
        | ServersSetRepairRate
        | ServersCheckStop
        | ServersOrderDisks
        | ServersEstimateCoding
        | ServersSurvey => Detail::Messages,
        AccessIdentify
        | AccessPrepare
        | AccessStatus
        | AccessChange
        | AccessPutUser
        | AccessRenewUser
        | AccessRemoveUser
        | AccessListUsers
        | AccessInvite
        | AccessEnroll
        | AccessRenew
        | AccessCertifyHttps
        | AccessRevoke
        | AccessReport
        | AccessFindProof
        | ChunkserverCalls
        | DiagnosisExplain
        | DiagnosisListProcesses
        | DiagnosisRelay
        | EventsRead
        | EventsListQueues
        | EventsNoteDelivery
        | ProcessAsk
        | InsightOverview
        | InsightTraffic
        | InsightFindingChanges
        | InsightFullQuotas
        | InsightExchange
        | RegistryRegister
        | RegistryReport
        | RegistryHeartbeat
        | RegistryExpiredClients
        | RegistryLocateShards
        | RegistryLeave
        | PeerJoin
        | PeerReadIndex
        | PeerIntroduce
        | PeerStateHash
        | BatchesFromLeader
        | BatchesFromPrimary
        | MastersBackup
        | RaftAppend
        | RaftVote
        | ChecksStatus
        | ChecksCompareAll
        | ChecksSetDeletions
        | ChecksSetBackupPeriod
        | ChecksNoteBackup
        | ChecksExamine
        | RaftPreVote
        | RaftTransferLeader
        | RaftIsLeaderGone
        | RaftReplaced
        | RaftInstallSnapshot
        | VolumesList
        | VolumesAdd
        | VolumesAttach
        | VolumesRemove
        | VolumesAwaitUpdates
        | VolumesUpdate
        | VolumesDescribe
        | VolumesRetire
        | TrailsTell
        | TrailsCalls => Detail::Outline,
    }
}
