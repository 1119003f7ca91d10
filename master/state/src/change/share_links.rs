//! Stores share links, and removes them with the first change of something on which they depend. So none can come back.

use gfs_proto::access::Fingerprint;

use super::Change;
use crate::lookup::share_links;
use crate::schema::command::SHARING_LEVEL;
use crate::schema::reply::Rejected;
use crate::schema::share_links::{LinkCondition, LinkSummary, SUMMARY, ShareLink, link_key};
use crate::schema::table::Table;

impl Change<'_> {
    pub(crate) fn put_share_link(&mut self, link: &ShareLink) -> Result<(), Rejected> {
        let LinkSummary { count, until } = share_links::summary(self.view())?;
        self.put_system_row(
            SUMMARY.to_vec(),
            &LinkSummary { count: count + 1, until: until.max(link.expires_at) },
        );
        self.put_system_row(link_key(link.secret), link);
        for key in link.condition_keys() {
            self.overlay.put(Table::System, key, Vec::new());
        }
        Ok(())
    }

    /// Ends the links that depend on this. While no link is valid, that costs one read.
    pub(crate) fn end_share_links_with(&mut self, condition: LinkCondition<'_>) {
        if self.level >= SHARING_LEVEL
            && !share_links::summary(self.view()).is_ok_and(|all| all.until <= self.now)
        {
            self.end_share_links(share_links::with_condition(self.view(), condition));
        }
    }

    pub(crate) fn end_all_share_links(&mut self) {
        if self.level >= SHARING_LEVEL {
            self.end_share_links(share_links::all(self.view()));
        }
    }

    pub(crate) fn end_share_links(&mut self, secrets: Vec<Fingerprint>) {
        let mut summary = share_links::summary(self.view()).unwrap_or_default();
        let before = summary.count;
        for secret in secrets {
            let Some(link) = share_links::find(self.view(), secret).transpose() else { continue };
            // A row that can't be decoded ends too.
            for key in link.iter().flat_map(ShareLink::condition_keys) {
                self.overlay.remove(Table::System, key);
            }
            self.overlay.remove(Table::System, link_key(secret));
            summary.count = summary.count.saturating_sub(1);
        }
        if summary.count == 0 {
            self.remove_system_row(SUMMARY.to_vec());
        } else if summary.count != before {
            self.put_system_row(SUMMARY.to_vec(), &summary);
        }
    }
}
