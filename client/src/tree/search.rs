//! Searches a tree with the volumes in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{Either, ready};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_types::volume::Group;
use gfs_types::{Error, Result};

use crate::namespace::search::{Found, Search, SearchStep};
use crate::state::core::Core;
use crate::tree::route::Effect;
use crate::values::address::At;

impl Core {
    /// As [`Core::find`], in all groups. Fails when it comes to a volume that does not answer.
    pub(crate) fn find_in_tree(
        self: &Arc<Self>,
        start: At,
        search: Search,
    ) -> BoxStream<'static, Result<Found>> {
        let steps = self.stream_pages(Ok((start, search.clone())), search.first_after(), |root, (start, search), after| async move {
            root.first_group_page(&start, &search, &after).await
        });
        let (root, mut entered) = (self.clone(), BTreeSet::new());
        let found = steps.map_ok(move |step| match step {
            SearchStep::Found(found) => Either::Left(stream::once(ready(Ok(found)))),
            // A page that begins after a stub reports it again, because the volume's entries come after it.
            SearchStep::Enters { volume, .. } if !entered.insert(volume) => {
                Either::Right(stream::empty().boxed())
            }
            SearchStep::Enters { volume, path } => {
                Either::Right(root.find_from_above(volume, path, search.clone()))
            }
        });
        // Guard search_skips_volume: a caller that reads on after an error must not take the rest for the whole.
        let mut has_failed = false;
        found
            .try_flatten()
            .take_while(move |item| ready(!std::mem::replace(&mut has_failed, item.is_err())))
            .boxed()
    }

    /// A page of the group in which the search starts.
    async fn first_group_page(
        self: &Arc<Self>,
        start: &At,
        search: &Search,
        after: &str,
    ) -> Result<(Vec<SearchStep>, Option<String>)> {
        let ask = |core: Arc<Self>, at| async move {
            core.masters.find_page(&at, search.clone(), after.to_owned()).await
        };
        let (mut page, next) = self.with_volume_list(|| self.route(start, Effect::Reads, ask)).await?;
        let mut stubs = Vec::new();
        for step in &mut page {
            if let SearchStep::Found(found) = step
                && found.attributes.is_stub
            {
                stubs.push(&mut found.attributes);
            }
        }
        if !stubs.is_empty() {
            self.replace_stubs(stubs, &[]).await;
        }
        Ok((page, next))
    }

    /// A volume's part of a search that has met its stub at `path` below the start.
    fn find_from_above(
        self: &Arc<Self>,
        volume: Group,
        path: String,
        search: Search,
    ) -> BoxStream<'static, Result<Found>> {
        let after = search.first_after();
        self.stream_pages(
            Ok((path, search.with_start_above())),
            after,
            move |root, (path, search), after| async move {
                let (path, search, after) = (&path, &search, &after);
                let ask = |core: Arc<Self>| async move {
                    let start = core.start_of_search(path)?;
                    core.masters.find_page(&start, search.clone(), after.clone()).await
                };
                let (page, next) = root.ask_volume(volume, ask).await?.unwrap_or_default();
                Ok((page.into_iter().map(SearchStep::into_found).collect::<Result<_>>()?, next))
            },
        )
    }

    /// The directory from which `path` leads to the top of this volume.
    fn start_of_search(&self, path: &str) -> Result<At> {
        let top = self.volumes.find(self.group).map(|volume| volume.path.to_string()).unwrap_or_default();
        match top.strip_suffix(path) {
            Some("") => Ok("/".into()),
            Some(start) => Ok(start.into()),
            None => Err(Error::internal(format!(
                "a search found {} at the path {path}, but that volume is attached at a different path",
                self.group
            ))),
        }
    }
}
