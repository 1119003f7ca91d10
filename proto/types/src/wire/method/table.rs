//! The classes of each RPC. A new call does not compile until it has a row, with all columns.

use super::{Allowed, Audited, Classes, Detail, Groups, Load, Method, Restore, Traced};

macro_rules! classes {
    ($($method:ident $allowed:ident $audited:ident $detail:ident $groups:ident $restore:ident $load:ident $traced:ident;)*) => {
        impl Method {
            pub fn classes(self) -> &'static Classes {
                match self {
                    $(Self::$method => &Classes {
                        allowed: Allowed::$allowed,
                        audited: Audited::$audited,
                        detail: Detail::$detail,
                        groups: Groups::$groups,
                        restore: Restore::$restore,
                        load: Load::$load,
                        traced: Traced::$traced,
                    },)*
                }
            }
        }
    };
}

classes! {
    // call                    allowed      audited  detail   groups     restore  load    traced
    MasterLeader               Members      Never    Messages Discovery  Proceeds Request WithId;
    MasterOpenSession          FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterRenewSession         FileUsers    Never    Messages Own        Proceeds Renewal WithId;
    MasterCloseSession         FileUsers    Never    Messages Own        Proceeds Request WithId;
    MasterMkdir                FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterCreate               FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterDelete               FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterRename               FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterSnapshot             FileUsers    Always   Messages Own        Waits    Request WithId;
    MasterStat                 FileUsers    AsLookup Messages Own        Proceeds Request WithId;
    MasterList                 FileUsers    AsLookup Messages Own        Proceeds Listing WithId;
    MasterListTrash            FileUsers    AsLookup Messages Own        Proceeds Request WithId;
    MasterUndelete             FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterExpedite             FileUsers    Always   Messages Own        Proceeds Request WithId;
    MasterAddChunk             FileUsers    Always   Messages Own        Waits    Request WithId;
    MasterFindLease            FileUsers    AsLookup Messages Own        Waits    Request WithId;
    MasterLocate               FileUsers    AsLookup Messages Own        Waits    Request WithId;
    MasterCheckChunks          Admins       AsLookup Messages Own        Waits    Request WithId;
    MasterInspectChunk         Admins       AsLookup Messages Own        Proceeds Request WithId;
    MasterAcceptReplica        Admins       Always   Messages Own        Proceeds Request WithId;
    MasterListOrphans          Admins       AsLookup Messages All        Waits    Request WithId;
    MasterReleaseOrphans       Admins       Always   Messages All        Waits    Request WithId;
    MasterClusterStatus        Unconfined   AsLookup Messages All        Proceeds Request WithId;
    MasterDiskFree             Tokens       AsLookup Messages Own        Proceeds Request WithId;
    MasterSetMinReplicas       Admins       Always   Messages Root       Proceeds Request WithId;
    MasterClusterDetails       Unconfined   AsLookup Messages All        Proceeds Request WithId;
    MasterMisplacedChunks      Admins       AsLookup Messages Own        Proceeds Request WithId;
    MasterForgetServer         Admins       Always   Messages All        Proceeds Request WithId;
    MasterHoldVersion          Admins       Always   Messages All        Proceeds Request WithId;
    RegistryRegister           Chunkservers Always   Outline  Always     Proceeds Request WithId;
    RegistryReport             Chunkservers Never    Outline  Always     Proceeds Request WithId;
    RegistryHeartbeat          Chunkservers Never    Outline  Always     Proceeds Request WithId;
    RegistryExpiredClients     Chunkservers Never    Outline  Always     Proceeds Request WithId;
    RegistryLeave              Chunkservers Always   Outline  Always     Proceeds Request WithId;
    RegistryLocateShards       Chunkservers Never    Outline  Always     Proceeds Request WithId;
    PeerJoin                   Masters      Always   Outline  Always     Proceeds Request WithId;
    PeerReadIndex              Masters      Never    Outline  Always     Proceeds Request WithId;
    PeerIntroduce              Masters      Never    Outline  Always     Proceeds Request WithId;
    PeerStateHash              Admins       AsLookup Outline  Always     Proceeds Request WithId;
    FilesLook                  FileUsers    AsLookup Messages Own        Waits    Request WithId;
    FilesLookAll               FileUsers    Never    Messages Own        Waits    Request Always;
    FilesBrowse                FileUsers    AsLookup Messages Own        Proceeds Listing WithId;
    FilesFind                  FileUsers    AsLookup Messages Own        Proceeds Listing WithId;
    FilesMake                  FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesLink                  FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesCopyFile              FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesRemove                FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesMove                  FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesMoveIf                FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesChange                FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesChangeAll             FileUsers    Never    Messages Own        Proceeds Request Always;
    FilesTruncate              FileUsers    Always   Messages Own        Waits    Request WithId;
    FilesAppendAcross          FileUsers    Never    Messages Own        Waits    Request WithId;
    FilesSettle                FileUsers    Never    Messages Own        Waits    Request WithId;
    FilesListExtended          FileUsers    AsLookup Messages Own        Proceeds Request WithId;
    FilesSetExtended           FileUsers    Always   Messages Own        Proceeds Request WithId;
    FilesHold                  FileUsers    Never    Messages Own        Proceeds Request WithId;
    FilesRelease               FileUsers    Never    Messages Own        Proceeds Request WithId;
    FilesUsage                 FileUsers    AsLookup Messages Own        Proceeds Request WithId;
    DraftsBegin                FileUsers    Never    Messages Own        Proceeds Request WithId;
    DraftsPublish              FileUsers    Always   Messages Own        Proceeds Request WithId;
    DraftsPublishInto          FileUsers    Always   Messages Own        Waits    Request WithId;
    DraftsPublishAll           FileUsers    Never    Messages Own        Proceeds Request Always;
    ClaimsClaim                FileUsers    Never    Messages Own        Proceeds Request WithId;
    ClaimsUnclaim              FileUsers    Never    Messages Own        Proceeds Request WithId;
    ClaimsWatch                FileUsers    Never    Messages Own        Proceeds Renewal Never;
    LocksLock                  FileUsers    AsLookup Messages Own        Waits    Request WithId;
    LocksUnlock                FileUsers    Never    Messages Own        Proceeds Request WithId;
    LocksWatch                 FileUsers    Never    Messages Own        Proceeds Renewal WithId;
    LocksKeep                  FileUsers    Never    Messages Own        Proceeds Request WithId;
    LocksList                  FileUsers    AsLookup Messages All        Proceeds Request WithId;
    LocksEndHolder             Admins       Always   Messages Own        Proceeds Request WithId;
    ServersList                Unconfined   AsLookup Messages All        Proceeds Request WithId;
    ServersDrain               Admins       Always   Messages All        Proceeds Request WithId;
    ServersMaintain            Admins       Always   Messages Root       Proceeds Request WithId;
    ServersSetLostAfter        Admins       Always   Messages Root       Proceeds Request WithId;
    ServersSetRepairRate       Admins       Always   Messages Root       Proceeds Request WithId;
    ServersCheckStop           Admins       AsLookup Messages All        Proceeds Request WithId;
    ServersSurvey              Admins       AsLookup Messages All        Waits    Request WithId;
    ServersEstimateCoding      Admins       AsLookup Messages All        Waits    Request WithId;
    ServersOrderDisks          Admins       Always   Messages All        Proceeds Request WithId;
    MastersPromote             Admins       Always   Messages Own        Proceeds Request WithId;
    MastersRemove              Admins       Always   Messages Own        Proceeds Request WithId;
    MastersTransferLeader      Admins       Always   Messages Own        Proceeds Request WithId;
    MastersBackup              KeyHolders   Always   Outline  All        Proceeds Request WithId;
    MastersNextLeader          Members      Never    Messages Discovery  Proceeds Request Never;
    ChunkserverStoreVersion    Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverReconcile       Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverActivate        Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverExclude         Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverDeleteReplica   Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverCopyReplica     Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverOfferReplica    Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverPrefetch        Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverInspectReplica  Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverProbe           Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverControlDisk     Masters      Never    Messages Always     Proceeds Request WithId;
    ChunkserverCalls           Masters      Never    Outline  Always     Proceeds Request Never;
    ChunkserverCollect         Chunkservers Never    Messages Always     Proceeds Request WithId;
    ChunkserverAdopt           Chunkservers Never    Messages Always     Proceeds Request WithId;
    BatchesFromLeader          Masters      Never    Outline  Always     Proceeds Request WithId;
    BatchesFromPrimary         Chunkservers Never    Outline  Always     Proceeds Request WithId;
    BulkGrantsTakePart         Masters      Never    Outline  Always     Proceeds Request WithId;
    BulkGrantsFetchKept        Chunkservers Never    Outline  Always     Proceeds Request WithId;
    ShardsDescribeChunk        Masters      Never    Messages Always     Proceeds Request WithId;
    ShardsMakeShard            Masters      Never    Messages Always     Proceeds Request WithId;
    ShardsNameShards           Masters      Never    Messages Always     Proceeds Request WithId;
    ShardsDecodeChunk          Masters      Never    Messages Always     Proceeds Request WithId;
    ShardsReadDescription      Masters      Never    Messages Always     Proceeds Request WithId;
    DiagnosisExplain           FileUsers    AsLookup Outline  Own        Proceeds Request WithId;
    DiagnosisListProcesses     Admins       AsLookup Outline  Own        Proceeds Request WithId;
    DiagnosisRelay             Admins       AsLookup Outline  Own        Proceeds Request WithId;
    ProcessAsk                 Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftAppend                 Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftVote                   Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftPreVote                Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftTransferLeader         Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftIsLeaderGone           Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftReplaced               Masters      Never    Outline  Always     Proceeds Request WithId;
    RaftInstallSnapshot        Masters      Never    Outline  Always     Proceeds Request WithId;
    AccessIdentify             Members      Never    Outline  Root       Proceeds Request WithId;
    AccessPrepare              Admins       Always   Outline  Root       Proceeds Request WithId;
    AccessStatus               KeyHolders   AsLookup Outline  Root       Proceeds Request WithId;
    AccessChange               KeyHolders   Always   Outline  RootForAll Proceeds Request WithId;
    AccessPutUser              KeyHolders   Always   Outline  Root       Proceeds Request WithId;
    AccessRenewUser            KeyHolders   Always   Outline  Root       Proceeds Request WithId;
    AccessUpdateUser           KeyHolders   Always   Outline  RootForAll Proceeds Request WithId;
    AccessDisableUser          KeyHolders   Always   Outline  RootForAll Proceeds Request WithId;
    AccessRemoveUser           KeyHolders   Always   Outline  RootForAll Proceeds Request WithId;
    AccessListUsers            KeyHolders   AsLookup Outline  Root       Proceeds Request WithId;
    AccessInvite               KeyHolders   Always   Outline  Root       Proceeds Request WithId;
    AccessEnroll               Everybody    Always   Outline  Root       Proceeds Request WithId;
    AccessRenew                Chunkservers Always   Outline  Root       Proceeds Request WithId;
    AccessCertifyHttps         Gateways     Always   Outline  Root       Proceeds Request WithId;
    AccessRevoke               KeyHolders   Always   Outline  RootForAll Proceeds Request WithId;
    AccessReport               Masters      Never    Outline  Always     Proceeds Request WithId;
    AccessFindProof            Masters      Never    Outline  Always     Proceeds Request WithId;
    ChecksStatus               Unconfined   AsLookup Outline  All        Proceeds Request WithId;
    ChecksCompareAll           Admins       AsLookup Outline  All        Proceeds Request WithId;
    ChecksSetDeletions         Admins       Always   Outline  All        Proceeds Request WithId;
    ChecksSetBackupPeriod      Admins       Always   Outline  Own        Proceeds Request WithId;
    ChecksNoteBackup           Admins       Always   Outline  All        Proceeds Request WithId;
    ChecksExamine              Masters      Never    Outline  Always     Proceeds Request WithId;
    InsightOverview            Unconfined   Never    Outline  Own        Proceeds Request WithId;
    InsightTraffic             Unconfined   Never    Outline  Own        Proceeds Request WithId;
    InsightFindingChanges      Unconfined   Never    Outline  Own        Proceeds Request WithId;
    InsightFullQuotas          Admins       AsLookup Outline  All        Proceeds Request WithId;
    InsightSpace               Admins       AsLookup Outline  All        Proceeds Request WithId;
    InsightExchange            Masters      Never    Outline  Always     Proceeds Request WithId;
    TrailsTell                 Tokens       Never    Outline  Own        Proceeds Request Never;
    TrailsCalls                Monitors     Never    Outline  Own        Proceeds Request Never;
    VersionsConfigure          FileUsers    Always   Messages Own        Proceeds Request WithId;
    VersionsLook               FileUsers    AsLookup Messages Own        Waits    Request WithId;
    VersionsList               FileUsers    AsLookup Messages Own        Proceeds Request WithId;
    VersionsMark               FileUsers    Always   Messages Own        Proceeds Request WithId;
    VersionsRemove             FileUsers    Always   Messages Own        Proceeds Request WithId;
    VersionsRestore            FileUsers    Always   Messages Own        Proceeds Request WithId;
    VersionsRetain             FileUsers    Always   Messages Own        Proceeds Request WithId;
    VersionsReleaseOrphans     Admins       Always   Messages All        Waits    Request WithId;
    VolumesList                Members      Never    Outline  Root       Proceeds Request WithId;
    VolumesAdd                 KeyHolders   Always   Outline  Root       Proceeds Request WithId;
    VolumesAttach              KeyHolders   Always   Outline  Root       Proceeds Request WithId;
    VolumesRemove              KeyHolders   Always   Outline  Root       Proceeds Request WithId;
    VolumesAwaitUpdates        Admins       Never    Outline  Root       Proceeds Request WithId;
    VolumesUpdate              KeyHolders   Never    Outline  Always     Proceeds Request WithId;
    VolumesDescribe            KeyHolders   Never    Outline  Always     Proceeds Request WithId;
    VolumesRetire              KeyHolders   Always   Outline  Always     Proceeds Request WithId;
    EventsWatch                FileUsers    AsLookup Messages Own        Proceeds Request WithId;
    EventsRead                 FileUsers    Never    Outline  Own        Proceeds Poll    Never;
    EventsSetQueue             Gateways     Always   Messages Own        Proceeds Request WithId;
    EventsListQueues           Gateways     Never    Outline  All        Proceeds Request Never;
    EventsNoteDelivery         Gateways     Never    Outline  Own        Proceeds Request WithId;
    SharingAddLink             FileUsers    Always   Outline  Root       Waits    Request WithId;
    SharingListLinks           FileUsers    AsLookup Outline  Root       Proceeds Request WithId;
    SharingRevokeLink          FileUsers    Always   Outline  Root       Proceeds Request WithId;
    SharingOpenLink            Links        Always   Outline  Root       Waits    Request WithId;
    SharingBindLink            Masters      Never    Outline  Always     Waits    Request WithId;
    SharingExamineLinks        Masters      Never    Outline  Always     Proceeds Request WithId;
    SharingSetPrivate          FileUsers    Always   Messages Own        Proceeds Request WithId;
    SharingListUserAccess      Gateways     AsLookup Outline  Own        Proceeds Request WithId;
}
