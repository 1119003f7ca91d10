//! The settings that the async runtimes of all servers and commands share.

use std::time::Duration;

use tokio::runtime::Builder;

/// A thread for blocking calls ends after this time without one. tokio wakes its idle threads in turn, so as many stay as
/// there are calls within this time. With its default of 10 s, the periodic tasks of an idle server keep all threads of a burst.
const IDLE_THREAD_TIME: Duration = Duration::from_secs(1);

pub(crate) fn builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_keep_alive(IDLE_THREAD_TIME);
    builder
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use super::*;

    #[test]
    fn periodic_calls_do_not_keep_the_threads_of_a_burst() {
        const BURST: usize = 40;
        let (sender, ended) = std::sync::mpsc::channel();
        let runtime = builder().on_thread_stop(move || sender.send(()).unwrap_or_default()).build().unwrap();
        let barrier = Arc::new(Barrier::new(BURST + 1));
        for barrier in std::iter::repeat_n(barrier.clone(), BURST) {
            runtime.spawn_blocking(move || barrier.wait());
        }
        barrier.wait();
        let mut ended_count = 0;
        for _ in 0..300 {
            runtime.spawn_blocking(|| ());
            std::thread::sleep(Duration::from_millis(100));
            ended_count += ended.try_iter().count();
            if ended_count >= BURST / 2 {
                break;
            }
        }
        assert!(ended_count >= BURST / 2, "only {ended_count} threads have ended");
    }
}
