//! The ten newest files of a log, `0000000001.EXTENSION` and so on, in a private directory. They never fill a disk. No
//! state is kept between writes, so operators can move or delete the files at any time.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub const FILES_MAX: usize = 10;

#[derive(Clone, Debug)]
pub struct RotatingFiles {
    pub directory: PathBuf,
    pub extension: &'static str,
    pub file_bytes_max: u64,
    /// The space that the server keeps free for its own stores.
    pub headroom_bytes: u64,
}

impl RotatingFiles {
    /// Opens the newest file to append this many bytes. If it is too full, begins the next one and removes the oldest.
    pub fn open_with_room(&self, bytes: u64) -> io::Result<File> {
        match fs::DirBuilder::new().mode(0o700).create(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        self.check_disk_has_room()?;
        let numbers = self.file_numbers()?;
        let mut newest = numbers.last().copied().unwrap_or(1);
        let length = fs::metadata(self.path_of(newest)).map_or(0, |file| file.len());
        if length > 0 && length + bytes > self.file_bytes_max {
            newest = newest.saturating_add(1);
            for old in numbers.iter().rev().skip(FILES_MAX - 1) {
                fs::remove_file(self.path_of(*old))?;
            }
        }
        File::options().read(true).append(true).create(true).mode(0o600).open(self.path_of(newest))
    }

    /// Fails if the disk has less than twice `headroom_bytes` free. So a log never fills the disk so far that the server
    /// refuses changes.
    fn check_disk_has_room(&self) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        let headroom = self.headroom_bytes.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 10);
        if disk.f_bavail.saturating_mul(disk.f_frsize) < 2 * headroom {
            return Err(io::Error::other("the disk is nearly full"));
        }
        Ok(())
    }

    pub fn path_of(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number:010}.{}", self.extension))
    }

    /// The numbers of the files, in ascending order. Files with other names are ignored.
    pub fn file_numbers(&self) -> io::Result<Vec<u64>> {
        let number_of = |path: &Path| {
            let number = path.file_stem()?.to_str()?.parse().ok()?;
            (self.path_of(number) == path).then_some(number)
        };
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            numbers.extend(number_of(&entry?.path()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }
}
