//! Puts this release's `gfs` on the node, where an older mounter finds it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::node::directories::{if_present, make_parent, unfinished};

/// The size of the pieces in which two programs are compared.
const PIECE_BYTES: u64 = 1 << 20;

/// Running mounts keep the file that they were started from.
pub(super) fn copy_if_different(program: &Path, copy: &Path) -> io::Result<()> {
    if let Some(old) = if_present(File::open(copy))?
        && is_same(&File::open(program)?, &old)?
    {
        return Ok(());
    }
    make_parent(copy)?;
    let new = unfinished(copy);
    std::fs::copy(program, &new)?;
    File::open(&new)?.sync_all()?;
    std::fs::rename(new, copy)
}

fn is_same(one: &File, other: &File) -> io::Result<bool> {
    let next_piece = |file: &File| {
        let mut piece = Vec::new();
        file.take(PIECE_BYTES).read_to_end(&mut piece).map(|_| piece)
    };
    loop {
        let piece = next_piece(one)?;
        if piece != next_piece(other)? {
            return Ok(false);
        }
        if piece.is_empty() {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_another_program_replaces_the_copy() {
        let directory = tempfile::tempdir().unwrap();
        let (program, copy) = (directory.path().join("gfs"), directory.path().join("node/gfs"));
        let install = |content: &str| {
            std::fs::write(&program, content).unwrap();
            copy_if_different(&program, &copy).unwrap();
            assert_eq!(std::fs::read_to_string(&copy).unwrap(), content);
            copy.metadata().unwrap().ino()
        };
        let first = install("one");
        assert_eq!(install("one"), first);
        assert_ne!(install("one more"), first);
    }
}
