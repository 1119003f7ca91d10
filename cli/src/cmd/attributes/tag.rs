//! `gfs tag`

use anyhow::{Result, ensure};
use gfs_client::fs::{EntryId, Gfs};
use gfs_gateway::object_metadata::ObjectMetadata;
use gfs_proto::text::escape_controls;

use crate::args::Tag;
use crate::connection::session::Session;
use crate::exit::usage_error;
use crate::files::remote_path::normalize_path;
use crate::output::results::FileResult;

pub(crate) async fn run(session: &Session, args: &Tag) -> Result<()> {
    let path = normalize_path(&args.path);
    let ObjectMetadata { content_type, tags } = change(&session.fs, args, &path, None).await?;
    session.print(&FileResult::Tags { path: &path, content_type: &content_type, tags: &tags }, || {
        let mut lines = vec![format!("content type: {}", escape_controls(&content_type))];
        lines.extend(tags.iter().map(|(name, value)| escape_controls(&format!("{name}={value}"))));
        lines.join("\n")
    })
}

/// Returns the metadata after the change.
pub(crate) async fn change(
    fs: &Gfs,
    args: &Tag,
    path: &str,
    expected: Option<EntryId>,
) -> Result<ObjectMetadata> {
    let (mut metadata, file) = ObjectMetadata::read(fs, path).await?;
    ensure!(expected.is_none_or(|id| id == file.id), "{path} was replaced meanwhile: try again");
    metadata.tags.retain(|name, _| !args.remove.contains(name));
    for tag in &args.tags {
        let (name, value) = tag
            .split_once('=')
            .ok_or_else(|| usage_error(format!("{tag:?} is invalid: write NAME=VALUE")))?;
        metadata.tags.insert(name.to_owned(), value.to_owned());
    }
    if let Some(content_type) = &args.content_type {
        metadata.content_type.clone_from(content_type);
    }
    metadata.clone().store(fs, &file).await.map_err(|error| error.named(path))?;
    Ok(metadata)
}
