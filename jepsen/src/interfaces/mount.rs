//! The calls of programs on a mount.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::mem::MaybeUninit;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use nix::fcntl::OFlag;
use nix::sched::{CloneFlags, unshare};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, FileType, RawDir, fallocate};
use tokio::sync::oneshot;

use super::{content, tag_of};
use crate::check::ends::{self, Call, Way};
use crate::check::interfaces::{self, Action, JOBS, TAKEN, TEMPORARY};
use crate::check::pages::{self, Change};
use crate::check::tagged_files::Reply;
use crate::history::outcome::{Outcome, Refusal};

/// A listing asks for this many bytes of names at a time, and pauses in between, so that others change the directory
/// meanwhile.
const LISTED_BYTES: usize = 4096;
const LISTING_PAUSE: Duration = Duration::from_millis(50);
/// About one `fallocate` in this many waits for [`LATE_PAUSE`] after its `open`. Meanwhile other hosts can make the file longer
/// than the length that the mount has cached.
const LATE_ONE_IN: u64 = 3;
const LATE_PAUSE: Duration = Duration::from_millis(200);
/// A listing that has more names never ends.
const NAMES_MAX: usize = 100_000;

type Job = Box<dyn FnOnce() + Send>;

/// The threads that use the mounts.
///
/// Each has a table of file descriptors of its own. Otherwise a server that is restarted would inherit their files, and
/// closing those would wait for the cluster, which waits for this server.
pub(super) struct Threads(SyncSender<Job>);

impl Threads {
    /// Starts threads that end when this value is dropped.
    pub(super) fn start(count: u64) -> Result<Self> {
        let (jobs, waiting) = sync_channel::<Job>(usize::try_from(count)?);
        let waiting = Arc::new(Mutex::new(waiting));
        for _ in 0..count {
            let (waiting, (ready, started)) = (waiting.clone(), sync_channel(1));
            std::thread::Builder::new().name("program".into()).spawn(move || {
                ready.send(unshare(CloneFlags::CLONE_FILES)).ok();
                let next = || waiting.lock().recv();
                while let Ok(job) = next() {
                    job();
                }
            })?;
            started.recv()?.context("a thread can't get file descriptors of its own")?;
        }
        Ok(Self(jobs))
    }

    pub(super) async fn perform(&self, point: PathBuf, action: Action) -> Outcome<Reply> {
        self.run(move || (outcome(perform(&point, &action)), None)).await
    }

    /// A file that the calls return is closed after their outcome is reported.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        calls: impl FnOnce() -> (Outcome<T>, Option<File>) + Send + 'static,
    ) -> Outcome<T> {
        let (answer, answered) = oneshot::channel();
        let job = move || {
            let (outcome, _still_open) = calls();
            answer.send(outcome).ok();
        };
        // If the job is dropped, so is its `answer`.
        self.0.try_send(Box::new(job)).ok();
        answered.await.unwrap_or_else(|_| Outcome::Info { reason: "no thread has made the call".into() })
    }
}

fn outcome(result: io::Result<Reply>) -> Outcome<Reply> {
    match result {
        Ok(value) => Outcome::Ok { value },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Outcome::Fail { reason: error.to_string(), refusal: Some(Refusal::NotFound) }
        }
        Err(error) if error.kind() == ErrorKind::StaleNetworkFileHandle => {
            Outcome::Fail { reason: error.to_string(), refusal: Some(Refusal::Changed) }
        }
        Err(error) => Outcome::Info { reason: error.to_string() },
    }
}

fn perform(point: &Path, action: &Action) -> io::Result<Reply> {
    match action {
        Action::Put { path, tag, is_empty, way } => {
            let temporary = point.join(format!("{path}{TEMPORARY}{tag}"));
            let mut file = File::create_new(&temporary)?;
            if *way == interfaces::Way::Mapped {
                let content = content(*tag);
                file.set_len(content.len() as u64)?;
                write_mapped(&file, 0, &content)?;
            } else if !is_empty {
                file.write_all(&content(*tag))?;
            }
            if *way == interfaces::Way::FixedTime {
                file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000_000_000))?;
            }
            file.sync_all()?;
            drop(file);
            std::fs::rename(temporary, point.join(path))?;
        }
        Action::Delete { path } => std::fs::remove_file(point.join(path))?,
        Action::Touch { path } => std::fs::set_permissions(point.join(path), Permissions::from_mode(0o644))?,
        Action::Take { job } => std::fs::rename(point.join(JOBS).join(job), point.join(TAKEN).join(job))?,
        Action::Read { path } => return Ok(Reply::Tag(tag_of(&std::fs::read(point.join(path))?))),
        Action::List { directory } => return list(&point.join(directory)).map(Reply::Names),
        Action::Copy { .. } => return Err(ErrorKind::Unsupported.into()),
    }
    Ok(Reply::Done)
}

