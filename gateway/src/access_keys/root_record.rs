//! The record of which key is the root key.

use gfs_client::fs::{Changes, Gfs, New, Result};

use crate::error::if_present;
use crate::mapping::stored_metadata::{decode_record, encode_record};

/// Not the directory of the keys, which the first `Deny` of a policy replaces.
const DIRECTORY: &str = "/.gfs";
/// The extended attribute of [`DIRECTORY`] with the id of the root key.
const RECORD: &str = "trusted.gfs.root-key";

pub(crate) async fn record_id(fs: &Gfs, id: &str) -> Result<()> {
    fs.make(DIRECTORY, New::directory().parents()).await?;
    fs.change(DIRECTORY, Changes::new().extended(RECORD, encode_record(&id))).await.map(drop)
}

pub(crate) async fn recorded_id(fs: &Gfs) -> Result<Option<String>> {
    let directory = if_present(fs.attributes_with_extended(DIRECTORY, &[RECORD]).await)?;
    Ok(directory.and_then(|directory| decode_record(&directory, RECORD)))
}
