//! Runs a command for each of several paths, even if it fails for some of them.

use anyhow::Result;
use futures::{StreamExt, stream};
use gfs_client::fs::{Cause, Gfs};
use gfs_proto::text::escape_controls;

use crate::connection::reachability::is_leader_reachable;
use crate::exit::{self, PartialFailure};

/// Maximum number of requests that a command has under way at the masters.
pub(crate) const REQUESTS_AT_A_TIME: usize = 16;

#[derive(Default)]
pub(crate) struct PathTally {
    all: u64,
    failed: u64,
    given_up: bool,
    /// The exit code for the first failure.
    code: Option<u8>,
}

impl PathTally {
    pub(crate) fn count_success(&mut self) {
        self.all += 1;
    }

    pub(crate) fn report_failure(&mut self, path: &str, error: &anyhow::Error) {
        let text = exit::message_of(error);
        let path = if text.contains(path) { String::new() } else { format!("{}: ", escape_controls(path)) };
        exit::print_to_stderr(&format!("gfs: {path}{text}"));
        self.all += 1;
        self.failed += 1;
        self.code.get_or_insert(exit::code_of(error));
    }

    /// Reports a failure. Returns whether to skip the remaining paths, because no leader answers.
    pub(crate) async fn report_and_check_given_up(
        &mut self,
        fs: &Gfs,
        path: &str,
        error: &anyhow::Error,
    ) -> bool {
        self.report_failure(path, error);
        let is_given_up = exit::code_of(error) == exit::UNAVAILABLE && !is_leader_reachable(fs).await;
        self.given_up |= is_given_up;
        is_given_up
    }

    /// Reports a directory that a search could not enter.
    pub(crate) fn report_closed(&mut self, path: &str) {
        let what = format!("{path}: listing a directory needs read and execute (r, x) permission");
        self.report_failure(path, &Cause::Denied { what }.into());
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.failed > 0
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.given_up
    }

    pub(crate) fn mark_rest_skipped(&mut self) {
        self.given_up = true;
    }

    /// The error for the whole command, if a path failed.
    pub(crate) fn into_result(self) -> Result<()> {
        let Some(code) = self.code else { return Ok(()) };
        Err(PartialFailure { failed: self.failed, all: self.all, given_up: self.given_up, code }.into())
    }
}

/// Runs `run` for each path. With a single path, fails with that path's error. With several, prints each error,
/// and fails with an error that counts the failed paths.
pub(crate) async fn for_each_path(
    paths: Vec<Result<String>>,
    is_reachable: impl AsyncFn() -> bool,
    run: impl AsyncFn(&str) -> Result<()>,
) -> Result<()> {
    for_each_path_concurrently(paths, 1, is_reachable, run, |_, ()| Ok(())).await
}

/// Like [`for_each_path`], for several paths at a time. `done` gets the results in order. Paths of different depth
/// never run at the same time, so that `rm /a/b /a` empties the directory before removing it.
pub(crate) async fn for_each_path_concurrently<T>(
    paths: Vec<Result<String>>,
    at_a_time: usize,
    is_reachable: impl AsyncFn() -> bool,
    run: impl AsyncFn(&str) -> Result<T>,
    done: impl Fn(&str, T) -> Result<()>,
) -> Result<()> {
    let count = paths.len();
    let mut tried = 0;
    let mut outcome = PathTally::default();
    let depth = |path: &Result<String>| path.as_ref().map_or(0, |path| path.matches('/').count());
    let mut paths = paths.into_iter().peekable();
    while let Some(first) = paths.next() {
        let level = depth(&first);
        let group =
            std::iter::once(first).chain(std::iter::from_fn(|| paths.next_if(|path| depth(path) == level)));
        let runs = stream::iter(group).map(async |path| match path {
            Ok(path) => {
                let ran = run(&path).await.map_err(|error| exit::named(error, &path));
                (path, ran)
            }
            Err(error) => (String::new(), Err(error)),
        });
        let mut runs = std::pin::pin!(runs.buffered(at_a_time));
        while let Some((path, ran)) = runs.next().await {
            tried += 1;
            let Err(error) = ran.and_then(|result| done(&path, result)) else {
                outcome.count_success();
                continue;
            };
            // If nobody reads the output, the other paths are not needed either.
            if count == 1 || exit::is_closed_pipe(&error) {
                return Err(error);
            }
            outcome.report_failure(&path, &error);
            if tried < count && exit::code_of(&error) == exit::UNAVAILABLE && !is_reachable().await {
                outcome.mark_rest_skipped();
                return outcome.into_result();
            }
        }
    }
    outcome.into_result()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use gfs_client::Error;

    use super::*;

    /// Runs a command for three paths, of which the second fails.
    async fn run(error: Error, reachable: bool) -> (anyhow::Error, Vec<String>) {
        let paths = vec![Ok("/a".to_owned()), Ok("/b".to_owned()), Ok("/c".to_owned())];
        let tried = RefCell::new(Vec::new());
        let outcome = for_each_path(
            paths,
            async || reachable,
            async |path| {
                tried.borrow_mut().push(path.to_owned());
                if path == "/b" { Err(error.clone().into()) } else { Ok(()) }
            },
        );
        (outcome.await.unwrap_err(), tried.into_inner())
    }

    #[tokio::test]
    async fn failed_path_does_not_stop_the_others() {
        let (error, tried) = run(Error::NotFound { what: "/b".into() }, false).await;
        assert_eq!((error.to_string().as_str(), exit::code_of(&error)), ("1 of 3 failed", exit::NOT_FOUND));
        assert_eq!(tried, ["/a", "/b", "/c"]);
    }

    #[tokio::test]
    async fn remaining_paths_are_skipped_if_no_server_answers() {
        let timeout = Error::DeadlineExceeded { waited_ms: 1, last: String::new() };
        assert_eq!(run(timeout.clone(), true).await.1.len(), 3);
        let (error, tried) = run(timeout, false).await;
        assert_eq!((tried.len(), exit::code_of(&error)), (2, exit::UNAVAILABLE));
        assert!(error.to_string().contains("not tried"), "{error}");
    }
}
