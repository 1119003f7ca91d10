//! Changes the attributes of an entry, or of everything below a directory: for `chmod`, `chown` and `set`.

use anyhow::Result;
use futures::TryStreamExt;
use futures::future::ready;
use gfs_client::fs::{At, Attributes, Changes, Error, ErrorKind, Found};

use crate::connection::session::Session;
use crate::exit::{failed_with, usage_error, with_advice};
use crate::files::entry_json::print_if_json;
use crate::files::for_each_path::PathTally;
use crate::files::remote_path::full_path;
use crate::output::ProgressLine;

/// Maximum number of directories that wait for their turn, because all of them are kept in memory.
const WAITING_MAX: usize = 1_000_000;
/// The client sends waiting changes in groups of 64. This many keep the next groups full while one is committed.
pub(super) const CHANGES_AT_A_TIME: usize = 256;

pub(crate) struct EntryChange {
    pub(crate) changes: Changes,
    /// Whether the owner can't enter the directory afterwards. It is then changed after the entries below it.
    pub(crate) closes: bool,
}

impl From<Changes> for EntryChange {
    fn from(changes: Changes) -> Self {
        Self { changes, closes: false }
    }
}

/// Changes the entry at a path; with `recursive` also everything below it. `changes` gets each entry and returns the
/// changes to make, or `None` if there are none. One failure below a directory does not stop the other changes.
pub(crate) async fn change(
    session: &Session,
    at: At,
    recursive: bool,
    changes: impl Fn(&Attributes) -> Option<EntryChange>,
) -> Result<()> {
    let fs = &session.fs;
    let path = at.to_string();
    let top = fs.attributes(at.clone()).await?;
    if recursive && top.is_directory() {
        let progress = ProgressLine::show(session.json, "{pos} entries done");
        let tree = TreeChange {
            session,
            progress,
            outcome: PathTally::default(),
            unsearched: Vec::new(),
            last: Vec::new(),
        };
        return tree.run(path, &top, &changes).await;
    }
    let changed = match changes(&top) {
        Some(change) => match fs.change(&top, change.changes.clone()).await {
            // Another client may have replaced the file since the lookup.
            Err(error) if error.kind() == ErrorKind::NotFound => fs.change(at, change.changes).await?,
            changed => changed.map_err(|error| error.named(&path))?,
        },
        None => top,
    };
    print_if_json(session, &path, &changed)
}

/// What was done with an entry of a tree.
enum Step {
    Unchanged,
    Tried(Box<Result<Attributes, Error>>),
    /// The search could not enter this directory, but may be able to now that it is changed.
    SearchAgain(At),
    ChangeLast(At, Box<Changes>),
}

struct TreeChange<'a> {
    session: &'a Session,
    progress: ProgressLine,
    outcome: PathTally,
    /// Directories, with their paths, whose entries are not changed yet.
    unsearched: Vec<(String, At)>,
    /// Directories that are changed at the end, each after those that follow it here.
    last: Vec<(String, At, Changes)>,
}

impl TreeChange<'_> {
    async fn run(
        mut self,
        path: String,
        top: &Attributes,
        changes: &impl Fn(&Attributes) -> Option<EntryChange>,
    ) -> Result<()> {
        let step = change_or_postpone(self.session, top, changes(top)).await;
        self.record(path.clone(), step).await?;
        self.unsearched.push((path, top.into()));
        while let Some((path, directory)) = self.unsearched.pop().filter(|_| !self.outcome.is_given_up()) {
            self.change_below(&path, directory, changes).await?;
        }
        while let Some((path, at, changes)) = self.last.pop().filter(|_| !self.outcome.is_given_up()) {
            let changed = self.session.fs.change(at, changes).await;
            self.record(path, Step::Tried(Box::new(changed))).await?;
        }
        self.outcome.into_result()
    }

    async fn change_below(
        &mut self,
        top: &str,
        directory: At,
        changes: &impl Fn(&Attributes) -> Option<EntryChange>,
    ) -> Result<()> {
        let session = self.session;
        // The search's next page may enter a directory that was closed. That directory gets a search of its own.
        let mut closed = None::<String>;
        let is_wanted = |found: &Found| {
            let is_below_closed = closed.as_ref().is_some_and(|closed| found.path.starts_with(closed));
            if found.closed && !is_below_closed {
                closed = Some(format!("{}/", found.path));
            }
            ready(found.path != "/" && !is_below_closed)
        };
        let found = session.fs.find(directory).report_closed().stream().try_filter(is_wanted);
        let steps = found.map_ok(|Found { path, attributes, closed, .. }| async move {
            let step = match closed {
                true => Step::SearchAgain(attributes.id.into()),
                false => change_or_postpone(session, &attributes, changes(&attributes)).await,
            };
            Ok((full_path(top, &path), step))
        });
        let mut steps = std::pin::pin!(steps.try_buffered(CHANGES_AT_A_TIME));
        while !self.outcome.is_given_up() {
            match steps.try_next().await {
                Ok(Some((path, step))) => self.record(path, step).await?,
                Ok(None) => break,
                Err(error) if failed_with!(error, VolumeUnavailable) => {
                    let step = "the remaining entries were not changed: run the command again when the volume is back";
                    self.outcome.report_and_check_given_up(&session.fs, top, &with_advice(error, step)).await;
                    break;
                }
                Err(error) => return self.record(top.to_owned(), Step::Tried(Box::new(Err(error)))).await,
            }
        }
        Ok(())
    }

    async fn record(&mut self, path: String, step: Step) -> Result<()> {
        if matches!(step, Step::Unchanged | Step::Tried(_)) {
            self.progress.count_one();
        }
        match step {
            Step::Unchanged => {}
            Step::SearchAgain(directory) => self.unsearched.push((path, directory)),
            Step::ChangeLast(directory, changes) => self.last.push((path, directory, *changes)),
            Step::Tried(tried) => match *tried {
                Ok(entry) => {
                    print_if_json(self.session, &path, &entry)?;
                    self.outcome.count_success();
                }
                // The entry was removed after the search had found it.
                Err(error) if failed_with!(error, NotFound) => {}
                Err(error) => {
                    self.outcome
                        .report_and_check_given_up(&self.session.fs, &path, &error.named(&path).into())
                        .await;
                }
            },
        }
        if self.unsearched.len() + self.last.len() > WAITING_MAX {
            return Err(usage_error(format!(
                "the command stopped partway, because you lack access to more than {WAITING_MAX} directories, either before or after the change: run it on one subdirectory at a time"
            )));
        }
        Ok(())
    }
}

async fn change_or_postpone(session: &Session, entry: &Attributes, change: Option<EntryChange>) -> Step {
    match change {
        None => Step::Unchanged,
        Some(EntryChange { changes, closes: true }) => Step::ChangeLast(entry.into(), Box::new(changes)),
        Some(EntryChange { changes, .. }) => Step::Tried(Box::new(session.fs.change(entry, changes).await)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn found_path_starts_with_the_searched_directory() {
        assert_eq!(
            [full_path("/", "/"), full_path("/", "/a"), full_path("/a", "/"), full_path("/a", "/b/c")],
            ["/", "/a", "/a", "/a/b/c"]
        );
    }
}
