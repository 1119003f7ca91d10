//! Empties the caches of the mount and of the kernel, so that the next holder of a lock sees what other hosts wrote (decision 0051).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::EntryId;
use gfs_proto::volume::Group;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::tree::Tree;
use crate::open_files::inode::Inode;

/// A kernel that can't expire names gets none to keep for this long after a lock. The next locks then need not wait for them.
const UNCACHED_FOR: Duration = Duration::from_secs(10);

/// The names that the kernel may still use, by the group of their directory.
#[derive(Debug, Default)]
pub(super) struct DistrustedNames(BTreeMap<Group, NamesToExpire>);

#[derive(Debug, Default)]
struct NamesToExpire {
    names: BTreeSet<(EntryId, Box<str>)>,
    /// When they have expired by themselves.
    until: Option<Instant>,
}

impl Tree {
    /// Returns when no later call can be answered with anything that was known before. `own` is the group of the lock.
    ///
    /// # Cancel safety
    /// Cancel safe: the work goes on, and the next call waits for it.
    pub(crate) async fn distrust_all_caches(self: &Arc<Self>, own: Group) {
        let now = Instant::now();
        let (groups, unlisted_until) = {
            let mut distrusted = self.distrusted_names.lock();
            // Guard answer_before_grant: this also covers the answers that are under way.
            *self.files.shared.distrusted.lock() = Some(now);
            self.directory_cache().distrust_answers_before(now);
            distrusted.0.entry(own).or_default();
            for file in self.files.all() {
                file.distrust_answers_before(now);
                distrusted.0.entry(self.groups().of(file.id)).or_default();
            }
            let sent = self.kernel_names.take_sent();
            for name in sent.listed {
                let of_group = distrusted.0.entry(self.groups().of(name.0)).or_default();
                of_group.names.insert(name);
                of_group.until = of_group.until.max(sent.listed_until);
            }
            (distrusted.0.keys().copied().collect::<Vec<Group>>(), sent.unlisted_until)
        };
        self.files.shared.notices.drop_attributes(self.view.inode(self.view.root));
        // The kernel takes a notice only after the calls on its file or directory, which may wait for a volume.
        let empty = |group| self.groups().unless_other_is_silent(own, group, self.empty_kernel_caches(group));
        futures::future::join_all(groups.into_iter().map(empty)).await;
        if let Some(until) = unlisted_until {
            tokio::time::sleep_until(until).await;
        }
    }

    async fn empty_kernel_caches(self: &Arc<Self>, group: Group) {
        // The names that one call has taken from the list must be expired before the next call returns.
        let one_at_a_time = self.distrusting.of(group).lock_owned().await;
        let taken = self.distrusted_names.lock().0.get_mut(&group).map(std::mem::take);
        let NamesToExpire { names, until } = taken.unwrap_or_default();
        let tree = self.clone();
        let emptying = tokio::spawn(async move {
            let notifying = tree.clone();
            let are_expired = spawn_blocking(move || {
                let mut files = notifying.files.all();
                files.retain(|file| notifying.groups().of(file.id) == group);
                notifying.drop_pages_of(&files);
                let (notices, view) = (&notifying.files.shared.notices, notifying.view);
                names.iter().all(|(directory, name)| notices.try_expire_name(view.inode(*directory), name))
            });
            if !are_expired.await.unwrap_or(false) {
                tree.kernel_names.send_uncached_for(UNCACHED_FOR);
                tokio::time::sleep_until(until.unwrap_or_else(Instant::now)).await;
            }
            drop(one_at_a_time);
        });
        emptying.await.ok();
    }

    /// The same for one open file.
    pub(crate) async fn distrust_caches_of(self: &Arc<Self>, id: EntryId) {
        let Some(file) = self.files.find(id) else { return };
        file.distrust_answers_before(Instant::now());
        let tree = self.clone();
        spawn_blocking(move || tree.drop_pages_of(&[file])).await.ok();
    }

    /// Blocks until the reads and writes of these files that are under way have been answered.
    fn drop_pages_of(&self, files: &[Arc<Inode>]) {
        for file in files.iter().filter(|file| file.is_open() && !file.is_unannounced()) {
            self.files.shared.notices.drop_pages(self.view.inode(file.id));
        }
    }
}
