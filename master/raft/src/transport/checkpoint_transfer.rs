//! Transfers checkpoints: splits their files into frames, and sends a checksum with each file. Both sides
//! abort a transfer that makes no progress. There is no limit on the total time.

use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use gfs_proto::net::blocking;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::{Error, Result, fault, pb};
use pb::raft_client::RaftClient;
use pb::snapshot_frame::Part;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::storage::headroom::free_bytes_above_headroom;
use crate::storage::store::{
    CheckpointFile, CheckpointHandle, DeletableDir, FILES_MAX, check_file_name, sync_dir,
};
use crate::storage::types::SnapshotMeta;

const LOG_TARGET: &str = "gfs_master::raft::transport::checkpoint_transfer";

/// A frame must cross the link within [`IDLE_TIMEOUT`], so its size sets the slowest link: about 100 kbit/s.
pub(crate) const FRAME_BYTES: usize = 128 << 10;
const _: () = assert!(2 * FRAME_BYTES < MESSAGE_BYTES_MAX);
/// Maximum number of frames queued for the connection.
const FRAMES_MAX: usize = 4;
/// A transfer without a frame for this long is aborted.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Space that must stay free on the receiver's disk, because RocksDB needs some to open a database.
const ROOM_BYTES_MIN: u64 = 64 << 20;
const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

fn stalled_error() -> Error {
    Error::unavailable("the transfer of a database checkpoint between masters makes no progress")
}

/// Sends a checkpoint and waits until it is installed.
pub(crate) async fn send_checkpoint(
    mut client: RaftClient<Channel>,
    start: pb::RaftMessage,
    checkpoint: &CheckpointHandle,
) -> Result<pb::RaftMessage> {
    let (frames, queue) = mpsc::channel(FRAMES_MAX);
    // When this future finishes, it drops `frames` and so ends the stream. If the last frame (`Done`) was not
    // sent, the receiver deletes the received files.
    let produce = async move {
        fault::try_reach("raft::transfer::before_send").await?;
        send_frame(&frames, Part::Start(start)).await?;
        send_file_frames(&frames, checkpoint).await
    };
    let call = client.install_snapshot(ReceiverStream::new(queue));
    tokio::pin!(produce, call);
    tokio::select! {
        // The receiver answers before the last frame only to refuse the checkpoint.
        answer = &mut call => return Ok(answer?.into_inner()),
        produced = &mut produce => produced?,
    }
    let answer = tokio::time::timeout(INSTALL_TIMEOUT, call).await.map_err(|_| stalled_error())?;
    Ok(answer?.into_inner())
}

async fn send_frame(frames: &mpsc::Sender<pb::SnapshotFrame>, part: Part) -> Result<()> {
    match tokio::time::timeout(IDLE_TIMEOUT, frames.send(pb::SnapshotFrame { part: Some(part) })).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => {
            Err(Error::unavailable("the master that was receiving a database copy closed the connection"))
        }
        Err(_) => Err(stalled_error()),
    }
}

/// Sends all frames after the first one: those of the files, and `Done`.
pub(crate) async fn send_file_frames(
    frames: &mpsc::Sender<pb::SnapshotFrame>,
    checkpoint: &CheckpointHandle,
) -> Result<()> {
    for file in checkpoint.files() {
        send_frame(frames, Part::File(pb::SnapshotFile { name: file.name.clone(), length: file.length }))
            .await?;
        let mut source = File::open(checkpoint.file_path(file)).map_err(Error::internal)?;
        let mut hasher = crc32fast::Hasher::new();
        let mut left = file.length;
        while left > 0 {
            let count = usize::try_from(left).map_or(FRAME_BYTES, |left| left.min(FRAME_BYTES));
            let mut piece = vec![0; count];
            blocking(|| source.read_exact(&mut piece)).map_err(Error::internal)?;
            hasher.update(&piece);
            left -= count as u64;
            send_frame(frames, Part::Data(piece.into())).await?;
        }
        let crc = hasher.finalize();
        if crc != file.crc {
            tracing::error!(target: LOG_TARGET, file = file.name, "a checkpoint is damaged on this master's disk");
            return Err(Error::internal("a copy of the database is damaged on this master's disk"));
        }
        send_frame(frames, Part::End(pb::SnapshotFileEnd { crc })).await?;
    }
    send_frame(frames, Part::Done(pb::SnapshotDone {})).await
}

