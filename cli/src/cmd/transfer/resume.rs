//! Continues an interrupted `put -r` or `get -r`.
//!
//! While a directory is transferred, its copy contains an empty marker file, whose name depends on the
//! source. The marker is removed at the end. If the same command finds its marker in an existing directory,
//! it continues that transfer and skips complete files. Without a marker it would store the source as a new
//! subdirectory.

use std::path::Path;

/// The name of the marker file for a source. `source` identifies the source, for example by host and path.
/// The name has the form of an unfinished upload's temporary name, so `get` skips the marker.
pub(crate) fn marker_name(prefix: &str, source: &[&[u8]]) -> String {
    // FNV-1a. The length of each part is hashed, too, so that the parts "ab", "c" and "a", "bc" give different names.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    for part in source {
        add(&(part.len() as u64).to_le_bytes());
        add(part);
    }
    format!("{prefix}{hash:016x}")
}

/// Whether a local path means the content of a directory: `dir/.`, `.` or `..`.
pub(crate) fn means_directory_content(path: &Path) -> bool {
    use std::os::unix::ffi::OsStrExt;
    let bytes = path.as_os_str().as_bytes();
    let end = bytes.iter().rposition(|byte| *byte != b'/').map_or(0, |last| last + 1);
    matches!(bytes[..end].rsplit(|byte| *byte == b'/').next(), Some(b"." | b".." | b""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resume_marker_depends_on_the_source() {
        let name = |parts: &[&[u8]]| marker_name(".gfs-put-", parts);
        assert_eq!(name(&[b"host", b"/a"]), name(&[b"host", b"/a"]));
        assert_ne!(name(&[b"host", b"/a"]), name(&[b"host/", b"a"]));
        assert!(gfs_client::is_unfinished(&name(&[b"host", b"/a"])));
    }

    #[test]
    fn dot_means_the_content_of_a_directory() {
        for path in [".", "..", "a/.", "a/./", "/"] {
            assert!(means_directory_content(Path::new(path)), "{path}");
        }
        for path in ["a", "a/", ".a", "a/b.", "..."] {
            assert!(!means_directory_content(Path::new(path)), "{path}");
        }
    }
}
