//! Uploads in parts. Each part is written at its final offset in a hidden file, so nothing is copied at the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use gfs_client::fs::{File, Gfs, NewFile};

use super::api::path::Path;
use super::api::{Error, MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use super::attributes::e_tag_of;
use super::error::{convert_error, generic, is_missing};
use super::put_result;

#[derive(Debug)]
pub(super) struct Upload {
    fs: Gfs,
    location: Path,
    /// `None` once the upload is completed or aborted.
    file: Option<NewFile>,
    next_offset: u64,
    /// Parts that are being written, have failed, or were dropped.
    unwritten_parts: Arc<AtomicUsize>,
}

impl Upload {
    pub(super) fn new(fs: Gfs, location: Path, file: NewFile) -> Self {
        Self { fs, location, file: Some(file), next_offset: 0, unwritten_parts: Arc::default() }
    }
}

fn already_ended(location: &Path) -> Error {
    generic(format!("the upload of {location} is already completed or aborted: begin a new one"))
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let file: Option<File> = self.file.as_deref().cloned();
        let location = self.location.clone();
        let offset = self.next_offset;
        self.next_offset += data.content_length() as u64;
        let unwritten_parts = self.unwritten_parts.clone();
        unwritten_parts.fetch_add(1, Ordering::SeqCst);
        async move {
            let file = file.ok_or_else(|| already_ended(&location))?;
            file.write_at(offset, Bytes::from(data))
                .await
                .map_err(|error| convert_error(error, &location))?;
            unwritten_parts.fetch_sub(1, Ordering::SeqCst);
            Ok(())
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let location = &self.location;
        // The object would have zeros in the place of these parts.
        let unwritten = self.unwritten_parts.load(Ordering::SeqCst);
        if unwritten > 0 {
            return Err(generic(format!(
                "{location} lacks {unwritten} of its parts, so the upload can't be completed: await all parts first, or abort the upload"
            )));
        }
        let file = self.file.take().ok_or_else(|| already_ended(location))?;
        let stored = file.finish().await.map_err(|error| convert_error(error, location))?;
        Ok(put_result(e_tag_of(&stored)))
    }

    async fn abort(&mut self) -> Result<()> {
        let Some(file) = self.file.take() else { return Ok(()) };
        // Dropping the file only starts its removal, which the end of the program can cut short.
        match self.fs.remove(file.id()).forever().await {
            Err(error) if !is_missing(&error) => Err(convert_error(error, &self.location)),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
