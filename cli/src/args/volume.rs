//! The arguments of `gfs volume`.

use clap::{Args, Subcommand};

use crate::args::ClientSettings;

pub(super) const VOLUME_HELP: &str = "\
A metadata volume is a directory with a group of masters of its own (namespace federation). \
`gfs master create --volume PATH` makes one. A volume and the \
directories above it can't be moved, removed or copied as a whole; `gfs volume remove` removes an empty volume.";

#[derive(Subcommand, Debug)]
pub(crate) enum Volume {
    /// List the metadata volumes, with their masters and sizes
    List(VolumeList),
    /// Copy a directory into an empty metadata volume
    Fill(VolumeFill),
    /// Remove an empty metadata volume, or give up one whose masters are lost
    Remove(VolumeRemove),
    /// Tell the root group about a running metadata volume that it does not know, or not at these addresses
    Attach(VolumeAttach),
}

const LIST_HELP: &str = "\
A volume is `new` until its first master has answered, then `serving`, and `leaving` while `gfs volume remove --lost` runs. \
It is `unlisted` if chunkservers know it and the root group does not: see `gfs volume attach`.

The figures are those of a volume's last answer. The exit code is 0 also if a volume does not respond.";

#[derive(Args, Debug)]
#[command(after_help = LIST_HELP)]
pub(crate) struct VolumeList {
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const FILL_HELP: &str = "\
Keeps owners, modes, times, links, special files, holes, settings and extended attributes, and compares all contents. It \
never changes the source. Only administrators can enter the volume until the end.

Stop the programs that write to the source first. If the command fails or is killed, run it again: it continues.

Example:
  gfs volume fill /photos --from /photos.old";

#[derive(Args, Debug)]
#[command(after_help = FILL_HELP)]
pub(crate) struct VolumeFill {
    /// The volume, as `gfs volume list` shows it
    pub(crate) path: String,
    /// The directory of the cluster to copy
    #[arg(long, value_name = "DIR")]
    pub(crate) from: String,
    /// Files to copy at the same time
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// Copy the current files of a source with versions or an object lock, without old versions and retentions
    #[arg(long)]
    pub(crate) without_versions: bool,
    /// No progress bar
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const REMOVE_HELP: &str = "\
Removes the volume's directory, like rmdir. The volume and its trash must be empty. Afterwards stop its masters, and delete \
their directories.

With --lost the volume is given up with all its files. If you have a backup, use `gfs restore` instead. The path stays taken \
for about twelve minutes, until no master of the volume can serve any more. The command waits for that; the masters go on \
if it is interrupted. The replicas of the volume's files stay on the chunkservers.

Examples:
  gfs volume remove /photos
  gfs volume remove /photos --lost";

#[derive(Args, Debug)]
#[command(after_help = REMOVE_HELP)]
pub(crate) struct VolumeRemove {
    /// The volume, as `gfs volume list` shows it
    pub(crate) path: String,
    /// Give up the volume with all its files, because its masters are gone for good
    #[arg(long)]
    pub(crate) lost: bool,
    /// Don't ask for confirmation
    #[arg(long, requires = "lost")]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const ATTACH_HELP: &str = "\
Needed after the root group was restored from a backup that is older than the volume, or than the addresses of its masters. \
Start the volume's masters first. The path must be free, or an empty directory.

Examples:
  gfs volume attach /photos
  gfs volume attach /photos --at 10.0.2.1:7000,10.0.2.2:7000";

#[derive(Args, Debug)]
#[command(after_help = ATTACH_HELP)]
pub(crate) struct VolumeAttach {
    /// The volume's path
    pub(crate) path: String,
    /// Addresses of the volume's masters [default: those that the chunkservers know]
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
