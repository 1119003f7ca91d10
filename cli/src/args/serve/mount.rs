//! The arguments of `gfs mount`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use crate::args::ClientSettings;
use crate::values::units::parse_bytes;

const HELP: &str = "\
The command stays in the foreground. Ctrl-C or SIGTERM writes everything back and unmounts; `umount DIR` ends it too.
Files without an owner belong to the user who mounts. Modes and owners are checked, as in any file system.

Examples:
  gfs mount /mnt/gfs                         the whole cluster
  gfs mount /photos /mnt/photos --read-only  one directory of it
  gfs mount gfs1:7000,gfs2:7000:/ /mnt/gfs   without GFS_MASTERS
  gfs mount --replace /mnt/gfs               upgrade: this program takes over the mount

In /etc/fstab, for users with a shell on this machine:
  gfs1:7000,gfs2:7000:/  /mnt/gfs  gfs  _netdev,nofail  0  0";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct Mount {
    /// A directory of the cluster [default: /]; then the local directory to mount it at
    #[arg(required = true, num_args = 1..=2, value_names = ["REMOTE", "DIR"])]
    pub(crate) paths: Vec<OsString>,
    /// Refuse all changes
    #[arg(short, long)]
    pub(crate) read_only: bool,
    /// Let other users access the files, as far as modes and owners allow it. A plain user also needs
    /// user_allow_other in /etc/fuse.conf
    #[arg(long)]
    pub(crate) allow_other: bool,
    /// Let `close` return before the data is on the disks, which is faster for many small files; `fsync` still
    /// waits. If this machine fails, files that were closed in the last seconds may be empty
    #[arg(long)]
    pub(crate) fast_close: bool,
    /// Leave flock and fcntl locks to the kernel: they are faster and never lost, but exclude only programs on this mount
    #[arg(long)]
    pub(crate) local_locks: bool,
    /// Take the place of the mount at DIR, for example to upgrade: programs go on with the files that they have open.
    /// Without REMOTE the new mount shows the same directory, with the same options of `mount`
    #[arg(long)]
    pub(crate) replace: bool,
    /// Memory for unsaved writes and for reading ahead, at least 32MiB; the program itself needs some 50 MiB
    /// more [default: 456MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) memory: Option<u64>,
    /// Serve /metrics and /healthz on this address, as in 127.0.0.1:9101
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) metrics: Option<String>,
    /// Where this mount keeps changes that it can't save when it ends, and looks for those of earlier mounts [default:
    /// /var/lib/gfs/unsaved, for plain users ~/.local/state/gfs/unsaved]
    #[arg(long, value_name = "DIR")]
    pub(crate) unsaved_directory: Option<PathBuf>,
    /// Options of mount: ro, allow_other, fast_close, local_locks, group_write, replace, memory=SIZE, timeout=TIME,
    /// token_file=FILE, metrics=HOST:PORT, unsaved_directory=DIR, noexec, suid, dev, noatime, ..
    #[arg(short, value_name = "OPTION,..", value_delimiter = ',')]
    pub(crate) options: Vec<String>,
    /// Return as soon as the cluster is mounted, as `mount` expects
    #[arg(long, hide = true)]
    pub(crate) background: bool,
    /// Set by --background for the process that keeps the mount alive
    #[arg(long, hide = true, conflicts_with = "background")]
    pub(crate) keeper: bool,
    /// Set by --background for the process that serves the mount
    #[arg(long, hide = true, conflicts_with_all = ["background", "keeper"])]
    pub(crate) detached: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

impl Mount {
    /// Whether mount(8) started this process, directly or through the keeper.
    pub(crate) fn is_for_mount(&self) -> bool {
        self.background || self.keeper || self.detached
    }
}
