//! A holder that uses a mount.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use anyhow::{Context, Result};
use nix::sched::{CloneFlags, unshare};
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;
use tokio::sync::oneshot;

use super::{COUNTER_BYTES, decode, encode, file_name, is_replaced};
use crate::check::locks::{Action, Call, Counter, Kind, Place, Reply};
use crate::history::outcome::Outcome;

/// A thread with a table of file descriptors of its own. The locks of `fcntl` belong to that table, so the kernel treats the thread
/// like a process. It ends when this value is dropped.
pub(crate) struct Program(SyncSender<(Call, oneshot::Sender<io::Result<Reply>>)>);

impl Program {
    pub(crate) fn start(point: PathBuf) -> Result<Self> {
        let (calls, waiting) = sync_channel::<(Call, oneshot::Sender<_>)>(1);
        let (ready, started) = sync_channel(1);
        std::thread::Builder::new().name("program".into()).spawn(move || {
            ready.send(unshare(CloneFlags::CLONE_FILES)).ok();
            let mut locked = None;
            for (call, answer) in waiting {
                answer.send(perform(&point, &mut locked, call)).ok();
            }
        })?;
        started.recv()?.context("a thread can't get file descriptors of its own")?;
        Ok(Self(calls))
    }

    pub(crate) async fn perform(&self, call: Call) -> Outcome<Reply> {
        let (answer, answered) = oneshot::channel();
        // If the call is dropped, so is its `answer`.
        self.0.try_send((call, answer)).ok();
        match answered.await.unwrap_or_else(|_| Err(io::Error::other("no thread has made the call"))) {
            Ok(value) => Outcome::Ok { value },
            Err(error) if matches!(call.action, Action::Lock { .. } | Action::Read { .. }) => {
                Outcome::Fail { reason: error.to_string(), refusal: None }
            }
            Err(error) => Outcome::Info { reason: error.to_string() },
        }
    }
}

fn perform(
    point: &Path,
    locked: &mut Option<File>,
    Call { kind, turn, action, .. }: Call,
) -> io::Result<Reply> {
    let path = |place| point.join(file_name(kind, place));
    let set_lock = |file: &File, operation| match kind {
        Kind::Flock => flock(file, operation),
        Kind::Fcntl => fcntl_lock(file, operation),
    };
    match (action, &*locked) {
        (Action::Lock { waits }, _) => {
            let file = File::options().read(true).write(true).open(path(Place::Locked))?;
            let operation =
                if waits { FlockOperation::LockExclusive } else { FlockOperation::NonBlockingLockExclusive };
            match set_lock(&file, operation) {
                Err(Errno::AGAIN) if !waits => return Ok(Reply::InUse),
                result => result?,
            }
            *locked = Some(file);
            return Ok(Reply::Granted { token: None });
        }
        (_, None) => return Err(io::Error::other("the program has no lock")),
        // Closing a second descriptor of the locked file would release a lock of `fcntl`.
        (Action::Read { place: Place::Locked }, Some(file)) => {
            let mut bytes = [0; 2 * COUNTER_BYTES];
            let length = file.read_at(&mut bytes, 0)?;
            return Ok(Reply::Value(decode(&bytes[..length])));
        }
        (Action::Read { place }, Some(_)) => return Ok(Reply::Value(decode(&std::fs::read(path(place))?))),
        (Action::Raise { place, from }, Some(file)) => {
            let bytes = encode(Counter { count: from.count + 1, tag: turn });
            if place == Place::Locked {
                overwrite(file, &bytes)?;
            } else if is_replaced(kind, place) {
                let temporary = path(place).with_extension(turn.to_string());
                let mut new = File::create_new(&temporary)?;
                new.write_all(&bytes)?;
                new.sync_all()?;
                std::fs::rename(temporary, path(place))?;
            } else {
                overwrite(&File::options().write(true).open(path(place))?, &bytes)?;
            }
        }
        (Action::Unlock {}, Some(file)) => {
            // Every other turn leaves it to `close` to release the lock.
            let unlocked =
                if turn.is_multiple_of(2) { set_lock(file, FlockOperation::Unlock) } else { Ok(()) };
            *locked = None;
            unlocked?;
        }
    }
    Ok(Reply::Done)
}

fn overwrite(file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all_at(bytes, 0)?;
    file.sync_data()
}
