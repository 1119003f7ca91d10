//! Begins to watch a directory, and reads its events page by page.

use std::collections::VecDeque;

use futures::stream::{self, BoxStream, StreamExt};
use gfs_transport::trace;
use gfs_types::id::EntryId;
use gfs_types::pb;

use super::bookmark::EventBookmark;
use super::event::Event;
use crate::fs::{Cause, Error, ErrorKind, Gfs, Result, impl_into_future};
use crate::values::address::At;

impl Gfs {
    /// Watches a directory and all below it, from now on or [after a bookmark](Watch::after). The events are exactly the
    /// changes that the masters commit, in their order, through whichever program they are made. A user gets only those in
    /// directories that the user may list.
    ///
    /// ```no_run
    /// # use gfs_client::fs::{self, Gfs};
    /// # use futures::TryStreamExt;
    /// # async fn demo(fs: Gfs) -> fs::Result<()> {
    /// let mut events = fs.watch("/inbox").await?;
    /// while let Some(event) = events.stream().try_next().await? {
    ///     println!("{} {}", event.kind.name(), event.path);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound), [`WrongType`](crate::fs::ErrorKind::WrongType);
    /// [`InvalidInput`](crate::fs::ErrorKind::InvalidInput) if a volume lies below the directory, the bookmark is of another
    /// cluster, or too many directories are watched.
    pub fn watch(&self, directory: impl Into<String>) -> Watch {
        Watch { fs: self.clone(), path: directory.into(), after: None }
    }

    async fn begin_watching(&self, at: &At) -> Result<pb::WatchDirectoryReply> {
        self.read_in_group(at, |core, at| async move {
            let request = pb::WatchDirectoryRequest { at: Some(at.to_request_address(true)?) };
            core.masters.ask_upgraded_leader(rpc!(events.watch(request))).await
        })
        .await
    }

    pub(super) async fn read_events(&self, request: &pb::ReadEventsRequest) -> Result<pb::ReadEventsReply> {
        let at = At::from(EntryId::from_raw(request.directory));
        self.read_in_group(&at, |core, _| async move {
            // A wait is no slow operation, so it has no trace.
            let page =
                trace::scope(None, core.masters.ask_upgraded_leader(rpc!(events.read(request)))).await?;
            // A lookup after an event must not find an older state.
            core.masters.observe_rev(page.rev);
            Ok(page)
        })
        .await
    }
}

/// [`Gfs::watch`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct Watch {
    fs: Gfs,
    path: String,
    after: Option<EventBookmark>,
}

impl Watch {
    /// Continues after a bookmark. If the masters no longer have all events since, or the path leads to another directory
    /// now, the first event is a [gap](crate::fs::EventKind::Gap).
    pub fn after(mut self, bookmark: impl Into<EventBookmark>) -> Self {
        self.after = Some(bookmark.into());
        self
    }

    async fn run(self) -> Result<Events> {
        let Self { fs, path, after } = self;
        let cluster = fs.cluster_id();
        if after.as_ref().is_some_and(|after| after.cluster != cluster) {
            return Err(Error::invalid_input("the bookmark belongs to another cluster: watch without it"));
        }
        let watched = fs.begin_watching(&At::from(&path)).await?;
        let directory = EntryId::from_raw(watched.directory);
        let position = match after {
            Some(after) if after.directory == directory => after.position,
            // No queue has this position.
            Some(_) => pb::EventPosition::default(),
            None => watched.end.unwrap_or_default(),
        };
        let bookmark = EventBookmark { cluster, directory, position };
        Ok(Events { fs, path, real_path: watched.path, bookmark, ready: VecDeque::new(), fetched: position })
    }
}
impl_into_future!(Watch -> Events);

