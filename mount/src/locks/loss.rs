//! Keeps the changes of this host out of the cluster after it has lost its locks (decision 0052).
//! With volumes, this concerns the files of one group of masters.
//!
//! The client refuses all changes from the loss on. The mount lets it start over only when no program relies on a lost lock, and
//! nothing that was written before can be sent.

use gfs_proto::locks::Coverage;

use super::Locks;

/// Maximum number of locks that the log names.
const LOGGED_MAX: usize = 20;

impl Locks {
    /// Never returns.
    pub(super) async fn recover_from_losses(&self) {
        loop {
            self.host().wait_until_lost().await;
            self.mark_all_lost();
            // Programs must not go on reading their cached pages.
            self.tree.distrust_all_caches(self.group()).await;
            while self.has_program_locks() {
                self.session.lost_lock_ended.notified().await;
            }
            self.tree.wait_for_abandoned_changes(self.group()).await;
            // This makes the kernel send the mapped pages that programs have changed, and the mount refuses them.
            self.tree.distrust_all_caches(self.group()).await;
            let fenced = self.tree.files.fence_unsaved(self.group()).await;
            self.host().start_over();
            fenced.iter().for_each(|file| self.tree.files.save_in_background(file));
            tracing::info!("no program has a lost lock: the mount takes changes again");
        }
    }

    fn has_program_locks(&self) -> bool {
        let state = self.table.state.lock();
        state.files.iter().any(|(target, file)| self.is_in_group(*target) && !file.programs.is_empty())
    }

    fn mark_all_lost(&self) {
        let mut holders = Vec::new();
        {
            let mut state = self.table.state.lock();
            let session = state.session(self.group());
            (session.losses, session.refreshed_token) = (session.losses + 1, 0);
            for (target, file) in state.files.iter_mut().filter(|(target, _)| self.is_in_group(**target)) {
                (file.host, file.token, file.returned_rev) = (Coverage::default(), 0, 0);
                file.recalls.clear();
                file.changed.send_replace(());
                holders.extend(file.programs.holders().map(|(pid, handle)| (target.file, pid, handle)));
            }
        }
        tracing::warn!(
            held = holders.len(),
            "this mount has lost its locks: it did not respond while another host waited, or an administrator evicted it"
        );
        for (count, (id, pid, handle)) in holders.into_iter().enumerate() {
            if let Ok(handle) = self.tree.files.handle(handle) {
                handle.mark_lock_lost();
            }
            if count < LOGGED_MAX {
                let file = self.tree.files.shared.names.path(id, self.tree.view.root);
                tracing::error!(
                    file,
                    pid,
                    "a program has lost its lock: the mount refuses all changes until it closes the file or ends"
                );
            }
        }
    }
}
