//! The kinds of health checks. docs/run/monitoring.md explains each of them.

/// Defines [`Light`] and the names of its variants.
macro_rules! lights {
    ($($(#[$doc:meta])* $light:ident = $name:literal,)*) => {
        /// A kind of health check. Health checks of one color are shown in this order.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[non_exhaustive]
        pub enum Light {
            $($(#[$doc])* $light,)*
        }

        impl Light {
            /// All kinds that this release knows.
            pub const ALL: &[Self] = &[$(Self::$light,)*];

            /// The name in JSON and in metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$light => $name,)*
                }
            }
        }
    };
}

lights! {
    /// No master leads, or none can be reached.
    NoLeader = "no_leader",
    /// A volume does not answer the root group, so its files may be unavailable.
    VolumeSilent = "volume_silent",
    /// Chunkservers know a volume that the root group does not list.
    VolumeUnlisted = "volume_unlisted",
    /// The masters' states differ, or break an invariant. Nothing is deleted meanwhile.
    StatesDiffer = "states_differ",
    /// A disk of a chunkserver has failed, or hangs.
    DiskFailed = "disk_failed",
    /// No replica of some chunks is left.
    ChunksLost = "chunks_lost",
    /// An operator has to choose among the replicas of some chunks.
    ChunksUndecided = "chunks_undecided",
    /// All replicas of some chunks are on silent chunkservers, or on disks that can't be read now.
    ChunksUnreadable = "chunks_unreadable",
    /// The disk of a master is nearly full.
    MasterFull = "master_full",
    /// The disk of a master or shadow does not answer.
    MasterDiskHangs = "master_disk_hangs",
    /// A master or shadow does not answer the leader.
    MasterSilent = "master_silent",
    /// Too few chunkservers run for the replicas of a new file.
    TooFewChunkservers = "too_few_chunkservers",
    /// A chunkserver, or several of one rack, send no heartbeats.
    ChunkserverSilent = "chunkserver_silent",
    /// A master or chunkserver has crashed several times within an hour.
    CrashLoop = "crash_loop",
    /// A disk of a chunkserver keeps damaging data, or failing to read it.
    DiskFailing = "disk_failing",
    /// The chunkservers have little space left.
    ChunkserversFull = "chunkservers_full",
    /// The leader can't reach a chunkserver at the address that it advertises.
    ChunkserverUnreachable = "chunkserver_unreachable",
    /// A chunkserver is far slower than its peers.
    ChunkserverSlow = "chunkserver_slow",
    /// Some chunks have too few replicas.
    ChunksBelowGoal = "chunks_below_goal",
    /// Some chunks are in too few racks.
    ChunksMisplaced = "chunks_misplaced",
    /// Nothing can take the replicas of a chunkserver or disk that is being drained.
    DrainStuck = "drain_stuck",
    /// A disk is being drained, or is empty and can be removed.
    DiskDraining = "disk_draining",
    /// A disk was not verified within the scrub period.
    ScrubOverdue = "scrub_overdue",
    /// A master does not keep up with the leader.
    MasterBehind = "master_behind",
    /// The clock of a master differs from those of the others.
    WrongClock = "wrong_clock",
    /// A background task of the leader has not succeeded for a while.
    TaskFailing = "task_failing",
    /// The last backup is too old.
    OldBackup = "old_backup",
    /// The cluster is a standby, and its last complete copy is too old.
    StandbyBehind = "standby_behind",
    /// A chunkserver does not renew its certificate.
    Certificate = "certificate",
    /// A token or an S3 key expires soon, or has just expired.
    Expiry = "expiry",
    /// A master can't write its audit log.
    AuditLinesLost = "audit_lines_lost",
    /// A quota refuses writes.
    Quota = "quota",
    /// Requests fail at a gateway.
    GatewayErrors = "gateway_errors",
    /// A webhook is far behind, or has lost events.
    Webhook = "webhook",
    /// A mount could not save what programs had written.
    MountLostWrites = "mount_lost_writes",
    /// Some servers run an older release than others.
    OlderRelease = "older_release",
    /// Something was not measured, so it is unknown whether all is well.
    Unmeasured = "unmeasured",
    /// The cluster lacks the servers, racks or room for the erasure code of a directory.
    CodingBlocked = "coding_blocked",
    /// The cluster would not survive the loss of one machine.
    MachineCritical = "machine_critical",
}

impl Light {
    /// The kind with this name, if this release knows it.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|light| light.name() == name)
    }
}
