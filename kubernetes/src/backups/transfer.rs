//! Brings a backup from the pod that has their disk to master 0.
//!
//! The master sends a line with a file's name, or `newest`. The answer is a line of JSON, and then the file. Backups are
//! encrypted, and `gfs restore` checks them, so the connection needs neither.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;

use crate::error::{Error, Result, within};

/// Stands for the last backup of `gfs-keep-backups`, whose names sort by date.
const NEWEST: &str = "newest";
/// Both lines hold little more than the name of a file.
const LINE_BYTES_MAX: u64 = 4096;
/// How long a connection, and each of the two lines, may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Enough for many gigabytes.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(1200);
/// Only master 0 asks, but its earlier connections may not have ended yet.
const CONNECTIONS_MAX: usize = 8;
/// The first bytes of an encrypted backup, in its two forms. No other file is sent: anybody can connect.
const ENCRYPTED: [&[u8]; 2] = [b"age-encryption.org/", b"-----BEGIN AGE ENCR"];

#[derive(clap::Args)]
pub(crate) struct OfferArgs {
    /// Where the backups are
    directory: PathBuf,
    /// Port to listen on
    #[arg(long)]
    port: u16,
}

#[derive(Serialize, Deserialize)]
enum Answer {
    File { name: String, bytes: u64 },
    Refusal(String),
}

/// Never ends by itself.
pub(crate) async fn offer(OfferArgs { directory, port }: OfferArgs) -> Result<()> {
    // The first takes both kinds of addresses, if the pod has IPv6.
    let addresses: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
    let listener =
        TcpListener::bind(&addresses[..]).await.map_err(Error::io(format!("listen on port {port}")))?;
    tracing::info!(directory = %directory.display(), port, "offering backups");
    serve(listener, &directory).await;
    Ok(())
}

async fn serve(listener: TcpListener, directory: &Path) {
    let answer = async |socket: std::io::Result<TcpStream>| {
        let sent = async { send(socket.map_err(Error::io("accept a connection"))?, directory).await };
        if let Err(error) = within(TRANSFER_TIME_MAX, "sending the backup", sent).await.flatten() {
            tracing::warn!(%error, "can't send a backup");
        }
    };
    TcpListenerStream::new(listener).for_each_concurrent(CONNECTIONS_MAX, answer).await;
}

async fn send(socket: TcpStream, directory: &Path) -> Result<()> {
    let mut socket = BufReader::new(socket);
    let opened = open(directory, &read_line(&mut socket).await?).await;
    let answer = match &opened {
        Ok(backup) => Answer::File { name: backup.name.clone(), bytes: backup.bytes },
        Err(error) => Answer::Refusal(error.to_string()),
    };
    let line = serde_json::to_string(&answer).map_err(Error::json("the answer"))? + "\n";
    socket.write_all(line.as_bytes()).await.map_err(Error::io("answer"))?;
    let mut backup = opened?;
    tokio::io::copy_buf(&mut backup.file, &mut socket)
        .await
        .map_err(Error::io(format!("send {}", backup.name)))?;
    tracing::info!(name = backup.name, "backup sent");
    Ok(())
}

struct Backup {
    name: String,
    bytes: u64,
    file: BufReader<File>,
}

async fn open(directory: &Path, wanted: &str) -> Result<Backup> {
    let names = std::fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>, _>>())
        .map_err(Error::at_path("list", directory))?;
    let name = find_backup(names.iter().filter_map(|name| name.to_str()), wanted).ok_or_else(|| {
        let which = if wanted == NEWEST { "gfs-*.backup" } else { wanted };
        Error::unusable(
            format!("the backup disk has no file {which}"),
            "put the backup there, or correct the Helm value restore.file",
        )
    })?;
    let file = File::open(directory.join(name)).await.map_err(Error::io(format!("open {name}")))?;
    let bytes = file.metadata().await.map_err(Error::io(format!("read {name}")))?.len();
    let mut file = BufReader::new(file);
    let head = file.fill_buf().await.map_err(Error::io(format!("read {name}")))?;
    if !ENCRYPTED.iter().any(|start| head.starts_with(start)) {
        return Err(Error::unusable(
            format!("{name} is not an encrypted backup"),
            "encrypt it with the tool `age`, or choose another backup",
        ));
    }
    Ok(Backup { name: name.to_owned(), bytes, file })
}

