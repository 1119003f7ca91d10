//! What faults require of the hosts, the servers and the workload.

use gfs_tests::Disks;

/// What a kind of fault requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Nothing special.
    Nothing,
    /// Servers on hosts of their own.
    Network,
    /// Servers with disks of their own.
    Disks,
    /// Servers built with the feature `faults`.
    Inside,
    /// A C compiler, for a library that the servers preload.
    Compiler,
    /// A workload that writes to chunks.
    Chunks,
    /// Clients that take locks, on several hosts.
    Holders,
    /// A workload that uses two mounts.
    Mounts,
    /// The same, with the mounts on hosts of their own.
    MountHosts,
}

impl Needs {
    /// All requirements.
    pub(crate) const ALL: [Self; 9] = [
        Self::Nothing,
        Self::Network,
        Self::Disks,
        Self::Inside,
        Self::Compiler,
        Self::Chunks,
        Self::Holders,
        Self::Mounts,
        Self::MountHosts,
    ];

    /// Says which requirement is not met, and how to meet it.
    pub(crate) fn missing(self) -> String {
        match self {
            Self::Nothing => String::new(),
            Self::Network => "servers need hosts of their own (root, apt-get install iproute2, /dev/net/tun)".into(),
            Self::Disks => Disks::obstacle().unwrap_or_else(|| "servers need disks of their own".into()),
            Self::Inside => "servers must be built with the feature `faults` (`make faults` builds them; set GFS_BIN to their program)".into(),
            Self::Compiler => "servers preload a library that needs the program `cc` (apt-get install gcc)".into(),
            Self::MountHosts => "only for the workloads `interfaces` and `mounted-ends`, with mounts on hosts of their own (root, iproute2)".into(),
            Self::Chunks => "the workload writes to no chunks".into(),
            Self::Mounts => "only for the workloads `interfaces` and `mounted-ends`".into(),
            Self::Holders => "only for the workload `locks`, with mounts on hosts of their own (root, /dev/fuse, iproute2)".into(),
        }
    }
}
