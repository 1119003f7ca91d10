//! Backup files: a checkpoint of the state in one file.
//!
//! ```text
//! file    := "gfs-backup\n" version(1) record*          numbers are big-endian
//! record  := length(4) crc32(4) message                 crc32 covers the message
//! ```
//! The first message is a [`BackupHeader`]. The others are the same frames in which masters send each other
//! checkpoints (see `transport/checkpoint_transfer.rs`). The last frame is `Done`; a file without `Done` is incomplete.

use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use gfs_proto::path::FilePath;
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::volumes::own_volume;
use pb::snapshot_frame::Part;
use prost::Message;
use tokio::sync::mpsc;

use crate::Node;
use crate::storage::codec::{SnapshotMetaRow, required};
use crate::storage::store::CheckpointHandle;
use crate::transport::checkpoint_transfer::{self, CheckpointReceiver};

const MAGIC: &[u8] = b"gfs-backup\n";
/// The version that this release writes. Other versions are refused.
const VERSION: u8 = 1;
/// Maximum size of a message: 1 MiB of data, and the other fields of a frame.
const RECORD_BYTES_MAX: usize = (1 << 20) + 64;
// Not derived from the size of frames: backups with records of this size exist.
const _: () = assert!(checkpoint_transfer::FRAME_BYTES + 64 <= RECORD_BYTES_MAX);
/// Size of the head of a record: the length and the checksum of its message.
const RECORD_HEAD_BYTES: usize = 8;
/// While the checkpoint is built, an empty part is sent this often, so that the receiver doesn't time out.
const KEEP_ALIVE_PERIOD: Duration = Duration::from_secs(1);
const _: () = assert!(KEEP_ALIVE_PERIOD.as_millis() < checkpoint_transfer::IDLE_TIMEOUT.as_millis());
/// A backup is aborted if its receiver accepts no data for this long, because the checkpoint uses space on
/// the master's disk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Message)]
pub(crate) struct BackupHeader {
    /// The cluster's id, as text.
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// The backup contains everything that was acknowledged before this date (in milliseconds since 1970).
    #[prost(uint64, tag = "2")]
    pub date_ms: u64,
    /// The last log entry that the backup contains, and the masters of the cluster at that entry.
    #[prost(message, optional, tag = "3")]
    pub(crate) meta: Option<SnapshotMetaRow>,
    /// Software release that wrote the backup.
    #[prost(string, tag = "4")]
    pub release: String,
    /// The path of the volume; empty for a root group.
    #[prost(string, tag = "5")]
    pub volume: String,
}

/// Sends the parts of a backup to the client.
pub(crate) type PartSender = mpsc::Sender<Result<pb::BackupPart, tonic::Status>>;

/// Encodes a message with its length and checksum.
pub(crate) fn encode_record(message: &impl Message) -> Bytes {
    let body = message.encode_to_vec();
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let mut bytes = BytesMut::with_capacity(RECORD_HEAD_BYTES + body.len());
    bytes.extend(length.to_be_bytes());
    bytes.extend(crc32fast::hash(&body).to_be_bytes());
    bytes.extend(body);
    bytes.freeze()
}

/// The beginning of a backup file: magic, version and header.
pub(crate) fn encode_header(head: &BackupHeader) -> Bytes {
    [MAGIC, &[VERSION][..], &encode_record(head)[..]].concat().into()
}

async fn send_part(parts: &PartSender, data: Bytes, last: bool) -> Result<()> {
    match tokio::time::timeout(IDLE_TIMEOUT, parts.send(Ok(pb::BackupPart { data, last }))).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(Error::unavailable("the client that receives the backup has disconnected")),
        Err(_) => Err(Error::unavailable("the client that receives the backup has stopped reading")),
    }
}

impl Node {
    /// Sends a backup with everything that was acknowledged before the call.
    #[gfs_proto::boxed]
    pub async fn send_backup(self, parts: &PartSender) -> Result<()> {
        let date = self.date().await;
        self.read_index().await?;
        let store = self.inner.store.clone();
        let workers = self.inner.network.environment.workers.clone();
        let release = self.inner.network.own.report().release;
        let cluster = self.cluster().to_string();
        let volume = own_volume(&self.view())?.map(|own| own.path.to_string()).unwrap_or_default();
        // Drop our reference to the node, so that a long transfer doesn't keep the node from closing.
        drop(self);
        let mut building = std::pin::pin!(workers.run(move || store.checkpoint_for_backup()));
        let checkpoint = loop {
            tokio::select! {
                built = &mut building => break built?.map_err(Error::unavailable)?,
                () = tokio::time::sleep(KEEP_ALIVE_PERIOD) => send_part(parts, Bytes::new(), false).await?,
            }
        };
        let meta = Some(checkpoint.meta().into());
        send_part(
            parts,
            encode_header(&BackupHeader { cluster, date_ms: date.raw(), meta, release, volume }),
            false,
        )
        .await?;
        send_files(&checkpoint, parts).await
    }
}