/// A checkpoint that is being received. Its directory is deleted on drop, unless the transfer was finished.
pub(crate) struct CheckpointReceiver {
    dir: DeletableDir,
    files: Vec<CheckpointFile>,
    open: Option<IncomingFile>,
}

struct IncomingFile {
    file: File,
    name: String,
    length: u64,
    left: u64,
    hasher: crc32fast::Hasher,
}

fn invalid_checkpoint_error(what: &str) -> Error {
    Error::bad_argument(format!(
        "the database checkpoint that was received from the leader is invalid: {what}"
    ))
}

impl CheckpointReceiver {
    /// Receives into this empty directory.
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { dir: DeletableDir::temporary(path, "an incomplete checkpoint"), files: Vec::new(), open: None }
    }

    /// Receives all frames after the start frame.
    pub(crate) async fn receive(
        mut self,
        stream: &mut tonic::Streaming<pb::SnapshotFrame>,
        meta: SnapshotMeta,
    ) -> Result<CheckpointHandle> {
        while let Some(frame) = next_frame(stream).await? {
            let part = frame.part.ok_or_else(|| invalid_checkpoint_error("one of its messages is empty"))?;
            if blocking(|| self.process_frame(part))? {
                fault::try_reach("raft::transfer::received").await?;
                return Ok(self.finish(meta));
            }
        }
        Err(invalid_checkpoint_error("the transfer ended before its last message"))
    }

    /// Returns the checkpoint after its last frame was received. The directory is deleted when the last
    /// handle is dropped: the state machine makes its own links to the files.
    pub(crate) fn finish(mut self, meta: SnapshotMeta) -> CheckpointHandle {
        self.dir.content = "an old checkpoint";
        CheckpointHandle::in_directory(self.dir, meta, self.files)
    }

    /// Processes one frame. Returns true after the last one.
    pub(crate) fn process_frame(&mut self, part: Part) -> Result<bool> {
        match (part, self.open.take()) {
            (Part::File(file), None) => self.begin_file(&file)?,
            (Part::Data(data), Some(mut open)) => {
                let left = open.left.checked_sub(data.len() as u64);
                open.left = left.ok_or_else(|| {
                    invalid_checkpoint_error("a file is too long: it exceeds its announced length")
                })?;
                open.hasher.update(&data);
                open.file.write_all(&data).map_err(Error::unavailable)?;
                self.open = Some(open);
            }
            (Part::End(end), Some(open)) => self.end_file(&end, open)?,
            (Part::Done(_), None) => {
                sync_dir(&self.dir.path).map_err(Error::unavailable)?;
                return Ok(true);
            }
            (Part::Start(_) | Part::File(_) | Part::Data(_) | Part::End(_) | Part::Done(_), _) => {
                return Err(invalid_checkpoint_error("its messages arrived out of order"));
            }
        }
        Ok(false)
    }

    fn begin_file(&mut self, file: &pb::SnapshotFile) -> Result<()> {
        check_file_name(&file.name).map_err(|error| invalid_checkpoint_error(&error.to_string()))?;
        if free_bytes_above_headroom(&self.dir.path, ROOM_BYTES_MIN)? < file.length.max(1) {
            return Err(Error::unavailable(
                "no space for the leader's checkpoint (a copy of its database): free some space on this master's disk",
            ));
        }
        if self.files.len() >= FILES_MAX {
            return Err(invalid_checkpoint_error("it has too many files"));
        }
        self.open = Some(IncomingFile {
            // Fails if the file exists: a checkpoint must not name a file twice.
            file: File::create_new(self.dir.path.join(&file.name)).map_err(Error::unavailable)?,
            name: file.name.clone(),
            length: file.length,
            left: file.length,
            hasher: crc32fast::Hasher::new(),
        });
        Ok(())
    }

    fn end_file(&mut self, end: &pb::SnapshotFileEnd, open: IncomingFile) -> Result<()> {
        let crc = open.hasher.finalize();
        if open.left != 0 || crc != end.crc {
            return Err(invalid_checkpoint_error("a file arrived damaged"));
        }
        open.file.sync_all().map_err(Error::unavailable)?;
        self.files.push(CheckpointFile { name: open.name, length: open.length, crc });
        Ok(())
    }
}

