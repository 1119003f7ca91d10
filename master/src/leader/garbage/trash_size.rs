//! The size of the trash, for operators: how much `gfs trash empty` would free. The leader adds up a small trash,
//! whose files may still get their final lengths. A large one has a total, or else is added up in steps.

use gfs_proto::Result;
use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_state::lookup::{read, trash_index};
use gfs_state::schema::command::ATTRIBUTES_LEVEL;
use parking_lot::Mutex;

use crate::leader::shared::context::Context;

/// Maximum number of deleted entries that one step adds up.
const STEP_ENTRIES: usize = 1000;

/// The total length of the deleted files that can still be restored.
#[derive(Default)]
pub(crate) struct TrashSize(Mutex<TrashSums>);

#[derive(Default)]
struct TrashSums {
    /// The total size of the trash; `None` until this leader has added up all deleted entries once.
    bytes: Option<u64>,
    /// The subtotal of the current pass: the size of the entries that have been added up so far.
    part: u64,
    next: Option<(UnixMs, EntryId)>,
}

impl TrashSize {
    pub(crate) fn bytes(&self) -> Option<u64> {
        self.0.lock().bytes
    }

    pub(crate) fn forget(&self) {
        *self.0.lock() = TrashSums::default();
    }

    pub(crate) fn add_up_next_page(&self, context: &Context) -> Result<()> {
        let view = context.log.view();
        // Wait until the directories' byte totals also include the files from before cluster version 2.
        if read::cluster_level(&*view)? < ATTRIBUTES_LEVEL || read::uncounted_entries(&*view)?.is_some() {
            return Ok(());
        }
        let after = self.0.lock().next;
        let now = context.clock.wall();
        let page = read::restorable_entries(&*view, now, &FilePath::root(), after, STEP_ENTRIES)?;
        if page.next.is_some()
            && let Some(total) = trash_index::total_bytes(&*view, now)?
        {
            *self.0.lock() = TrashSums { bytes: Some(total), ..TrashSums::default() };
            return Ok(());
        }
        let mut bytes: u64 = 0;
        for (_, entry) in &page.items {
            let below =
                if entry.is_directory() { read::directory_sums(&*view, entry.id)?.all_bytes() } else { 0 };
            bytes = bytes.saturating_add(entry.own_sums().bytes).saturating_add(below);
        }
        let mut size = self.0.lock();
        size.part = size.part.saturating_add(bytes);
        size.next = page.next;
        if size.next.is_none() {
            size.bytes = Some(std::mem::take(&mut size.part));
        }
        Ok(())
    }
}
