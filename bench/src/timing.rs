//! Loops that count operations and measure their times.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::BoxFuture;

/// How long one cluster works before the next one, where clusters are compared. The speed of a shared machine changes
/// several times a second, by much more than the differences that are measured.
pub(crate) const TURN: Duration = Duration::from_millis(50);

/// Calls of one kind by parallel callers. They can be measured more than once.
pub(crate) struct Calls {
    /// The name of their row in the table of results.
    pub(crate) name: String,
    callers: usize,
    call: Box<dyn Fn(usize, u64) -> BoxFuture<'static, Result<()>> + Send + Sync>,
    count: AtomicU64,
}

impl Calls {
    /// `call` gets the number of the caller, and a number that no other call gets.
    pub(crate) fn new<F>(
        what: &str,
        callers: usize,
        call: impl Fn(usize, u64) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        Self {
            name: format!("{what}, {callers} at once"),
            callers,
            call: Box::new(move |caller, number| Box::pin(call(caller, number))),
            count: AtomicU64::new(0),
        }
    }

    pub(crate) async fn repeat_for(&self, duration: Duration) -> Result<Rate> {
        let call = |caller, _| (self.call)(caller, self.count.fetch_add(1, Ordering::Relaxed));
        closed_loop(self.callers, duration, call).await
    }

    /// Starts `count` calls at even intervals, whether or not earlier ones have ended, and returns their latencies.
    pub(crate) async fn start_evenly(&self, count: u32, duration: Duration) -> Result<Vec<Duration>> {
        let (started, mut running) = (Instant::now(), Vec::new());
        for number in 0..count {
            tokio::time::sleep((duration * number / count).saturating_sub(started.elapsed())).await;
            // Not the scheduled time: the timer is late by about as much as a fast call takes.
            let begun = Instant::now();
            let call = (self.call)(0, self.count.fetch_add(1, Ordering::Relaxed));
            running.push(tokio::spawn(async move { call.await.map(|()| begun.elapsed()) }));
        }
        futures::future::try_join_all(running).await?.into_iter().collect()
    }
}

/// How many turns each cluster gets to work for this long.
pub(crate) fn count_turns_for(duration: Duration) -> usize {
    usize::try_from(duration.as_millis() / TURN.as_millis()).unwrap_or(usize::MAX).max(1)
}

/// Rate and latency of the operations of a loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    /// Operations a second.
    pub(crate) per_second: f64,
    /// Median latency in milliseconds.
    pub(crate) p50_ms: f64,
    /// 99th percentile of the latency in milliseconds.
    pub(crate) p99_ms: f64,
    /// Number of operations.
    pub(crate) count: u64,
}

/// Runs `workers` loops in parallel for `duration`. Each loop starts its next operation when the last one has
/// ended.
pub(crate) async fn closed_loop<F>(
    workers: usize,
    duration: Duration,
    operation: impl Fn(usize, u64) -> F,
) -> Result<Rate>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let started = Instant::now();
    let operation = &operation;
    // Each operation runs as a task of its own, so that the loops use all processors.
    let loops = (0..workers).map(|worker| async move {
        let mut times = Vec::new();
        let mut count = 0;
        while started.elapsed() < duration {
            let begun = Instant::now();
            tokio::spawn(operation(worker, count)).await??;
            times.push(begun.elapsed());
            count += 1;
        }
        anyhow::Ok(times)
    });
    let times = futures::future::try_join_all(loops).await?;
    Ok(rate(times.into_iter().flatten().collect(), started.elapsed()))
}

/// Measures each contender once, and returns the results in their order. Each turn begins with another contender, so
/// that none always comes first.
pub(crate) async fn in_turns<C, T>(
    contenders: &[C],
    turn: usize,
    measure: impl AsyncFn(&C) -> Result<T>,
) -> Result<Vec<T>> {
    let first = turn % contenders.len();
    let mut results = Vec::new();
    for contender in contenders.iter().cycle().skip(first).take(contenders.len()) {
        results.push(measure(contender).await?);
    }
    results.rotate_right(first);
    Ok(results)
}

/// Computes the rate and the percentiles from the latency of each operation.
pub(crate) fn rate(mut times: Vec<Duration>, total: Duration) -> Rate {
    times.sort_unstable();
    let quantile = |percent: usize| {
        let at = (times.len() * percent / 100).min(times.len().saturating_sub(1));
        times.get(at).map_or(0.0, |time| time.as_secs_f64() * 1e3)
    };
    #[expect(clippy::cast_precision_loss, reason = "a count of operations")]
    let per_second = times.len() as f64 / total.as_secs_f64();
    Rate { per_second, p50_ms: quantile(50), p99_ms: quantile(99), count: times.len() as u64 }
}

/// The median; 0 if there are no values.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.get(middle) {
        None => 0.0,
        Some(upper) if values.len() % 2 == 1 => *upper,
        Some(upper) => f64::midpoint(*upper, values[middle - 1]),
    }
}

/// A confidence interval of about 95 % for the median; `None` for fewer than six values. Of n sorted values, it spans
/// those with ranks n/2 ± √n, which needs no assumption about their distribution.
pub(crate) fn range_of_median(values: &[f64]) -> Option<[f64; 2]> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let count = values.len();
    let outside = (count / 2).checked_sub(count.isqrt() + 1)?;
    Some([values[outside], values[count - 1 - outside]])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_even_count_is_between_the_middle_two() {
        assert_eq!([median(&[]), median(&[3.0, 1.0, 2.0]), median(&[4.0, 1.0])], [0.0, 2.0, 2.5]);
    }

    #[test]
    fn range_of_median_narrows_with_more_values() {
        let range = |count: u32| range_of_median(&(1..=count).rev().map(f64::from).collect::<Vec<_>>());
        assert_eq!(
            [range(0), range(5), range(6), range(100)],
            [None, None, Some([1.0, 6.0]), Some([40.0, 61.0])]
        );
    }

    #[tokio::test]
    async fn scheduled_calls_do_not_wait_for_each_other() {
        let all_started = std::sync::Arc::new(tokio::sync::Barrier::new(3));
        let calls = Calls::new("wait", 1, move |_, _| {
            let all_started = all_started.clone();
            async move {
                all_started.wait().await;
                Ok(())
            }
        });
        assert_eq!(calls.start_evenly(3, Duration::ZERO).await.unwrap().len(), 3);
    }

    #[tokio::test]
    async fn each_turn_begins_with_another_contender() {
        let order = std::sync::Mutex::new(String::new());
        let measure = async |name: &char| {
            order.lock().unwrap().push(*name);
            Ok(*name)
        };
        for turn in 0..4 {
            assert_eq!(in_turns(&['a', 'b', 'c'], turn, &measure).await.unwrap(), ['a', 'b', 'c']);
        }
        assert_eq!(*order.lock().unwrap(), "abcbcacababc");
    }
}
