//! `gfs backup` and `gfs restore`

use std::io::{BufRead, BufReader, Cursor, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use gfs_client::fs::{AccessMode, Admin, Volume, VolumeState};
use gfs_master::raft;
use gfs_proto::retry::Backoff;
use gfs_proto::text::{escape_controls, shell_quote, show_bytes};
use gfs_proto::{Environment, Error, Retry};
use serde::Serialize;
use tokio::io::{AsyncSeekExt, AsyncWrite, AsyncWriteExt};

use crate::args::{Backup, Restore, TopSettings};
use crate::cmd::backup::encryption::{self, Decryptor, Encryptor, PublicKey};
use crate::cmd::backup::key_files::{PUBLIC_KEYS_FILE, find_public_keys, read_private_keys};
use crate::cmd::backup::volume_restore;
use crate::cmd::cluster::volumes::admin_of_volume;
use crate::connection::session::Session;
use crate::exit::{self, Interrupted, error_with_advice, failed_with, usage_error};
use crate::files::local_temp_file::{PRIVATE_MODE, TemporaryFile, already_exists_error};
use crate::files::remote_path::normalize_path;
use crate::output::results::ClusterResult;
use crate::output::{ProgressLine, print_json, print_line};
use crate::process::stop_signal::StopSignal;
use crate::values::date::show_date_from_ms;
use crate::values::{address, local_path};

/// So much of a backup shows whether it is encrypted.
const BEGINNING_BYTES: u64 = 256;

const RESTORED_AS_IT_WAS: &str = "\
users and servers that were removed or revoked since the backup are valid again; a backup from before `gfs access secure` \
brings back an unsecured cluster, unless you add --secured";
const RESTORED_SECURED: &str = "\
the cluster is secured; users and servers that were removed or revoked since the backup are valid again
if the backup had no keys: `gfs login --data`, then a new invitation for the chunkservers, and new tokens for all users";
const RESTORED_CA: &str = "\
only if the CA was rotated since the backup: the old one is back, which chunkservers and clients refuse. Then:
  1. run `gfs login --data DIR`
  2. run `gfs access rotate-ca`, then `gfs access rotate-ca --finish --anyway`
  3. put a new invitation from `gfs invite chunkserver` into the --invited FILE of each chunkserver
  4. give each user a new token with `gfs user add NAME --replace`";

/// The backup of one group of masters.
struct Part {
    admin: Admin,
    /// `None` for the root group.
    volume: Option<String>,
    file: PathBuf,
}

pub(crate) async fn backup(session: &Session, args: &Backup) -> Result<()> {
    let keys = choose_public_keys(session, args).await?;
    let path = args.volume.as_deref().map(normalize_path);
    let admin = session.fs.admin();
    let first = admin_of_volume(&admin, path.as_deref().unwrap_or("/")).await?;
    let volumes = || if path.is_some() { Vec::new() } else { volumes_to_back_up(session) };
    if args.file == Path::new("-") {
        if !volumes().is_empty() {
            return Err(usage_error(
                "this cluster has volumes, each with its own backup, and the standard output can take only one backup: give a file, or \
                 run this with --volume / and with --volume PATH for each volume",
            ));
        }
        let group = if path.is_some() { &first } else { &admin };
        write_backup(group, &keys, &mut tokio::io::stdout(), &|_: u64| {}).await?;
        return note_unless_unsound(group).await;
    }
    let file_of = |volume: &Volume| {
        let mut name = args.file.clone().into_os_string();
        name.push(format!(".volume-{}", volume.number));
        PathBuf::from(name)
    };
    for file in std::iter::once(args.file.clone()).chain(volumes().iter().map(file_of)) {
        if !args.force && tokio::fs::try_exists(&file).await? {
            return Err(already_exists_error(&file));
        }
    }
    let written = async {
        let first =
            Part { admin: first, volume: path.clone().filter(|path| path != "/"), file: args.file.clone() };
        write_file(session, &first, &keys, args.force).await?;
        let mut failures: Vec<anyhow::Error> =
            note_unless_unsound(&first.admin).await.err().into_iter().collect();
        // The root group has answered, so the list of volumes is complete.
        for volume in volumes() {
            let backed_up = async {
                let admin = admin.of_volume(&volume.path).await?;
                let part = Part { admin, volume: Some(volume.path.clone()), file: file_of(&volume) };
                write_file(session, &part, &keys, args.force).await?;
                note_unless_unsound(&part.admin).await
            };
            // Guard backup_lacks_volume: after a success, scripts delete the older backups.
            let lacks = || format!("the backup of the volume {} has failed", volume.path);
            failures.extend(backed_up.await.with_context(lacks).err());
        }
        if path.is_none() {
            failures.extend(refuse_unlisted_volumes(&admin).await.err());
        }
        let last = failures.pop();
        for failure in &failures {
            exit::print_to_stderr(&format!("gfs: {}", exit::message_of(failure)));
        }
        last.map_or(Ok(()), Err)
    };
    let mut signal = StopSignal::listen()?;
    tokio::select! {
        outcome = written => outcome,
        // Dropping `written` removes the temporary file.
        () = signal.wait() => Err(Interrupted.into()),
    }
}

/// A backup can't reach a volume that the root group does not list, and must not pass for complete.
async fn refuse_unlisted_volumes(admin: &Admin) -> Result<()> {
    // A token that may only make backups can't ask.
    let unlisted = admin.unlisted_volumes().await.unwrap_or_default();
    let Some(volume) = unlisted.first() else { return Ok(()) };
    let what = format!(
        "the backup lacks the volume {}, because the cluster's main masters don't list that volume",
        escape_controls(&volume.path)
    );
    Err(error_with_advice(
        exit::UNAVAILABLE,
        what,
        "`gfs volume list` shows how to attach it; then make a new backup",
    ))
}

/// The known volumes, without those that were given up.
fn volumes_to_back_up(session: &Session) -> Vec<Volume> {
    session.fs.known_volumes().into_iter().filter(|volume| volume.state != VolumeState::Leaving).collect()
}

#[derive(Serialize)]
struct BackupJson<'a> {
    file: &'a Path,
    bytes: u64,
    encrypted_to: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    volume: Option<&'a str>,
}

