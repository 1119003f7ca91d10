//! Reads the file of a share link.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gfs_types::access::LinkSecret;
use gfs_types::id::ChunkIndex;
use gfs_types::pb;

use crate::connect::open_and_close::connect_with_link;
use crate::file::open_file::OpenFile;
use crate::file::read::read_range;
use crate::fs::{Cause, EntryId, Masters, Result, run_read};
use crate::state::file_state::FileEnd;
use crate::values::client_options::Options;

/// Maximum length of one read.
const READ_BYTES_MAX: u64 = 64 << 20;

/// The file of a share link, with a connection of its own that needs no token. Clones share it.
#[derive(Clone)]
pub struct SharedFile {
    file: OpenFile,
    about: Arc<pb::OpenLinkReply>,
}

impl fmt::Debug for SharedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SharedFile({})", self.about.id)
    }
}

/// The masters refuse the secret of an ended link like an unknown token.
fn gone_if_refused(error: Cause) -> Cause {
    let is_refused = matches!(error, Cause::NotLoggedIn { .. } | Cause::Denied { .. });
    if is_refused { Cause::NotFound { what: "the file of this share link".to_owned() } } else { error }
}

impl SharedFile {
    /// Opens the file of a link. `patience` is as for [`Connect::patience`](crate::fs::Connect::patience).
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the link has ended, is paused, or is unknown.
    pub async fn open(masters: impl Into<Masters>, link: &LinkSecret, patience: Duration) -> Result<Self> {
        let masters = masters.into().0;
        let open = async {
            let core = connect_with_link(&masters, Options { patience, ..Options::default() }, link).await?;
            let ask = rpc!(sharing.open_link(pb::OpenLinkRequest {}));
            let about = core.masters.ask_upgraded_leader(ask).await?;
            let file = OpenFile::by_id(&core, EntryId::from_raw(about.file));
            if about.length > 0 {
                core.locate_chunks(&file.state, ChunkIndex::default(), patience).await?;
                file.state.update_end(FileEnd { length: about.length, ..FileEnd::default() });
            }
            Ok(Self { file, about: Arc::new(about) })
        };
        run_read("", async { open.await.map_err(gone_if_refused) }).await
    }

    /// The id of the link. Its content never changes.
    pub fn id(&self) -> &str {
        &self.about.id
    }
    /// The last name in the file's path.
    pub fn name(&self) -> &str {
        &self.about.name
    }
    /// The length of the file.
    pub fn length(&self) -> u64 {
        self.about.length
    }
    /// When the file was last written.
    pub fn modified(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.about.modified_ns.try_into().unwrap_or(0))
    }

    /// Reads up to `length` bytes, at most 64 MiB. Each call also asks the masters, so read some MiB at a time.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the link has ended or is paused.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let OpenFile { core, state, .. } = &self.file;
        let end = offset.saturating_add((length as u64).min(READ_BYTES_MAX)).min(self.length());
        let read = async {
            let bytes = read_range(core, state, offset..end.max(offset)).await;
            // Guard link_serves_new_content: a link ends before its file can be written, so ask after the read.
            core.locate_page_of_chunks(state, ChunkIndex::default(), 1, core.timeout()).await?;
            bytes
        };
        run_read("", async { read.await.map_err(gone_if_refused) }).await
    }
}
