//! Reads and changes the tags and the content type of a file, for the shell and the web UI.

use std::collections::BTreeMap;

use gfs_client::fs::{Attributes, Cause, Changes, Gfs, Result};

use crate::mapping::content_type::{UNKNOWN, from_extension};
use crate::mapping::stored_metadata::{
    CONTENT, ContentRecord, HEADERS, StoredHeaders, TAGS, decode_record, encode_record,
};
use crate::operations::tagging::{OBJECT_TAGS_MAX, validate_tags};

/// A type and a subtype have at most 127 characters each (RFC 6838).
const TYPE_BYTES_MAX: usize = 255;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectMetadata {
    pub content_type: String,
    pub tags: BTreeMap<String, String>,
}

impl ObjectMetadata {
    fn of(file: &Attributes) -> Self {
        let guess = from_extension(&file.name).filter(|_| ContentRecord::stored_with(file).is_none());
        let stored = StoredHeaders::stored_with(file).content_type;
        Self {
            content_type: stored.unwrap_or_else(|| guess.unwrap_or(UNKNOWN).to_owned()),
            tags: decode_record(file, TAGS).unwrap_or_default(),
        }
    }

    /// Also returns the file, for [`Self::store`].
    pub async fn read(fs: &Gfs, path: &str) -> Result<(Self, Attributes)> {
        let file = fs.attributes_with_extended(path, &[CONTENT, HEADERS, TAGS]).await?;
        if !file.is_file() {
            return Err(Cause::bad_argument(format!(
                "{path} is not a file: only files have tags and a content type"
            ))
            .into());
        }
        Ok((Self::of(&file), file))
    }

    /// Stores what differs from `file`. Its ETag and its other headers stay.
    pub async fn store(self, fs: &Gfs, file: &Attributes) -> Result<()> {
        let (Self { content_type, tags }, old) = (self, Self::of(file));
        let tags = validate_tags(tags.into_iter().collect(), OBJECT_TAGS_MAX).map_err(|error| {
            Cause::bad_argument(error.message().unwrap_or("the tags are too many or too long").to_owned())
        })?;
        if content_type != old.content_type {
            let is_header = content_type.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
            if !is_header || !content_type.contains('/') || content_type.len() > TYPE_BYTES_MAX {
                return Err(Cause::bad_argument(format!(
                    "{content_type:?} is not a valid content type: write one like text/plain"
                ))
                .into());
            }
            let headers =
                StoredHeaders { content_type: Some(content_type), ..StoredHeaders::stored_with(file) };
            let changes = headers.add_to(Changes::new());
            // An outdated record would hide the new headers.
            fs.change(
                file,
                if ContentRecord::is_outdated(file) { ContentRecord::clear(changes) } else { changes },
            )
            .await?;
        }
        if tags != old.tags {
            fs.set_extended(file, TAGS, encode_record(&tags)).await?;
        }
        Ok(())
    }
}
