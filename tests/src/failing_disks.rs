//! Transient faults of the file operations of real servers, below their data directories (`failing_disk.c`).

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::io::Errno;

use crate::cluster::{Cluster, Role};

/// The control file has 32-bit words: three for the fault, one for the library, and a count for each operation.
const ERROR_AT: u64 = 4;
const COUNTS_AT: u64 = 16;
const COUNTS_BYTES: usize = 4 * DiskOperation::ALL.len();

/// A kind of file operation. The order is that of `failing_disk.c`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DiskOperation {
    Open,
    Read,
    Write,
    /// Truncating, allocating, and punching holes.
    Resize,
    Sync,
    Stat,
    /// Also making a hard link.
    Rename,
    Remove,
    List,
    Mkdir,
    Lock,
    /// Asking for the free space.
    Space,
}

impl DiskOperation {
    /// All kinds.
    pub const ALL: [Self; 12] = [
        Self::Open,
        Self::Read,
        Self::Write,
        Self::Resize,
        Self::Sync,
        Self::Stat,
        Self::Rename,
        Self::Remove,
        Self::List,
        Self::Mkdir,
        Self::Lock,
        Self::Space,
    ];

    /// Whether a server may need a restart after this operation has failed.
    pub fn is_write_or_sync(self) -> bool {
        matches!(self, Self::Write | Self::Resize | Self::Sync)
    }
}

/// What a disk does for a while.
#[derive(Clone, Debug)]
pub struct DiskFault {
    /// The operations that it hits.
    pub operations: Vec<DiskOperation>,
    /// With `None` they wait until the fault ends, and then succeed.
    pub error: Option<Errno>,
    /// It hits one of this many calls, at random.
    pub one_in: u32,
}

/// Controls the disks of the servers of a cluster. A fault outlasts the server's process.
#[derive(Debug)]
pub struct FailingDisks {
    controls: BTreeMap<String, File>,
}

impl FailingDisks {
    /// Takes effect from the next start of each server. Needs `cc`. Call it after anything else that sets variables.
    ///
    /// # Errors
    /// The library can't be compiled.
    pub fn install(cluster: &mut Cluster) -> Result<Self> {
        let directory = cluster.directory().display().to_string();
        let (source, library) =
            (format!("{directory}/failing_disk.c"), format!("{directory}/failing_disk.so"));
        std::fs::write(&source, include_str!("failing_disk.c"))?;
        let mut compiler = Command::new("cc");
        let compiled = compiler.args(["-shared", "-fPIC", "-Wl,-z,now", "-o", &library, &source]).output();
        let compiled = compiled.context("can't run cc")?;
        ensure!(compiled.status.success(), "cc: {}", String::from_utf8_lossy(&compiled.stderr));
        let mut controls = BTreeMap::new();
        for name in [Role::Master, Role::Shadow, Role::Chunkserver].map(|role| cluster.names(role)).concat() {
            let (path, data) =
                (format!("{directory}/{name}.faults"), cluster.data_of(&name).display().to_string());
            let control = File::create_new(&path)?;
            control.set_len(COUNTS_AT + COUNTS_BYTES as u64)?;
            let variables = [
                ("LD_PRELOAD", &*library),
                ("GFS_FAILING_DIRECTORY", &data),
                ("GFS_FAILING_CONTROL", &path),
                // Without this a server executes itself again, and loses the library.
                ("GFS_HAS_ALLOCATOR_SETTINGS", "1"),
            ];
            cluster.set_variables_of(&name, &variables)?;
            controls.insert(name, control);
        }
        Ok(Self { controls })
    }

    fn control(&self, server: &str) -> Result<&File> {
        self.controls.get(server).with_context(|| format!("no server {server}"))
    }

    /// Begins a fault of a server's disk.
    ///
    /// # Errors
    /// There is no such server.
    pub fn begin(&self, server: &str, fault: &DiskFault) -> Result<()> {
        let control = self.control(server)?;
        let error = fault.error.map_or(0, |error| error.raw_os_error().cast_unsigned());
        control.write_all_at([error, fault.one_in.max(1)].map(u32::to_ne_bytes).as_flattened(), ERROR_AT)?;
        let bits = fault.operations.iter().fold(0_u32, |bits, operation| bits | 1 << *operation as u32);
        Ok(control.write_all_at(&bits.to_ne_bytes(), 0)?)
    }

    /// Ends the fault of a server's disk.
    ///
    /// # Errors
    /// There is no such server.
    pub fn end(&self, server: &str) -> Result<()> {
        Ok(self.control(server)?.write_all_at(&[0; 4], 0)?)
    }

    /// How many calls of each kind the faults of a server's disk have hit so far.
    ///
    /// # Errors
    /// There is no such server.
    pub fn hits(&self, server: &str) -> Result<BTreeMap<DiskOperation, u32>> {
        let mut bytes = [0; COUNTS_BYTES];
        self.control(server)?.read_exact_at(&mut bytes, COUNTS_AT)?;
        let counts = bytes.as_chunks().0.iter().map(|word| u32::from_ne_bytes(*word));
        Ok(DiskOperation::ALL.into_iter().zip(counts).collect())
    }
}
