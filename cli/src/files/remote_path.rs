//! Paths in the cluster: how they are cleaned, joined and split.

use std::ffi::OsStr;

use anyhow::Result;
use gfs_client::fs::Gfs;
use gfs_proto::text::shell_quote;

use crate::exit::usage_error;

/// Removes repeated slashes, and slashes at the end, from a path.
pub(crate) fn normalize_path(path: &str) -> String {
    if !path.starts_with('/') {
        return path.to_owned();
    }
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    format!("/{}", names.join("/"))
}

/// A path in the cluster, from an argument that can also be a local path.
pub(crate) fn utf8_remote_path(argument: &OsStr) -> Result<&str> {
    argument.to_str().ok_or_else(|| {
        usage_error(format!("{}: paths in the cluster must be UTF-8", argument.to_string_lossy()))
    })
}

pub(crate) fn join_path(directory: &str, name: &str) -> String {
    if directory == "/" { format!("/{name}") } else { format!("{directory}/{name}") }
}

/// The last name of a path; empty for the root.
pub(crate) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// The error for a path that has to be a directory. If nothing is there, it says how to make one.
pub(crate) async fn not_a_directory_error(fs: &Gfs, path: &str) -> anyhow::Error {
    let is_there = fs.exists(normalize_path(path)).await.is_ok_and(|exists| exists);
    usage_error(match is_there {
        true => format!("{path} is not a directory"),
        false => {
            format!("there is no directory {path}: make it with `gfs mkdir -p {}`", shell_quote(path))
        }
    })
}

/// The full path of an entry that a search below `top` has found.
pub(crate) fn full_path(top: &str, found: &str) -> String {
    match (top, found) {
        (_, "/") => top.to_owned(),
        ("/", _) => found.to_owned(),
        _ => format!("{top}{found}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_slashes_are_removed() {
        for (path, expected) in [("//", "/"), ("/a//b/", "/a/b"), ("/", "/"), ("a//b", "a//b"), ("", "")] {
            assert_eq!(normalize_path(path), expected);
        }
    }
}
