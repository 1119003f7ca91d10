//! The files of the audit log: `0000000001.jsonl` and so on, written by a thread of their own.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use gfs_proto::rotating_files::RotatingFiles;
use tokio::sync::{mpsc, oneshot};

use super::count_lost_lines;

const FILE_BYTES_MAX: u64 = 100 << 20;
/// Maximum number of lines that wait to be written. A busy master produces that many in about a second.
const QUEUE_LINES_MAX: usize = 16 * 1024;
/// Pause after a write, so that a busy master wakes the thread and opens the file once for many lines.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// How many bytes at the end of a file are searched for the last line break. No line is this long.
const TAIL_BYTES: u64 = 256 << 10;

pub(super) enum Message {
    /// A line to write, including its line break.
    Line(String),
    /// Answered when the earlier lines are written.
    Flush(oneshot::Sender<()>),
}

/// Writes the audit files.
#[derive(Clone, Debug)]
pub(super) struct AuditFiles(RotatingFiles);

impl AuditFiles {
    pub(super) fn new(directory: PathBuf, headroom_bytes: u64) -> Self {
        Self(RotatingFiles { directory, extension: "jsonl", file_bytes_max: FILE_BYTES_MAX, headroom_bytes })
    }

    /// The thread ends when the sender is dropped. If it can't start, the queue is closed, and all lines are lost.
    pub(super) fn start_writer(self) -> mpsc::Sender<Message> {
        let (sender, queue) = mpsc::channel(QUEUE_LINES_MAX);
        if let Err(error) =
            std::thread::Builder::new().name("audit".into()).spawn(|| self.write_queued(queue))
        {
            tracing::error!(%error, "can't start the audit log");
        }
        sender
    }

    fn write_queued(self, mut queue: mpsc::Receiver<Message>) {
        let mut messages = Vec::new();
        let mut is_failing = false;
        while queue.blocking_recv_many(&mut messages, QUEUE_LINES_MAX) > 0 {
            let mut lines = String::new();
            let mut flushes = Vec::new();
            for message in messages.drain(..) {
                match message {
                    Message::Line(line) => lines += &line,
                    Message::Flush(done) => flushes.push(done),
                }
            }
            let written = self.append(&lines);
            if let Err(error) = &written {
                count_lost_lines(lines.lines().count() as u64);
                if !is_failing {
                    tracing::error!(%error, directory = ?self.0.directory, "can't write the audit log: lines are lost");
                }
            }
            is_failing = written.is_err();
            for done in flushes {
                done.send(()).ok();
            }
            std::thread::sleep(WRITE_PAUSE);
        }
    }

    /// Writes all of these lines or none.
    fn append(&self, lines: &str) -> io::Result<()> {
        let mut file = self.0.open_with_room(lines.len() as u64)?;
        let length = cut_torn_line(&file)?;
        file.write_all(lines.as_bytes()).inspect_err(|_| drop(file.set_len(length)))
    }
}

/// Removes a partial last line left by a crash, because `jq` would stop there. Returns the file's new length.
fn cut_torn_line(file: &File) -> io::Result<u64> {
    let length = file.metadata()?.len();
    let mut last = *b"\n";
    if length > 0 {
        file.read_exact_at(&mut last, length - 1)?;
    }
    if last == *b"\n" {
        return Ok(length);
    }
    let start = length.saturating_sub(TAIL_BYTES);
    let mut tail = vec![0; usize::try_from(length - start).map_err(io::Error::other)?];
    file.read_exact_at(&mut tail, start)?;
    let end = start + tail.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at as u64 + 1);
    file.set_len(end)?;
    Ok(end)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn ten_private_files_hold_the_newest_lines() {
        let dir = tempfile::tempdir().unwrap();
        let files =
            AuditFiles(RotatingFiles { file_bytes_max: 6, ..AuditFiles::new(dir.path().join("audit"), 0).0 });
        files.append("00\n").unwrap();
        fs::write(files.0.directory.join("1.jsonl"), "the operator's").unwrap();
        (1..25).for_each(|number| files.append(&format!("{number:02}\n")).unwrap());
        assert_eq!(files.0.file_numbers().unwrap(), (4..=13).collect::<Vec<_>>());
        assert_eq!(fs::read_to_string(files.0.path_of(4)).unwrap(), "06\n07\n");
        assert_eq!(fs::metadata(files.0.path_of(13)).unwrap().mode() & 0o777, 0o600);
        assert!(files.0.directory.join("1.jsonl").exists());
    }

    #[test]
    fn log_goes_on_after_a_crash_and_after_its_removal() {
        let dir = tempfile::tempdir().unwrap();
        let files = AuditFiles::new(dir.path().join("audit"), 0);
        files.append("{}\n{\"to").unwrap();
        files.append("[]\n").unwrap();
        assert_eq!(fs::read_to_string(files.0.path_of(1)).unwrap(), "{}\n[]\n");
        fs::remove_dir_all(&files.0.directory).unwrap();
        files.append("1\n").unwrap();
        assert_eq!(fs::read_to_string(files.0.path_of(1)).unwrap(), "1\n");
    }
}
