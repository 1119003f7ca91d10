//! Buckets and keys as paths: a bucket is a directory, and its keys are the paths below it.

use gfs_client::is_unfinished;
use gfs_proto::path::FilePath;
use s3s::path::check_bucket_name;
use s3s::{S3Result, s3_error};

/// The hidden directory for unfinished uploads in each bucket. It contains no objects.
pub(crate) const UPLOADS: &str = ".gfs-uploads";

/// The directory whose subdirectories are the buckets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BucketRoot(FilePath);

impl BucketRoot {
    pub(crate) fn new(path: FilePath) -> Self {
        Self(path)
    }
    pub(crate) fn path(&self) -> &str {
        self.0.as_str()
    }
    pub(crate) fn bucket_path(&self, name: &str) -> String {
        format!("{}/{name}", self.path().trim_end_matches('/'))
    }
    pub(crate) fn address_of(&self, bucket: &str, key: &str) -> ObjectAddress {
        ObjectAddress { bucket: self.bucket_path(bucket), key: key.to_owned() }
    }
}

pub fn is_bucket_name(name: &str) -> bool {
    check_bucket_name(name)
}

/// Refuses the prefix of a rule if it would select nothing, or not what its author means.
pub(crate) fn check_prefix_of_rule(prefix: &str) -> S3Result<()> {
    let directories = prefix.rsplit_once('/').map(|(directories, _)| directories.split('/'));
    if directories.into_iter().flatten().any(|name| ["", ".", ".."].contains(&name)) {
        return Err(s3_error!(
            InvalidArgument,
            "the rule's prefix can never match a key: write it like `tmp/`, without a leading slash, `//` or `./`"
        ));
    }
    if prefix.contains('*') {
        return Err(s3_error!(NotImplemented, "a rule's prefix must not contain wildcards: leave out the *"));
    }
    Ok(())
}

/// As in MinIO, `/a//b` means `a/b`. This is for keys in headers and bodies; s3s does the same to the key in a URL.
pub(crate) fn normalize_key(key: &str) -> String {
    let names: Vec<&str> = key.split('/').filter(|name| !name.is_empty()).collect();
    if !key.starts_with('/') || names.is_empty() {
        return key.to_owned();
    }
    format!("{}{}", names.join("/"), if key.ends_with('/') { "/" } else { "" })
}

pub(crate) fn is_hidden_name(name: &str) -> bool {
    name == UPLOADS || is_unfinished(name)
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ObjectAddress {
    /// The path of the bucket.
    pub(crate) bucket: String,
    pub(crate) key: String,
}

impl ObjectAddress {
    /// The path of the object's file, or of its directory if the key ends with a slash.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.bucket, self.key.strip_suffix('/').unwrap_or(&self.key))
    }
    /// Whether the key ends with a slash. Such an object is empty, and represents a directory.
    pub(crate) fn is_directory(&self) -> bool {
        self.key.ends_with('/')
    }
    /// The paths of the directories between the bucket and the object, the highest first.
    pub(crate) fn parent_paths(&self) -> Vec<String> {
        let key = self.key.strip_suffix('/').unwrap_or(&self.key);
        key.match_indices('/').map(|(end, _)| format!("{}/{}", self.bucket, &key[..end])).collect()
    }

    /// Checks whether an object with this key can be written.
    pub(crate) fn validate_key(&self) -> S3Result<()> {
        if self.key.split('/').any(is_hidden_name) {
            return Err(s3_error!(
                InvalidArgument,
                "the key contains a name reserved for unfinished uploads"
            ));
        }
        let rule = |rule| s3_error!(InvalidArgument, "the key is not a valid path: {rule}");
        FilePath::parse(&self.path()).map(drop).map_err(rule)
    }
    pub(crate) fn can_exist(&self) -> bool {
        self.validate_key().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(key: &str) -> ObjectAddress {
        BucketRoot::new(FilePath::root()).address_of("b", key)
    }

    #[test]
    fn keys_are_paths_below_their_bucket() {
        assert_eq!(address("a/b c/d").path(), "/b/a/b c/d");
        assert_eq!(address("a/b c/d").parent_paths(), ["/b/a", "/b/a/b c"]);
        assert_eq!(
            (address("a/b/").path(), address("a/b/").parent_paths()),
            ("/b/a/b".into(), vec!["/b/a".to_owned()])
        );
        let root = BucketRoot::new(FilePath::parse("/s3/data").unwrap());
        assert_eq!(root.address_of("b", "a").path(), "/s3/data/b/a");
    }

    #[test]
    fn leading_slashes_are_dropped_but_leave_a_key() {
        assert_eq!(["/a", "//a//b/", "a//b", "/", ""].map(normalize_key), ["a", "a/b/", "a//b", "/", ""]);
    }

    #[test]
    fn rules_need_a_prefix_that_keys_can_have() {
        for prefix in ["/", "/tmp/", "tmp//", "./tmp", "a/../b", "tmp/*"] {
            assert!(check_prefix_of_rule(prefix).is_err(), "{prefix:?}");
        }
        for prefix in ["", "tmp", "tmp/", ".", "a/..", ".git/a"] {
            assert!(check_prefix_of_rule(prefix).is_ok(), "{prefix:?}");
        }
    }

    #[test]
    fn keys_that_are_no_valid_paths_are_refused() {
        let long = "x".repeat(256);
        for key in [
            "a//b",
            "/a",
            "/",
            "a/../b",
            ".",
            "./a",
            &long,
            "a\0b",
            ".gfs-uploads/a",
            "a/.gfs-put-0123456789abcdef",
        ] {
            assert!(address(key).validate_key().is_err(), "{key:?}");
        }
        for key in ["a", "a/", "...", "a b/\u{1}", ".gfs", "x/.gfs-put-1"] {
            assert!(address(key).validate_key().is_ok(), "{key:?}");
        }
    }
}