/// Python maps the file, because Rust needs unsafe code for that.
fn write_mapped(file: &File, offset: u64, content: &[u8]) -> io::Result<()> {
    const SCRIPT: &str = "import mmap, sys; new = sys.stdin.buffer.read(); at = int(sys.argv[1]); \
        m = mmap.mmap(1, at + len(new)); m[at:] = new; m.flush()";
    let mut python = Command::new("python3");
    python
        .args(["-I", "-S", "-c", SCRIPT, &offset.to_string()])
        .stdin(Stdio::piped())
        .stdout(file.try_clone()?)
        .stderr(Stdio::piped());
    let mut python = python.spawn()?;
    let sent = python.stdin.take().map_or(Ok(()), |mut input| input.write_all(content));
    let output = python.wait_with_output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!(
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )));
    }
    sent
}

/// Makes a call of the workload `mounted-ends`. Returns the file if it is still open, so that its `close` can't make up for a
/// sync that has done nothing.
pub(super) fn change(path: &Path, call: &Call) -> io::Result<Option<File>> {
    let way = call.way().ok_or(ErrorKind::Unsupported)?;
    let flags = match way {
        Way::SyncFlag => OFlag::O_SYNC,
        Way::DataSyncFlag => OFlag::O_DSYNC,
        Way::Direct => OFlag::O_DIRECT,
        Way::Close | Way::Fsync | Way::Fdatasync | Way::SyncMount | Way::Mapped => OFlag::empty(),
        Way::Sdk | Way::Padded | Way::Command => return Err(ErrorKind::Unsupported.into()),
    };
    let appends = !matches!(call, Call::Pages(_));
    let mut options = File::options();
    options.read(way == Way::Mapped).write(true).append(appends).custom_flags(flags.bits());
    let mut file = options.open(path)?;
    match *call {
        Call::Append { tag, length, .. } => file.write_all(&ends::record(tag, length))?,
        Call::Extend { length, .. } => {
            if length.is_multiple_of(LATE_ONE_IN) {
                std::thread::sleep(LATE_PAUSE);
            }
            fallocate(&file, FallocateFlags::empty(), 0, length)?;
        }
        Call::Pages(pages::Call { change, .. }) => match change {
            Change::Write(written) if way == Way::Mapped => {
                file.set_len(pages::FILE_BYTES)?;
                write_mapped(&file, written.offset, &written.bytes())?;
            }
            Change::Write(written) => file.write_all_at(&written.bytes(), written.offset)?,
            Change::Truncate => file.set_len(pages::FILE_BYTES)?,
            Change::Allocate => fallocate(&file, FallocateFlags::empty(), 0, pages::FILE_BYTES)?,
        },
        Call::Length { .. } | Call::Snapshot { .. } | Call::Content { .. } | Call::PagesContent { .. } => {}
    }
    if way == Way::Close {
        // Dropping the file would hide the error.
        return Ok(nix::unistd::close(file).map(|()| None)?);
    }
    if way == Way::Fdatasync {
        file.sync_data()?;
    } else if matches!(way, Way::Fsync | Way::Direct) {
        file.sync_all()?;
    }
    Ok(Some(file))
}

/// The names of the files in a directory.
fn list(directory: &Path) -> io::Result<Vec<String>> {
    let mut buffer = [MaybeUninit::uninit(); LISTED_BYTES];
    let mut entries = RawDir::new(File::open(directory)?, &mut buffer);
    let mut names = Vec::new();
    while let Some(entry) = entries.next().transpose()?.filter(|_| names.len() < NAMES_MAX) {
        if entry.file_type() != FileType::Directory {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
        if entries.is_buffer_empty() {
            std::thread::sleep(LISTING_PAUSE);
        }
    }
    Ok(names)
}
