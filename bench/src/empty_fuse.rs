//! Measures how fast a program reads a file through FUSE from a file system that has nothing to do: it answers each
//! request with the same bytes in memory. No mount on this machine can be faster.

use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, Generation, INodeNo, KernelConfig, LockOwner,
    OpenFlags, ReplyAttr, ReplyData, ReplyEntry, Request, spawn_mount,
};

use crate::baselines::noise;

const FILE: INodeNo = INodeNo(2);
const REQUEST_BYTES: u32 = 1 << 20;
const FRESH: Duration = Duration::from_secs(3600);

struct Bare {
    bytes: u64,
    data: Vec<u8>,
}

impl Bare {
    fn attributes(&self, ino: INodeNo) -> FileAttr {
        let (kind, size) =
            if ino == FILE { (FileType::RegularFile, self.bytes) } else { (FileType::Directory, 0) };
        let time = SystemTime::UNIX_EPOCH;
        FileAttr {
            ino,
            size,
            blocks: size.div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind,
            perm: 0o755,
            nlink: 1,
            uid: rustix::process::geteuid().as_raw(),
            gid: rustix::process::getegid().as_raw(),
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

impl Filesystem for Bare {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        if let Err(nearest) = config.set_max_write(REQUEST_BYTES) {
            config.set_max_write(nearest).map_err(|_| io::ErrorKind::InvalidInput)?;
        }
        Ok(())
    }
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if name == "file" {
            reply.entry(&FRESH, &self.attributes(FILE), Generation(0));
        } else {
            reply.error(Errno::ENOENT);
        }
    }
    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&FRESH, &self.attributes(ino));
    }
    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        reply.data(&self.data[..left.min(size as usize).min(self.data.len())]);
    }
}

/// Mounts such a file system, and returns the speed that `read` measures with its file.
pub(crate) fn read(bytes: u64, read: impl FnOnce(&std::path::Path) -> Result<f64>) -> Result<f64> {
    let point = tempfile::tempdir()?;
    let mut config = Config::default();
    config.n_threads = Some(4);
    config.clone_fd = true;
    let served = spawn_mount(Bare { bytes, data: noise(REQUEST_BYTES as usize) }, point.path(), &config)?;
    // Read ahead as far as `gfs mount` does. By default the kernel reads ahead only 128 KiB.
    let device = std::fs::metadata(point.path())?.dev();
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    std::fs::write(format!("/sys/class/bdi/{major}:{minor}/read_ahead_kb"), "2048").ok();
    let speed = read(&point.path().join("file"));
    drop(served);
    speed
}
