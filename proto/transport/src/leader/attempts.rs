//! Decides where each attempt of [`MasterChannel::call`] goes, and whether another follows. Nothing here is generic, so it is
//! compiled once instead of once for each kind of request.

use std::collections::BTreeSet;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use gfs_types::error::{Error, Result, Retry};
use gfs_types::time::Moment;

use super::{LOG_TARGET, Master, MasterChannel, REQUEST_TIMEOUT};
use crate::fault;
use crate::retry::Backoff;

/// How long a call is retried after "the masters' disks are full". That answer may be wrong for a moment after an
/// election, when the new leader knows only about its own disk.
const FULL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to retry while only a minority of masters refuse our credentials: they may be of another cluster.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// What one call remembers of its attempts.
pub(super) struct Attempts<'a> {
    channel: &'a MasterChannel,
    timeout: Duration,
    backoff: Backoff,
    /// Each master is tried once without a pause: a dead or deposed leader then costs no extra time.
    tries_without_pause: usize,
    last: Option<Error>,
    full_since: Option<Moment>,
    refused_login: BTreeSet<String>,
    refused_since: Option<Moment>,
    /// The last [`Error::progress`] of the operation that holds up this call.
    progress: Option<u64>,
}

pub(super) struct Attempt {
    address: String,
    /// The leader that was just lost.
    lost: Option<String>,
    budget: Duration,
}

pub(super) enum Failure {
    Error(Error),
    TimedOut,
    /// The master is slow, and another one leads.
    Overtaken,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(channel: &'a MasterChannel, timeout: Duration) -> Self {
        Self {
            channel,
            timeout,
            backoff: Backoff::new(&channel.environment, timeout),
            tries_without_pause: 0,
            last: None,
            full_since: None,
            refused_login: BTreeSet::new(),
            refused_since: None,
            progress: None,
        }
    }

    pub(super) fn begin(&self) -> (Attempt, Master) {
        let now = self.channel.environment.clock.moment();
        let budget = self.backoff.remaining().min(REQUEST_TIMEOUT);
        let shared = self.channel.shared.lock();
        let lost = shared.avoided(now).filter(|_| shared.leader.is_none()).map(str::to_owned);
        let (address, master) = shared.pick_leader_or_next(now);
        (Attempt { address, lost, budget }, master)
    }

    /// Waits for the answer to an attempt, or gives it up.
    #[crate::boxed]
    pub(super) async fn run(
        &self,
        attempt: &Attempt,
        asked: Pin<&mut (dyn Future<Output = Result<()>> + Send)>,
    ) -> Result<(), Failure> {
        let asked = async {
            fault::try_reach("client::request_sent").await?;
            asked.await?;
            fault::try_reach("client::reply_received").await
        };
        let given_up = async {
            tokio::select! {
                biased;
                () = tokio::time::sleep(attempt.budget) => Failure::TimedOut,
                () = self.channel.until_overtaken(&attempt.address, attempt.lost.as_deref()) => Failure::Overtaken,
            }
        };
        match select(pin!(asked), pin!(given_up)).await {
            Either::Left((answered, _)) => {
                answered.map(|()| self.note_success(attempt)).map_err(Failure::Error)
            }
            Either::Right((failure, _)) => Err(failure),
        }
    }

    fn note_success(&self, attempt: &Attempt) {
        let mut shared = self.channel.shared.lock();
        shared.leader.get_or_insert_default().clone_from(&attempt.address);
        shared.busy = 0;
    }

    /// Returns when the next attempt is due. Fails with the error of the call if there is none.
    pub(super) fn prepare_next(&mut self, attempt: Attempt, failure: Failure) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.judge_and_pause(attempt, failure))
    }

    async fn judge_and_pause(&mut self, attempt: Attempt, failure: Failure) -> Result<()> {
        let (channel, Attempt { address, budget, .. }) = (self.channel, attempt);
        let silence = || Error::unavailable(format!("{address} did not answer"));
        // Don't report a master as unresponsive if it had less time than usual.
        let was_cut_short = matches!(failure, Failure::TimedOut) && budget < REQUEST_TIMEOUT;
        let error = match failure {
            Failure::Error(error) => error,
            Failure::TimedOut if was_cut_short => Error::unavailable(format!(
                "{address} had only {} ms to answer before the call's timeout, and did not answer",
                budget.as_millis()
            )),
            Failure::TimedOut => silence(),
            Failure::Overtaken => {
                self.last = Some(silence());
                return Ok(());
            }
        };
        tracing::debug!(target: LOG_TARGET, %address, %error, "a call to a master failed");
        // An attempt that our own deadline cut short says nothing about the master: report the previous
        // attempt's error.
        let error = if was_cut_short { self.last.take().unwrap_or(error) } else { error };
        self.last = Some(error.clone());
        if let Some(count) = error.progress()
            && self.progress.replace(count) != Some(count)
        {
            self.backoff.restart_deadline();
        }
        match error.retry() {
            Retry::Later if matches!(error, Error::MastersFull { .. }) => {
                let now = channel.environment.clock.moment();
                if now.since(*self.full_since.get_or_insert(now)) >= FULL_TIMEOUT.min(self.timeout / 2) {
                    return Err(error);
                }
            }
            // The leader says this only if no server is about to bring room.
            Retry::Later if matches!(error, Error::DiskFull { .. }) => return Err(error),
            Retry::OtherMaster | Retry::Later => {}
            // That master belongs to another cluster: ask the others.
            Retry::Never if matches!(error, Error::WrongCluster { .. }) => {}
            Retry::Never if matches!(error, Error::NotLoggedIn { .. }) => {
                let now = channel.environment.clock.moment();
                self.refused_login.insert(address.clone());
                if 2 * self.refused_login.len() > channel.shared.lock().masters.len()
                    || now.since(*self.refused_since.get_or_insert(now))
                        >= LOGIN_TIMEOUT.min(self.timeout / 2)
                {
                    if !channel.environment.net.log_in_again().await {
                        return Err(error);
                    }
                    self.refused_login.clear();
                    self.refused_since = None;
                }
            }
            Retry::Never | Retry::Refresh | Retry::OtherReplica | Retry::PushAgain | Retry::NextChunk => {
                return Err(error);
            }
        }
        let hinted = !was_cut_short && channel.note_failure_and_take_hint(&address, &error);
        if hinted && self.tries_without_pause < channel.shared.lock().masters.len() {
            self.tries_without_pause += 1;
        } else {
            channel.pause_unless_leader_changes(&mut self.backoff, &error).await?;
            self.tries_without_pause = 0;
        }
        Ok(())
    }
}
