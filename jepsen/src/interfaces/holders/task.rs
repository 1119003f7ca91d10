//! A holder that uses the SDK.

use std::time::Duration;

use gfs_client::fs::{self, ErrorKind, Gfs, Lock};

use super::{ROOT, decode, encode, file_name, is_replaced};
use crate::check::locks::{Action, Call, Counter, Kind, Place, Reply};
use crate::history::outcome::Outcome;

pub(crate) struct Task {
    fs: Gfs,
    /// How long a call waits for a lock, if it does.
    wait: Duration,
    lock: Option<Lock>,
}

impl Task {
    pub(crate) fn new(fs: Gfs, wait: Duration) -> Self {
        Self { fs, wait, lock: None }
    }

    pub(crate) async fn perform(&mut self, Call { kind, turn, action, .. }: Call) -> Outcome<Reply> {
        let path = |place| format!("{ROOT}/{}", file_name(kind, place));
        // Only the changes through the lock are fenced.
        let fs = self.lock.as_ref().map_or(&self.fs, Lock::fs).clone();
        match action {
            Action::Lock { waits } => Outcome::of_read(self.take(path(Place::Locked), kind, waits).await),
            Action::Read { place } => {
                Outcome::of_read(fs.read(path(place)).await.map(|bytes| Reply::Value(decode(&bytes))))
            }
            Action::Raise { place, from } => {
                let bytes = encode(Counter { count: from.count + 1, tag: turn });
                let write = async {
                    if is_replaced(kind, place) {
                        fs.write(path(place), bytes).await?;
                    } else {
                        fs.open(path(place)).await?.write_at(0, bytes).await?;
                    }
                    Ok(Reply::Done)
                };
                Outcome::as_reported(write.await)
            }
            Action::Unlock {} => match self.lock.take() {
                Some(lock) => Outcome::as_reported(lock.release().await.map(|()| Reply::Done)),
                None => Outcome::Ok { value: Reply::Done },
            },
        }
    }

    async fn take(&mut self, path: String, kind: Kind, waits: bool) -> fs::Result<Reply> {
        let take = self.fs.lock(path).wait(if waits { self.wait } else { Duration::ZERO });
        match if kind == Kind::Fcntl { take.range(..).await } else { take.await } {
            Ok(lock) => Ok(Reply::Granted { token: Some(self.lock.insert(lock).token()) }),
            Err(error) if error.kind() == ErrorKind::Locked => Ok(Reply::InUse),
            Err(error) => Err(error),
        }
    }
}
