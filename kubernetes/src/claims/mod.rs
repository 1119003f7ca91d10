//! Gives each claim a directory with a quota and a token, and enlarges, copies and removes them. This is the work of the
//! CSI sidecars `provisioner`, `resizer` and `snapshotter`.
//!
//! `observe` reads, `plan` decides, and `act` carries the steps out.
//!
//! May use: `credentials`, `error`, `gfs`, `quantity`, `secrets`, `topic`.

mod act;
mod api;
mod directories;
mod layout;
mod manifests;
mod objects;
mod observe;
mod plan;
mod tokens;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::api::ListVersion;
use self::layout::Name;
use self::plan::{Notice, Obstacle, Work};
use self::world::Audit;
use crate::error::Result;
use crate::topic::{Context, Topic};

/// How often gfs is searched for leftovers and missing users. That costs a few processes, so not each tick does it.
const AUDIT_PERIOD: Duration = Duration::from_secs(20);
/// A step that has failed rests for this long, so that it doesn't crowd out others.
const REST_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// More steps wait for the next tick, so that none acts on an old observation.
const STEPS_MAX: usize = 32;
/// Each is a process of `gfs`, in the memory of the controller's container.
const STEPS_AT_A_TIME: usize = 4;
const COPIES_AT_A_TIME: usize = 4;

#[derive(Default)]
pub(crate) struct Claims {
    next_audit: Option<Instant>,
    last_sampled: Option<Name>,
    /// By subject. Copies go on between ticks, so that a large one holds up no other claim.
    copies: BTreeMap<String, RunningCopy>,
    /// By subject: until when.
    resting: BTreeMap<String, Instant>,
    /// The lists in which the last tick found nothing to do. The next one waits for a change of them, or for the audit.
    idle_at: Option<Vec<ListVersion>>,
}

/// Says whether the copy has failed. It ends with the topic.
struct RunningCopy(JoinHandle<bool>);

impl Drop for RunningCopy {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Topic for Claims {
    const NAME: &'static str = "Claims";
    const PERIOD: Duration = Duration::from_secs(2);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        if let Some((versions, next_audit)) = self.idle_at.take().zip(self.next_audit) {
            observe::wait_for_change(context, &versions, next_audit).await;
        }
        let driver: String = context.wanted().await?.value("driver")?;
        if driver.is_empty() {
            return Ok(());
        }
        // Only before observing: the observation must include all that a forgotten copy has done.
        self.forget_ended_copies().await;
        let audit = self.audit_if_due(context).await?;
        let (world, versions) = Box::pin(observe::world(context, driver, audit)).await?;
        let mut plan = plan::plan(&world);
        drop(world);
        self.idle_at = (plan.is_idle() && self.copies.is_empty()).then_some(versions);
        let mut steps = Vec::new();
        for work in self.one_step_per_subject(plan.work) {
            if !work.step.is_copy() {
                steps.push(work);
            } else if self.copies.len() < COPIES_AT_A_TIME {
                self.start_copy(context, work);
            } else if let Some(about) = work.about {
                let obstacle = Obstacle::Waiting(format!("{COPIES_AT_A_TIME} other copies are being made"));
                plan.notices.push(Notice { obstacle, about });
            }
        }
        steps.truncate(STEPS_MAX);
        let attempts: Vec<_> = steps.into_iter().map(|work| attempt(context.clone(), work)).collect();
        let failed: Vec<_> =
            futures::stream::iter(attempts).buffer_unordered(STEPS_AT_A_TIME).collect().await;
        failed.into_iter().flatten().for_each(|subject| self.rest(subject));
        for notice in &plan.notices {
            act::tell(context, notice).await;
        }
        for error in plan.snapshot_errors {
            act::report_error(context, error).await;
        }
        Ok(())
    }
}

/// Returns the subject of a step that has failed.
async fn attempt(context: Context, work: Work) -> Option<String> {
    act::attempt(&context, &work).await.then(|| work.step.subject().to_owned())
}

impl Claims {
    async fn forget_ended_copies(&mut self) {
        let ended: Vec<_> = self.copies.extract_if(.., |_, copy| copy.0.is_finished()).collect();
        for (subject, mut copy) in ended {
            if (&mut copy.0).await.unwrap_or(true) {
                self.rest(subject);
            }
        }
    }

    async fn audit_if_due(&mut self, context: &Context) -> Result<Option<Audit>> {
        if self.next_audit.is_some_and(|next| Instant::now() < next) {
            return Ok(None);
        }
        self.next_audit = Some(Instant::now() + AUDIT_PERIOD);
        let audit = observe::audit(context, self.last_sampled.as_ref()).await?;
        self.last_sampled = audit.sample.last().cloned();
        Ok(Some(audit))
    }

    /// Leaves out the subjects that are being copied, or rest after a failure.
    fn one_step_per_subject(&mut self, mut work: Vec<Work>) -> Vec<Work> {
        let now = Instant::now();
        self.resting.retain(|_, until| now < *until);
        let mut taken: BTreeSet<String> = self.copies.keys().chain(self.resting.keys()).cloned().collect();
        work.retain(|work| taken.insert(work.step.subject().to_owned()));
        work
    }

    fn start_copy(&mut self, context: &Context, work: Work) {
        let (context, subject) = (context.clone(), work.step.subject().to_owned());
        let task = tokio::spawn(async move { act::attempt(&context, &work).await });
        self.copies.insert(subject, RunningCopy(task));
    }

    fn rest(&mut self, subject: String) {
        self.resting.insert(subject, Instant::now() + REST_AFTER_FAILURE);
    }
}
