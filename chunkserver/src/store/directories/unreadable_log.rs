//! Replaces a file of the log that stays unreadable, although its disk works, by a copy of what can be read.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::files::create_temporary;

use crate::store::files::Files;
use crate::store::formats::identity;
use crate::store::log::segment::{Segment, Segments, segment_path};
use crate::store::paths::KEPT_EXTENSION;
use crate::store::types::error::is_device_error;

/// How often a file is read before its unreadable parts count as lost, and the pause after each attempt.
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 500 });

/// Keeps each replaced file under another name, so that the file system doesn't reuse its bad sectors. `life` is the log's random id.
pub(super) fn replace_unreadable_segments(
    files: &dyn Files,
    directory: &Path,
    segments: &mut Segments,
    life: u64,
) -> io::Result<()> {
    // Guard outage_taken_for_loss: the device must read another file after each failure.
    let check_device = || files.read_from_device(&directory.join(identity::NAME), &mut [0], 0).map(drop);
    for (index, segment) in segments {
        if !stays_unreadable(segment, check_device)? {
            continue;
        }
        let path = segment_path(directory, *index);
        tracing::error!(path = %path.display(), "a file of the log stays unreadable: using the parts that can be read. \
            Check the disk, and run `gfs fsck`");
        let temporary = path.with_extension("new");
        let copy = create_temporary(files, &temporary)?;
        copy.write_at(&segment.readable_parts(life, check_device)?, 0)?;
        copy.sync_all()?;
        // Link instead of renaming, so that a crash never leaves the file missing. The recovery also works if the link fails.
        files.link(&path, &path.with_extension(format!("{life:016x}.{KEPT_EXTENSION}"))).unwrap_or_default();
        files.rename(&temporary, &path)?;
        files.sync_directory(directory)?;
        *segment = Arc::new(Segment::open(files, &path)?);
    }
    Ok(())
}

fn stays_unreadable(segment: &Segment, check_device: impl Fn() -> io::Result<()>) -> io::Result<bool> {
    for _ in 0..ATTEMPTS {
        match segment.read_all() {
            Err(error) if is_device_error(&error) => {}
            read => return read.map(|_| false),
        }
        check_device()?;
        std::thread::sleep(PAUSE);
    }
    Ok(true)
}
