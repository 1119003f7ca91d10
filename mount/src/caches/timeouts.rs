//! How long the kernel and the mount may answer from their caches.

use std::time::Duration;

/// How long the kernel may use attributes and names without asking again. Changes through this mount are
/// visible at once.
pub(crate) const FRESH: Duration = Duration::from_secs(1);
/// How long the kernel may assume that a name is still missing.
pub(crate) const MISSING: Duration = Duration::from_millis(100);
const _: () = assert!(MISSING.as_millis() <= FRESH.as_millis());
