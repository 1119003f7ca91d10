//! Explains why a server may not use a data directory: usually, somebody ran the server as another user before.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::store::paths::chunk_directory;

/// Maximum number of files whose owners are checked.
const FILES_MAX: usize = 10_000;

/// Says which file belongs to another user, and what to do.
pub(crate) fn explain_permission_denied(directory: &Path) -> String {
    let us = rustix::process::geteuid().as_raw();
    let user = user_name(us);
    match find_file_of_other_user(directory, us) {
        Some((path, owner)) if !directory.exists() => format!(
            "permission denied: this server runs as {user}, and can't create {} in {}, which belongs to {}: if the directory's disk is not mounted, mount it; \
             otherwise create the directory as root, and give it to {user} with `chown`",
            directory.display(),
            path.display(),
            user_name(owner)
        ),
        Some((path, owner)) => format!(
            "permission denied: {} belongs to {}, and this server runs as {user}: run `chown -R {user} {}`",
            path.display(),
            user_name(owner),
            directory.display()
        ),
        None => format!("permission denied to {user}, the user of this server: check the permissions"),
    }
}

/// The first file in a data directory that `us` does not own, and its owner. If the directory does not exist, checks
/// its nearest existing ancestor instead.
fn find_file_of_other_user(directory: &Path, us: u32) -> Option<(PathBuf, u32)> {
    let top = directory.ancestors().find(|path| path.symlink_metadata().is_ok())?;
    let inside =
        if top == directory { vec![directory.to_owned(), chunk_directory(directory)] } else { Vec::new() };
    let files = inside.iter().filter_map(|parent| fs::read_dir(parent).ok()).flatten().flatten();
    let files = files.take(FILES_MAX).map(|file| file.path());
    std::iter::once(top.to_owned()).chain(files).find_map(|path| {
        let owner = path.symlink_metadata().ok()?.uid();
        (owner != us).then_some((path, owner))
    })
}

/// The name of a local user, or else the number.
fn user_name(user: u32) -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let name = users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(user)).then(|| name.to_owned())
    });
    name.unwrap_or_else(|| format!("user {user}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_another_user_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let chunks = chunk_directory(directory.path());
        fs::create_dir(&chunks).unwrap();
        fs::write(chunks.join("c1"), "x").unwrap();
        let us = rustix::process::geteuid().as_raw();
        assert_eq!(find_file_of_other_user(directory.path(), us), None);
        // For another user, the directory itself is foreign, and so is the parent of one that does not exist.
        let missing = directory.path().join("a/b");
        for path in [directory.path(), &missing] {
            assert_eq!(find_file_of_other_user(path, us + 1), Some((directory.path().to_owned(), us)));
        }
    }

    #[test]
    fn users_are_named_as_in_the_list_of_users() {
        assert_eq!(user_name(0), "root");
        assert_eq!(user_name(4_000_000_000), "user 4000000000");
    }
}