async fn send_files(checkpoint: &CheckpointHandle, parts: &PartSender) -> Result<()> {
    let (frames, mut queue) = mpsc::channel(1);
    let producing = async {
        let produced = checkpoint_transfer::send_file_frames(&frames, checkpoint).await;
        drop(frames);
        produced
    };
    let sending = async {
        while let Some(frame) = queue.recv().await {
            let last = matches!(frame.part, Some(Part::Done(_)));
            send_part(parts, encode_record(&frame), last).await?;
        }
        Ok(())
    };
    tokio::try_join!(producing, sending).map(drop)
}

fn damaged_backup_error(what: impl std::fmt::Display) -> Error {
    Error::bad_argument(format!("the backup is damaged or incomplete: {what}"))
}

/// Explains why a backup could not be read. `InvalidData` comes from a decrypting reader, and means damage.
pub fn backup_read_error(error: &io::Error) -> Error {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        damaged_backup_error("its end is missing, so the file was probably cut off")
    } else if error.kind() == io::ErrorKind::InvalidData {
        damaged_backup_error(error)
    } else {
        Error::unavailable(error)
    }
}

#[derive(Debug)]
pub(crate) struct BackupReader<Source> {
    source: Source,
}

impl<Source: Read> BackupReader<Source> {
    /// Reads the header. Refuses a file that is no backup, is damaged, or was written by a later release.
    pub(crate) fn open(mut source: Source) -> Result<(Self, BackupHeader)> {
        let mut beginning = [0; MAGIC.len() + 1];
        let is_read = source.read_exact(&mut beginning);
        let (magic, version) = beginning.split_at(MAGIC.len());
        match is_read {
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                return Err(backup_read_error(&error));
            }
            Ok(()) if magic == MAGIC => {}
            Ok(()) | Err(_) => return Err(Error::bad_argument("this file is not a gfs backup")),
        }
        if version != [VERSION] {
            let found = version[0].into();
            return Err(Error::UnsupportedVersion { what: "backup".into(), found, known: VERSION.into() });
        }
        let mut reader = Self { source };
        let head = reader.read_record()?;
        Ok((reader, head))
    }

    fn read_record<Row: Message + Default>(&mut self) -> Result<Row> {
        let mut read =
            |bytes: &mut [u8]| self.source.read_exact(bytes).map_err(|error| backup_read_error(&error));
        let mut length = [0; 4];
        let mut crc = [0; 4];
        read(&mut length)?;
        read(&mut crc)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > RECORD_BYTES_MAX {
            return Err(damaged_backup_error("a record is too long to have been written by gfs"));
        }
        // Don't allocate `length` bytes at once: if the length is damaged, that may be too much memory.
        let mut body = Vec::new();
        let count = self.source.by_ref().take(length as u64).read_to_end(&mut body);
        if count.map_err(|error| backup_read_error(&error))? < length {
            return Err(damaged_backup_error("its end is missing, so the file was probably cut off"));
        }
        if crc32fast::hash(&body) != u32::from_be_bytes(crc) {
            return Err(damaged_backup_error("a checksum does not match"));
        }
        Row::decode(Bytes::from(body)).map_err(damaged_backup_error)
    }

    /// Writes the checkpoint into a new directory at `path`. If the checkpoint is damaged, the directory is deleted.
    pub(crate) fn unpack(mut self, head: &BackupHeader, path: PathBuf) -> Result<CheckpointHandle> {
        std::fs::create_dir(&path).map_err(Error::unavailable)?;
        let mut receiver = CheckpointReceiver::new(path);
        loop {
            let frame: pb::SnapshotFrame = self.read_record()?;
            if receiver.process_frame(frame.part.ok_or_else(|| damaged_backup_error("a record is empty"))?)? {
                break;
            }
        }
        if self.source.read(&mut [0]).map_err(|error| backup_read_error(&error))? > 0 {
            return Err(damaged_backup_error("extra data follows its end"));
        }
        let meta =
            required(head.meta.clone()).and_then(SnapshotMetaRow::into_meta).map_err(damaged_backup_error)?;
        Ok(receiver.finish(meta))
    }
}

/// The path of the volume whose backup begins with these bytes; `None` for the backup of a root group.
pub fn volume_of_backup(beginning: impl Read) -> Result<Option<FilePath>> {
    Ok(FilePath::parse(&BackupReader::open(beginning)?.1.volume).ok())
}
