//! Looks at the directory in which a volume's mount leaves the changes that it could not save.

use std::path::Path;

/// `gfs mount` makes a directory for the cluster, and in that one for the user.
const DEPTH_MAX: u32 = 3;

pub(super) fn count_files(directory: &Path) -> usize {
    count_below(directory, DEPTH_MAX)
}

fn count_below(directory: &Path, depth: u32) -> usize {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    // No mount stores a file with an extension, such as one that was not written to its end.
    let count = |path: &Path| match path.is_dir() {
        true => depth.checked_sub(1).map_or(0, |depth| count_below(path, depth)),
        false => usize::from(path.extension().is_none()),
    };
    entries.map(|path| count(&path)).sum()
}

/// Removes no file, and so no directory that has one.
pub(super) fn remove_empty_directories(directory: &Path) {
    remove_empty_below(directory, DEPTH_MAX);
}

fn remove_empty_below(directory: &Path, depth: u32) {
    if let Some(depth) = depth.checked_sub(1) {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            remove_empty_below(&entry.path(), depth);
        }
    }
    std::fs::remove_dir(directory).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsaved_changes_outlast_the_clean_up() {
        let node = tempfile::tempdir().unwrap();
        let volume = node.path().join("v");
        let file = volume.join("cluster/user-v/1-7");
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "changes").unwrap();
        remove_empty_directories(&volume);
        assert_eq!(count_files(&volume), 1);
        std::fs::remove_file(file).unwrap();
        remove_empty_directories(&volume);
        assert!(count_files(&volume) == 0 && !volume.exists());
    }
}
