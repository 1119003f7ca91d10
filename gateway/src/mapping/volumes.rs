//! Volumes and buckets. A volume can be a bucket, or hold buckets. One inside of a bucket can only be read: objects are
//! staged in their bucket, and no rename leads from there into a volume.

use gfs_client::fs::Gfs;
use hyper::StatusCode;
use s3s::{S3Error, S3Result};

use crate::error::{custom_error, key_is_in_volume};
use crate::mapping::object_paths::ObjectAddress;

/// The paths of the volumes inside of a bucket. Sends no message.
fn volumes_inside(fs: &Gfs, bucket: &str) -> impl Iterator<Item = String> {
    fs.known_volumes().into_iter().map(|volume| volume.path).filter(move |path| is_below(path, bucket))
}

pub(crate) fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// Refuses to change an object in a volume inside of its bucket.
pub(crate) fn check_changeable(fs: &Gfs, address: &ObjectAddress) -> S3Result<()> {
    let holds_key = |volume: &String| {
        let path = address.path();
        path == *volume || is_below(&path, volume)
    };
    // Guard key_in_volume: small objects would be stored, and large ones refused after their upload.
    match volumes_inside(fs, &address.bucket).find(holds_key) {
        Some(volume) => Err(key_is_in_volume(&format!("the volume {volume}"))),
        None => Ok(()),
    }
}

/// Refuses to delete a bucket that contains a volume.
pub(crate) fn check_holds_no_volume(fs: &Gfs, bucket: &str) -> S3Result<()> {
    volumes_inside(fs, bucket).next().map_or(Ok(()), |volume| Err(bucket_holds_volume(&volume)))
}

pub(crate) fn bucket_holds_volume(volume: &str) -> S3Error {
    let text = format!(
        "the bucket can't be deleted while {volume} is a volume (a metadata volume): see `gfs volume remove --help`"
    );
    custom_error("BucketHoldsVolume", StatusCode::CONFLICT, text)
}
