//! Runs each topic in a task of its own, so that a slow or failing one holds up no other.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::error::{Error, Result, within};
use crate::release::Role;
use crate::topic::{Context, Topic};

/// An election or a conflict fails a tick or two. More failures in a row are worth an Event.
const QUIET_FAILURES_MAX: u32 = 2;

/// Dropping it ends the topics.
pub(super) struct Topics {
    context: Context,
    tasks: JoinSet<()>,
}

impl Topics {
    pub(super) fn new(context: Context) -> Self {
        Self { context, tasks: JoinSet::new() }
    }

    pub(super) fn start<T: Topic>(&mut self) {
        self.tasks.spawn(repeat::<T>(self.context.clone()));
    }
}

async fn repeat<T: Topic>(context: Context) {
    let (mut topic, mut failures) = (T::default(), 0_u32);
    loop {
        match tick(&mut topic, &context).await {
            Ok(()) => failures = 0,
            Err(error) => {
                failures = failures.saturating_add(1);
                if failures > QUIET_FAILURES_MAX
                    && let Ok(masters) = context.reference(Role::Master).await
                {
                    context.events.warning(&masters, &format!("{}Failed", T::NAME), error.to_string()).await;
                } else {
                    tracing::warn!(topic = T::NAME, %error, "tick failed");
                }
            }
        }
        sleep(T::PERIOD).await;
    }
}

async fn tick<T: Topic>(topic: &mut T, context: &Context) -> Result<()> {
    let work = AssertUnwindSafe(Box::pin(topic.tick(context))).catch_unwind();
    within(T::TIME_MAX, &format!("one round of the background task {}", T::NAME), work).await?.unwrap_or_else(
        |_panic| {
            *topic = T::default();
            Err(Error::unusable("gfs-kube has a bug", format!("report it with the log of {}", context.pod)))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use kube::{Client, Config};

    use super::*;
    use crate::events::Events;
    use crate::gfs::Gfs;
    use crate::release::Release;

    static TICKS: AtomicU32 = AtomicU32::new(0);

    #[derive(Default)]
    struct Hanging;

    impl Topic for Hanging {
        const NAME: &'static str = "Hanging";
        const PERIOD: Duration = Duration::from_secs(1);

        async fn tick(&mut self, _: &Context) -> Result<()> {
            std::future::pending().await
        }
    }

    #[derive(Default)]
    struct Stumbling;

    impl Topic for Stumbling {
        const NAME: &'static str = "Stumbling";
        const PERIOD: Duration = Duration::from_secs(1);

        async fn tick(&mut self, _: &Context) -> Result<()> {
            match TICKS.fetch_add(1, Ordering::Relaxed) {
                0 => Err(Error::Stopped),
                1 => panic!("a bug"),
                _ => Ok(()),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn topic_outlives_errors_and_others_until_dropped() {
        // No call is made: two failures are too few for an Event.
        let client = Client::try_from(Config::new("http://gfs.invalid".parse().unwrap())).unwrap();
        let mut topics = Topics::new(Context {
            events: Events::new(client.clone(), "pod"),
            client,
            release: Release { name: "gfs".to_owned(), namespace: "store".to_owned() },
            gfs: Gfs::new("gfs".into()),
            pod: "pod".to_owned(),
            scratch: "/tmp".into(),
        });
        topics.start::<Hanging>();
        topics.start::<Stumbling>();
        sleep(Duration::from_millis(4500)).await;
        drop(topics);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(TICKS.load(Ordering::Relaxed), 5);
    }
}