/// Writes the file of one group, and prints its line.
async fn write_file(session: &Session, part: &Part, keys: &[PublicKey], force: bool) -> Result<()> {
    let file = &part.file;
    let written = async {
        let progress = ProgressLine::show(session.json, "{bytes} of the backup written");
        // Only this user may read a backup: it contains all file names, and the secrets of access keys.
        let (temporary, mut sink) = TemporaryFile::create(file, PRIVATE_MODE)?;
        let bytes =
            write_backup_with_retries(session, &part.admin, keys, &mut sink, &progress.callback()).await?;
        temporary.sync_and_rename(&sink, file, force).await?;
        Ok::<_, anyhow::Error>(bytes)
    };
    let bytes = written.await.with_context(|| file.display().to_string())?;
    let keys: Vec<String> = keys.iter().map(PublicKey::to_string).collect();
    let value = BackupJson { file, bytes, encrypted_to: &keys, volume: part.volume.as_deref() };
    session.print(&value, || {
        let volume = part.volume.as_ref().map(|path| format!("volume {}, ", escape_controls(path)));
        let encrypted =
            if keys.is_empty() { String::new() } else { format!(", encrypted to {}", keys.join(", ")) };
        format!("{}: {}{}{encrypted}", file.display(), volume.unwrap_or_default(), show_bytes(bytes))
    })
}

/// Stores the date of a finished backup. Fails only if the masters doubt their state, so that scripts keep the older
/// backups.
async fn note_unless_unsound(admin: &Admin) -> Result<()> {
    let noted = match admin.check_status().await {
        Ok(status) if !status.faults.is_empty() => {
            let what = "the backup is written, but the masters have found faults in their metadata, and the backup may contain these faults";
            let step = "keep the older backups; `gfs cluster compare` says what to do";
            return Err(error_with_advice(exit::CORRUPTION, what, step));
        }
        Ok(status) if !status.is_on => return Ok(()),
        Ok(_) => admin.note_backup().await,
        Err(error) => Err(error),
    };
    if let Err(error) = noted
        && !failed_with!(error, NotUpgraded)
    {
        tracing::warn!(%error, "the backup is complete, but the masters could not record its date");
    }
    Ok(())
}

/// The keys to which a backup is encrypted; none if it is written in clear.
async fn choose_public_keys(session: &Session, args: &Backup) -> Result<Vec<PublicKey>> {
    if args.unencrypted {
        return Ok(Vec::new());
    }
    let keys = find_public_keys(&args.encrypt_to, Path::new(PUBLIC_KEYS_FILE))?;
    if keys.is_empty() && session.fs.identity().await?.mode != AccessMode::Open {
        return Err(usage_error(format!(
            "a backup of this cluster contains its keys, and must be encrypted: run `gfs backup-key gfs-backup.key | \
             sudo tee {PUBLIC_KEYS_FILE}` once, and keep gfs-backup.key elsewhere; or add --encrypt-to KEY, or \
             --unencrypted"
        )));
    }
    Ok(keys)
}

