//! The arguments of `gfs backup`, `backup-key` and `restore`.

use std::path::PathBuf;

use clap::Args;

use crate::args::ClientSettings;

const BACKUP_HELP: &str = "\
Backs up what the masters know: names, attributes, and which chunks the files consist of. File data is on the chunkservers. \
Everything that was acknowledged before the command is in the backup. Clients go on working meanwhile.

The backup of a prepared or secured cluster contains its keys. It must be encrypted: `gfs backup-key` makes the key.

Each metadata volume gets one more file, FILE.volume-N with the number that `gfs volume list` shows. If a volume does not respond, the \
command writes the other files, and fails. The standard output holds only one backup, so with volumes - needs --volume.

Examples:
  gfs backup /mnt/backup/gfs-$(date +%F)
  gfs backup - | ssh backup 'cat > gfs-masters'";

#[derive(Args, Debug)]
#[command(after_help = BACKUP_HELP)]
pub(crate) struct Backup {
    /// The file to write, or - for the standard output
    pub(crate) file: PathBuf,
    /// Back up only this metadata volume, to FILE itself; / for the root group
    #[arg(long, value_name = "PATH")]
    pub(crate) volume: Option<String>,
    /// Replace the file if it exists
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Encrypt to this public key, or to the keys in this file [default: /etc/gfs/backup.pub, if it exists]
    #[arg(long, value_name = "KEY")]
    pub(crate) encrypt_to: Vec<String>,
    /// Don't encrypt, even if the backup contains the keys of the cluster
    #[arg(long, conflicts_with = "encrypt_to")]
    pub(crate) unencrypted: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const BACKUP_KEY_HELP: &str = "\
Writes a private key to FILE, and prints its public key. If FILE exists, it only prints the public key. Making a backup needs the \
public key; restoring it needs the private one. Keep copies of FILE outside of the cluster, and not with the backups. The program \
age uses the same keys.

Example:
  gfs backup-key gfs-backup.key | sudo tee /etc/gfs/backup.pub";

#[derive(Args, Debug)]
#[command(after_help = BACKUP_KEY_HELP)]
pub(crate) struct BackupKey {
    /// The file for the private key
    pub(crate) file: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

const RESTORE_HELP: &str = "\
For a cluster whose masters are all lost. Checks the backup, and makes the directory of a first master from it. Start this \
master, then others with empty directories and --join. Chunkservers and clients return if they know its address. \
All sessions and locks end, and their holders are told.

Files of the backup get the chunks that they got after it. Other later chunks belong to no file. They are kept: `gfs fsck --orphans` lists them.

The backup of a metadata volume restores only that volume. The root group must run. In a \
secured cluster, add --invited with what `gfs invite master` prints.

Example:
  gfs restore /mnt/backup/gfs-2026-12-31 --data /srv/gfs-master --listen 10.0.0.1:7000
  gfs master --data /srv/gfs-master --listen 10.0.0.1:7000";

#[derive(Args, Debug)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct Restore {
    /// The backup, or - for the standard input
    pub(crate) file: PathBuf,
    /// Directory of the new master; it must be empty
    #[arg(long, value_name = "DIR")]
    pub(crate) data: PathBuf,
    /// Address at which other servers will reach the new master
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: String,
    /// Secure the cluster. If the backup has no keys it gets new ones, and its chunkservers need an invitation
    #[arg(long = "secured", visible_alias = "closed")]
    pub(crate) closed: bool,
    /// For a metadata volume: masters of the root group [default: those in the invitation, or in the backup] [env: GFS_MASTERS]
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) masters: Vec<String>,
    /// For a metadata volume of a secured cluster: the file with an invitation for masters; without FILE it is asked for
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    pub(crate) invited: Option<PathBuf>,
    /// File with the private key of an encrypted backup, from `gfs backup-key`
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}