/// The events of a watched directory, each once and in order. If the directory is moved, or one above it, a
/// [`Moved`](crate::fs::EventKind::Moved) event tells so, and the events that follow have its new path.
#[derive(Debug)]
pub struct Events {
    fs: Gfs,
    path: String,
    /// The path without symbolic links, as the masters told it last; empty from an older release.
    real_path: String,
    bookmark: EventBookmark,
    /// Events that were not returned yet, each with the position after it.
    ready: VecDeque<(Event, pb::EventPosition)>,
    /// Where the next page begins.
    fetched: pb::EventPosition,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum IfNone {
    Wait,
    Return,
}

impl Events {
    /// The next event; `None` if there is none now. Nothing is lost if the call is dropped.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the directory was removed. After an error, the next call continues at
    /// the same event.
    pub async fn next(&mut self) -> Result<Option<Event>> {
        while self.ready.is_empty() && self.fetch_page(IfNone::Return).await? {}
        let Some((event, position)) = self.ready.pop_front() else { return Ok(None) };
        self.bookmark.position = if self.ready.is_empty() { self.fetched } else { position };
        Ok(Some(event))
    }

    /// Waits until there is another event, without a time limit. The commit of a change ends the wait.
    ///
    /// # Errors
    /// As [`Events::next`].
    pub async fn wait(&mut self) -> Result<()> {
        while self.ready.is_empty() {
            self.fetch_page(IfNone::Wait).await?;
        }
        Ok(())
    }

    /// The events as a `Stream` that waits for new ones and never ends. When it is dropped, [`Events::bookmark`] is after the
    /// last event that it has returned. Its errors are those of [`Events::next`].
    pub fn stream(&mut self) -> BoxStream<'_, Result<Event>> {
        let items = stream::unfold(self, |events| async {
            let next = match events.wait().await {
                Ok(()) => events.next().await,
                Err(error) => Err(error),
            };
            Some((next.transpose()?, events))
        });
        items.boxed()
    }

    /// How many events [`Events::next`] returns without asking the masters.
    pub fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Where [`Watch::after`] continues after the events that were returned so far.
    pub fn bookmark(&self) -> EventBookmark {
        self.bookmark.clone()
    }

    /// Returns whether a further page may have events. A page may have none that the user may see.
    async fn fetch_page(&mut self, if_none: IfNone) -> Result<bool> {
        let directory = self.bookmark.directory;
        let request = pb::ReadEventsRequest {
            directory: directory.raw(),
            webhook: String::new(),
            after: Some(self.fetched),
            waits: if_none == IfNone::Wait,
        };
        let named = |error: Error| {
            if error.kind() == ErrorKind::NotFound {
                Error::from(Cause::NotFound { what: format!("the watched directory {}", self.path) })
                    .with_path(&self.path)
            } else {
                error.named(&self.path)
            }
        };
        let page = self.fs.read_events(&request).await.map_err(named)?;
        if page.is_closed {
            // The new queue does not know our position, so the next page reports a gap.
            self.fs.begin_watching(&At::from(directory)).await.map_err(named)?;
            return Ok(true);
        }
        let next = page.next.unwrap_or_default();
        let date_ms = self.fs.core().environment.clock.wall().raw();
        let mut moved = None;
        if !page.path.is_empty() && !self.real_path.is_empty() && page.path != self.real_path {
            let from = std::mem::replace(&mut self.path, page.path.clone());
            moved = Some((Event::directory_moved(from, &self.path, directory, date_ms), self.fetched));
        }
        if !page.path.is_empty() {
            self.real_path = page.path;
        }
        let parse = |event: pb::Event| {
            let position = event.position.unwrap_or_default();
            Ok((Event::parse(&self.path, event)?, position))
        };
        self.ready = moved
            .map(Ok)
            .into_iter()
            .chain(page.events.into_iter().map(parse))
            .collect::<gfs_types::Result<_>>()?;
        if page.has_gap {
            self.ready.push_back((Event::gap(&self.path, directory, date_ms), next));
        }
        if self.ready.is_empty() {
            self.bookmark.position = next;
        }
        Ok(std::mem::replace(&mut self.fetched, next) != next)
    }
}