/// Writes a backup to a new file. If the leader fails meanwhile, starts over with the next leader. Gives up when
/// `--timeout` has passed since the first failure.
async fn write_backup_with_retries(
    session: &Session,
    admin: &Admin,
    keys: &[PublicKey],
    sink: &mut tokio::fs::File,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<u64> {
    let mut deadline = None;
    loop {
        let failed = match write_backup(admin, keys, sink, progress).await {
            Ok(bytes) => return Ok(bytes),
            Err(failed) => failed,
        };
        // The client has already waited for a silent volume.
        let may_pass = |error: &&Error| {
            error.retry() != Retry::Never && !matches!(error, Error::VolumeUnavailable { .. })
        };
        let Some(error) = failed.downcast_ref::<Error>().filter(may_pass) else {
            return Err(failed);
        };
        let new = || Backoff::new(&Environment::real(), session.timeout);
        deadline.get_or_insert_with(new).pause(error).await?;
        sink.set_len(0).await?;
        sink.rewind().await?;
    }
}

async fn write_backup(
    admin: &Admin,
    keys: &[PublicKey],
    sink: &mut (impl AsyncWrite + Unpin),
    progress: &(dyn Fn(u64) + Sync),
) -> Result<u64> {
    let mut encryptor = (!keys.is_empty()).then(|| Encryptor::new(keys)).transpose()?;
    let mut backup = admin.backup().await.map_err(Error::from)?;
    let mut count = 0;
    while let Some(mut bytes) = backup.next().await? {
        if let Some(encryptor) = &mut encryptor {
            bytes = encryptor.encrypt(&bytes)?.into();
        }
        sink.write_all(&bytes).await?;
        count += bytes.len() as u64;
        progress(count);
    }
    let end = encryptor.map(Encryptor::finish).transpose()?.unwrap_or_default();
    sink.write_all(&end).await?;
    sink.flush().await?;
    Ok(count + end.len() as u64)
}

/// The content of a backup, which may be encrypted.
fn open_backup(
    mut source: impl BufRead + Send + 'static,
    key: Option<&Path>,
) -> Result<Box<dyn Read + Send>> {
    let mut beginning = Vec::new();
    let read = source.by_ref().take(BEGINNING_BYTES).read_to_end(&mut beginning);
    read.map_err(|error| raft::backup_read_error(&error))?;
    let is_armored = encryption::is_armored(&beginning);
    let is_encrypted = is_armored || beginning.starts_with(encryption::MAGIC.as_bytes());
    let mut source: Box<dyn BufRead + Send> = Box::new(Cursor::new(beginning).chain(source));
    if is_armored {
        source = Box::new(BufReader::new(encryption::Dearmored::new(source)));
    }
    let key = match (key, is_encrypted) {
        (None, false) => return Ok(Box::new(source)),
        (Some(_), false) => {
            tracing::warn!("--key is not needed: this file is not encrypted");
            return Ok(Box::new(source));
        }
        (None, true) => {
            return Err(usage_error(
                "this backup is encrypted: add --key FILE, with the private key that `gfs backup-key` has made",
            ));
        }
        (Some(key), true) => key,
    };
    match Decryptor::open(source, &read_private_keys(key)?) {
        Ok(Some(decryptor)) => Ok(Box::new(decryptor)),
        Ok(None) => Err(usage_error(format!(
            "{} can't decrypt this backup: it needs the private key whose public key was in {PUBLIC_KEYS_FILE} or \
             --encrypt-to when it was made; `gfs backup-key FILE` shows the public key of a file",
            key.display()
        ))),
        Err(error) => Err(raft::backup_read_error(&error).into()),
    }
}

/// Makes the data directory of a new group's first master from a backup.
pub(crate) async fn restore(top: &TopSettings, args: &Restore) -> Result<()> {
    let listen = address::parse_reachable("--listen", &args.listen)?;
    let data = local_path::resolve_directory(&args.data)?;
    let source: Box<dyn Read + Send> = if args.file == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(&args.file).with_context(|| args.file.display().to_string())?)
    };
    let source = open_backup(BufReader::new(source), args.key.as_deref())?;
    let (volume, source) = volume_restore::peek_volume(source)?;
    if let Some(volume) = volume {
        let place = volume_restore::NewMaster { data: &data, listen: &listen };
        return volume_restore::restore(top, args, place, volume.as_str(), source).await;
    }
    if args.invited.is_some() {
        return Err(usage_error(
            "--invited is only for the backup of a metadata volume, but this is a backup of the cluster's main masters: leave out --invited",
        ));
    }
    let access = if args.closed { raft::RestoredAccess::Closed } else { raft::RestoredAccess::AsInBackup };
    let progress = ProgressLine::show(args.json || top.json, volume_restore::PROGRESS_TEXT);
    let source = progress.count_reads(source);
    let founded = raft::restore_with_access(source, &data, &listen, access, &Environment::real()).await?;
    drop(progress);
    if args.json || top.json {
        return print_json(&ClusterResult::Restored {
            cluster: founded.cluster.to_string(),
            master: founded.master.raw(),
            date_ms: founded.date.raw(),
        });
    }
    print_line(&format!(
        "restored: cluster {}, as it was at {}\nstart its first master: gfs master --data {} --listen {}\n{}\n\
         {RESTORED_CA}",
        founded.cluster,
        show_date_from_ms(founded.date.raw()),
        shell_quote(&data.display().to_string()),
        listen,
        if args.closed { RESTORED_SECURED } else { RESTORED_AS_IT_WAS }
    ))
}