/// Finds the wanted backup among the directory's file names. A path such as `../file` matches none of them.
fn find_backup<'a>(names: impl Iterator<Item = &'a str>, wanted: &str) -> Option<&'a str> {
    let is_dated = |name: &str| {
        let date = name.strip_prefix("gfs-").and_then(|rest| rest.strip_suffix(".backup"));
        date.is_some_and(|date| date.starts_with(|first: char| first.is_ascii_digit()))
    };
    names.filter(|name| if wanted == NEWEST { is_dated(name) } else { *name == wanted }).max()
}

/// Writes the backup `wanted` from the pod at `address` to `destination`. Returns its name.
pub(crate) async fn fetch(address: &str, wanted: &str, destination: &Path) -> Result<String> {
    let connected =
        within(TIMEOUT, &format!("the connection to {address}"), TcpStream::connect(address)).await?;
    let mut socket = BufReader::new(connected.map_err(Error::io(format!("connect to {address}")))?);
    socket.write_all(format!("{wanted}\n").as_bytes()).await.map_err(Error::io(format!("ask {address}")))?;
    let answer = serde_json::from_str(&read_line(&mut socket).await?);
    let (name, bytes) = match answer.map_err(Error::json(format!("the answer of {address}")))? {
        Answer::File { name, bytes } => (name, bytes),
        Answer::Refusal(why) => return Err(Error::unusable("no backup was sent", why)),
    };
    let copy = async {
        let mut file = File::create(destination).await?;
        let copied = tokio::io::copy_buf(&mut socket.take(bytes), &mut file).await?;
        if copied < bytes { Err(std::io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    };
    let copied = within(TRANSFER_TIME_MAX, "fetching the backup", copy).await?;
    copied.map_err(Error::at_path(&format!("copy {name} to"), destination))?;
    Ok(name)
}

async fn read_line(socket: impl AsyncBufRead + Unpin) -> Result<String> {
    let mut line = String::new();
    let read = async { socket.take(LINE_BYTES_MAX).read_line(&mut line).await };
    within(TIMEOUT, "waiting for a line from the peer", read)
        .await?
        .map_err(Error::io("read from the other pod of the backup transfer"))?;
    Ok(line.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_is_the_last_whole_backup_of_the_root_group() {
        let names =
            ["gfs-1.backup", "gfs-2.backup", "gfs-2.backup.volume-1", "gfs-3.backup.part", "gfs-x.backup"];
        assert_eq!(find_backup(names.into_iter(), NEWEST), Some("gfs-2.backup"));
        assert_eq!(find_backup(names.into_iter(), "gfs-x.backup"), Some("gfs-x.backup"));
        assert_eq!(find_backup(["lost+found"].into_iter(), NEWEST), None);
    }

    #[tokio::test]
    async fn only_encrypted_files_of_the_directory_are_sent() {
        let top = tempfile::tempdir().unwrap();
        let (directory, copy) = (top.path().join("backups"), top.path().join("copy"));
        let backup = [ENCRYPTED[0], &vec![7; 100_000]].concat();
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(directory.join("gfs-1.backup"), &backup).unwrap();
        std::fs::write(directory.join("plain"), "keys").unwrap();
        std::fs::write(top.path().join("outside"), &backup).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let _server = tokio::spawn(async move { serve(listener, &directory).await });

        for (wanted, why) in
            [("plain", "not an encrypted backup"), ("../outside", "has no file"), ("", "has no file")]
        {
            let error = fetch(&address, wanted, &copy).await.unwrap_err().to_string();
            assert!(error.contains(why) && !copy.exists(), "{error}");
        }
        assert_eq!(fetch(&address, NEWEST, &copy).await.unwrap(), "gfs-1.backup");
        assert_eq!(std::fs::read(&copy).unwrap(), backup);
    }
}
