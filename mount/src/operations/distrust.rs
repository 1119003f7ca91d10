//! Empties the caches of the mount and of the kernel, so that the next holder of a lock sees what other hosts wrote (decision 0051).

use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::EntryId;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::tree::Tree;
use crate::open_files::inode::Inode;

/// A kernel that can't expire names gets none to keep for this long after a lock. The next locks then need not wait for them.
const UNCACHED_FOR: Duration = Duration::from_secs(10);

impl Tree {
    /// Returns when no later call can be answered with anything that was known before.
    ///
    /// # Cancel safety
    /// Cancel safe: the work goes on, and the next call waits for it.
    pub(crate) async fn distrust_all_caches(self: &Arc<Self>) {
        let tree = self.clone();
        let distrusting = tokio::spawn(async move {
            // The names that one call has taken from the list must be expired before the next call returns.
            let _one_at_a_time = tree.distrusting.lock().await;
            let now = Instant::now();
            // Guard answer_before_grant: this also covers the answers that are under way.
            *tree.files.shared.distrusted.lock() = Some(now);
            tree.directory_cache().distrust_answers_before(now);
            let files = tree.files.all();
            files.iter().for_each(|file| file.distrust_answers_before(now));
            let names = tree.kernel_names.take_sent();
            let notifying = tree.clone();
            let listed = names.listed;
            let are_expired = spawn_blocking(move || {
                notifying.drop_pages_of(&files);
                let (notices, view) = (&notifying.files.shared.notices, notifying.view);
                notices.drop_attributes(view.inode(view.root));
                listed.iter().all(|(directory, name)| notices.try_expire_name(view.inode(*directory), name))
            });
            let are_expired = are_expired.await.unwrap_or(false);
            if !are_expired {
                tree.kernel_names.send_uncached_for(UNCACHED_FOR);
            }
            if let Some(until) = names.unlisted_until.max(names.listed_until.filter(|_| !are_expired)) {
                tokio::time::sleep_until(until).await;
            }
        });
        distrusting.await.ok();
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
