//! `gfs backup` and `gfs restore`

use std::io::{BufReader, Read};
use std::path::Path;

use anyhow::{Context, Result};
use gfs_master::raft;
use gfs_proto::retry::Backoff;
use gfs_proto::{Environment, Error, Retry};
use serde_json::json;
use tokio::io::{AsyncSeekExt, AsyncWrite, AsyncWriteExt};

use crate::args::{Backup, Restore, TopSettings};
use crate::cmd::aside::{PRIVATE_MODE, TemporaryFile, already_exists_error};
use crate::cmd::{Session, print_json, print_line, shell_quote};
use crate::date::show_date_from_ms;
use crate::units::show_bytes;
use crate::{address, local_path};

const RESTORED_AS_IT_WAS: &str = "\
users and servers that were removed or revoked since the backup are valid again; a backup from before the closing \
brings back an open cluster, unless you add --closed";
const RESTORED_CLOSED: &str = "\
the cluster is closed; users and servers that were removed or revoked since the backup are valid again
if the backup had no keys: `gfs login --data`, then a new invitation for the chunkservers, and new tokens for all users";

pub(crate) async fn backup(session: &Session, args: &Backup) -> Result<()> {
    if args.file == Path::new("-") {
        write_backup(session, &mut tokio::io::stdout()).await?;
        return Ok(());
    }
    let file = &args.file;
    if !args.force && tokio::fs::try_exists(file).await? {
        return Err(already_exists_error(file));
    }
    let written = async {
        // Only this user may read a backup: it contains all file names, and the secrets of access keys.
        let (temporary, mut sink) = TemporaryFile::create(file, PRIVATE_MODE)?;
        let bytes = write_backup_with_retries(session, &mut sink).await?;
        temporary.sync_and_rename(&sink, file, args.force).await?;
        Ok::<_, anyhow::Error>(bytes)
    };
    let bytes = written.await.with_context(|| file.display().to_string())?;
    session.print(&json!({"file": file, "bytes": bytes}), || {
        format!("{}: {}", file.display(), show_bytes(bytes))
    })
}

/// Writes a backup to a new file. If the leader fails meanwhile, starts over with the next one, until the command's
/// time limit has passed since the first failure.
async fn write_backup_with_retries(session: &Session, sink: &mut tokio::fs::File) -> Result<u64> {
    let mut deadline = None;
    loop {
        let failed = match write_backup(session, sink).await {
            Ok(bytes) => return Ok(bytes),
            Err(failed) => failed,
        };
        let Some(error) = failed.downcast_ref::<Error>().filter(|error| error.retry() != Retry::Never) else {
            return Err(failed);
        };
        let new = || Backoff::new(&Environment::real(), session.timeout);
        deadline.get_or_insert_with(new).pause(error).await?;
        sink.set_len(0).await?;
        sink.rewind().await?;
    }
}

async fn write_backup(session: &Session, sink: &mut (impl AsyncWrite + Unpin)) -> Result<u64> {
    let mut backup = session.fs.admin().backup().await.map_err(Error::from)?;
    let mut count = 0;
    while let Some(bytes) = backup.next().await? {
        sink.write_all(&bytes).await?;
        count += bytes.len() as u64;
    }
    sink.flush().await?;
    Ok(count)
}

/// Makes the data directory of a new group's first master from a backup.
pub(crate) async fn restore(top: &TopSettings, args: &Restore) -> Result<()> {
    let listen = address::parse("--listen", &args.listen)?;
    let data = local_path::resolve_directory(&args.data)?;
    let source: Box<dyn Read + Send> = if args.file == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        let file = std::fs::File::open(&args.file).with_context(|| args.file.display().to_string())?;
        Box::new(BufReader::new(file))
    };
    let access = if args.closed { raft::RestoredAccess::Closed } else { raft::RestoredAccess::AsInBackup };
    let founded = raft::restore_with_access(source, &data, &listen, access, &Environment::real()).await?;
    if args.json || top.json {
        return print_json(&json!({
            "cluster": founded.cluster.to_string(), "master": founded.master.raw(), "date_ms": founded.date.raw(),
        }));
    }
    print_line(&format!(
        "restored: cluster {}, as it was at {}\nstart its first master: gfs master --data {} --listen {}\n{}",
        founded.cluster,
        show_date_from_ms(founded.date.raw()),
        shell_quote(&data.display().to_string()),
        listen,
        if args.closed { RESTORED_CLOSED } else { RESTORED_AS_IT_WAS }
    ))
}