pub(crate) async fn next_frame(
    stream: &mut tonic::Streaming<pb::SnapshotFrame>,
) -> Result<Option<pb::SnapshotFrame>> {
    Ok(tokio::time::timeout(IDLE_TIMEOUT, stream.message()).await.map_err(|_| stalled_error())??)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, length: u64) -> Part {
        Part::File(pb::SnapshotFile { name: name.into(), length })
    }
    fn data(bytes: &'static [u8]) -> Part {
        Part::Data(bytes.into())
    }
    fn end(bytes: &[u8]) -> Part {
        Part::End(pb::SnapshotFileEnd { crc: crc32fast::hash(bytes) })
    }

    /// Passes these frames to a receiver, and returns the result of the last one.
    fn take(parts: Vec<Part>) -> Result<bool> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("receive");
        std::fs::create_dir(&path).unwrap();
        let mut receiver = CheckpointReceiver::new(path.clone());
        let outcome = parts.into_iter().try_fold(false, |_, part| receiver.process_frame(part));
        drop(receiver);
        assert!(!path.exists(), "an incomplete checkpoint was not deleted");
        outcome
    }

    #[tokio::test(start_paused = true)]
    async fn checkpoint_crosses_a_link_of_200_kbit_per_second() {
        let (dir, content) = (tempfile::tempdir().unwrap(), vec![7; 8 << 20]);
        std::fs::write(dir.path().join("a.sst"), &content).unwrap();
        let file = CheckpointFile { name: "a.sst".into(), length: 8 << 20, crc: crc32fast::hash(&content) };
        let checkpoint = CheckpointHandle::new(dir.path().into(), SnapshotMeta::default(), vec![file]);
        let (frames, mut queue) = mpsc::channel::<pb::SnapshotFrame>(FRAMES_MAX);
        tokio::spawn(async move {
            while let Some(frame) = queue.recv().await {
                let bits = 8 * prost::Message::encoded_len(&frame) as u64;
                tokio::time::sleep(Duration::from_millis(bits / 200)).await;
            }
        });
        assert_eq!(send_file_frames(&frames, &checkpoint).await, Ok(()));
    }

    #[test]
    fn receiver_refuses_incomplete_or_misordered_files() {
        let done = || Part::Done(pb::SnapshotDone {});
        assert_eq!(take(vec![file("a.sst", 4), data(b"ab"), data(b"cd"), end(b"abcd"), done()]), Ok(true));
        assert_eq!(take(vec![file("CURRENT", 0), end(b"")]), Ok(false));
        for bad in [
            vec![file("a.sst", 4), data(b"abc"), end(b"abc")],
            vec![file("a.sst", 4), data(b"abcde")],
            vec![file("a.sst", 4), data(b"abcd"), end(b"abce")],
            vec![file("a.sst", 0), done()],
            vec![file("a.sst", 0), file("b.sst", 0)],
            vec![file("a.sst", 0), end(b""), file("a.sst", 0)],
            vec![data(b"x")],
            vec![file("../a", 0)],
            vec![file("checkpoint.gfs", 0)],
            vec![file(".", 0)],
            // A file that is larger than any disk.
            vec![file("a.sst", 1 << 60)],
        ] {
            assert!(take(bad.clone()).is_err(), "{bad:?}");
        }
    }
}
