//! Answers each kind of call of the kernel.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fuser::{
    AccessFlags, CopyFileRangeFlags, Errno, FallocateFlags, FileHandle, FileType, Filesystem, FopenFlags,
    INodeNo, InitFlags, IoctlFlags, KernelConfig, LockOwner, LockType, Mode, OpenAccMode, OpenFlags, Owner,
    PollEvents, PollNotifier, RenameFlags, ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyLock, ReplyLseek, ReplyOpen,
    ReplyPoll, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request, RequestId, SecurityContext, SetAttr,
    StatxAttr, StatxMask, Whence, WriteFlags, XattrFlags,
};
use gfs_client::fs::Remove;
use gfs_proto::locks::LockKind;
use gfs_proto::locks::ranges::Span;
use gfs_proto::trace;
use rustix::fs::OFlags;
use tokio::time::Instant;

use crate::attributes::conversion::{self, placeholder_attributes};
use crate::attributes::update::AttributeUpdate;
use crate::errno::{KernelResult, into_errno};
use crate::fuse::capabilities::negotiate;
use crate::fuse::directory_reply::{reply_names, reply_names_and_attributes};
use crate::fuse::dispatch::{FuseHandler, run_name_change};
use crate::fuse::flags::{cache_flags, sync_scope, to_open_flags};
use crate::fuse::lock_calls::KernelLock;
use crate::fuse::reply::{
    GENERATION, forget_unsent, reply_attributes, reply_data, reply_empty, reply_entry, reply_xattr,
};
use crate::killed::Order;
use crate::locks::Locks;
use crate::locks::calls::{self, Locker};
use crate::open_files::handles::{Access, Caching, ReportingCall};
use crate::open_files::inode::SaveScope;
use crate::operations::create::NewEntry;
use crate::operations::free_space;
use crate::operations::tree::{KernelEntry, Tree};
use crate::statistics::{MountStatistics, STATISTICS_ATTRIBUTE};

/// Longest name in bytes.
const NAME_BYTES_MAX: u32 = 255;
const _: () = assert!(NAME_BYTES_MAX as usize == gfs_proto::path::NAME_BYTES_MAX);

/// Implements calls that always fail, from a table of their arguments, their reply and their error.
macro_rules! refused_calls {
    ($($name:ident($($argument:ty),+) -> $reply:ty: $errno:ident;)+) => {
        $(fn $name(&self, _: &Request, $(_: $argument,)+ reply: $reply) {
            reply.error(Errno::$errno);
        })+
    };
}

impl Filesystem for FuseHandler {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        negotiate(config, self.has_local_locks)?;
        if config.capabilities().contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP) {
            self.read_access = Access::Read;
        }
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.answer("lookup", request, move |tree, caller| async move {
            // A name that is not UTF-8 can't exist in the cluster.
            let Ok(name) = conversion::utf8_name(&name) else { return reply.error(Errno::ENOENT) };
            if name.len() > NAME_BYTES_MAX as usize {
                return reply.error(Errno::ENAMETOOLONG);
            }
            let (id, began) = (tree.view.entry_id(parent), Instant::now());
            let find = async {
                match name {
                    // An NFS server looks up `.` and `..` to resolve the inode numbers in its file handles.
                    "." => tree.attributes(id, false).await,
                    ".." => tree.parent_of(id).await,
                    name => tree.look_up(caller, (id, name)).await,
                }
            };
            let send = |reply: ReplyEntry, shown| match shown {
                // A reply with inode number 0 makes the kernel cache briefly that the name is missing. That saves
                // calls, because programs look up a name several times before they create the file.
                Err(Errno::ENOENT) => {
                    let (missing, valid) =
                        (placeholder_attributes(INodeNo(0)), tree.record_missing((id, name), began));
                    reply.entry_with_ttls(&valid, &valid, &missing, GENERATION);
                }
                shown => reply_entry(&tree, reply, shown),
            };
            forget_unsent(&tree, tree.calls_on(id).run(caller, Order::Free, reply, find, send).await);
        });
    }
    fn forget(&self, _: &Request, ino: INodeNo, count: u64) {
        if let Some(tree) = self.tree.get() {
            tree.forget(tree.view.entry_id(ino), count);
        }
    }
    fn getattr(&self, request: &Request, ino: INodeNo, handle: Option<FileHandle>, reply: ReplyAttr) {
        // The kernel passes a handle only before a read or seek, not for `fstat`.
        let is_for_read = handle.is_some();
        self.answer("getattr", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let stat = tree.stat(caller, id, is_for_read);
            let send = |reply, shown| reply_attributes(&tree, reply, shown);
            tree.calls_that_describe(id).run(caller, Order::Free, reply, stat, send).await;
        });
    }
    fn statx(&self, request: &Request, ino: INodeNo, _: Option<FileHandle>, _: StatxMask, reply: ReplyStatx) {
        self.answer("statx", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let stat = tree.stat(caller, id, false);
            let send = |reply: ReplyStatx, shown: KernelResult<KernelEntry>| match shown {
                Ok(shown) => {
                    tree.record_answer(&shown);
                    let btime = Some(shown.entry.created);
                    let attributes = StatxAttr { btime, ..StatxAttr::from(shown.attributes) };
                    reply.statx(&shown.validity.attributes, &attributes);
                }
                Err(error) => reply.error(error),
            };
            tree.calls_that_describe(id).run(caller, Order::Free, reply, stat, send).await;
        });
    }
    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        unprivileged: bool,
        reply: ReplyAttr,
    ) {
        self.answer("setattr", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let update = AttributeUpdate {
                length: changes.size,
                mode: changes.mode.map(|mode| mode.bits().into()),
                owner: changes.uid.map(|owner| tree.view.users.apply(owner)),
                group: changes.gid.map(|group| tree.view.groups.apply(group)),
                accessed: changes.atime,
                modified: changes.mtime,
                unprivileged,
            };
            let change = async {
                match handle {
                    Some(_) => tree.set_attributes(id, update).await,
                    None => tree.set_attributes_by_name(id, update).await,
                }
            };
            let send =
                |reply, changed| reply_attributes(&tree, reply, tree.refuse_if_gone(caller, id, changed));
            tree.calls_on(id).run(caller, Order::BeforeLaterCalls, reply, change, send).await;
            // This reply gives the kernel a new modification time without making it drop its cached pages. It
            // would then miss changes by other hosts, so drop the pages here.
            if let Some(file) = tree.files.find(id) {
                file.drop_cached_pages();
            }
        });
    }

    fn readlink(&self, request: &Request, ino: INodeNo, reply: ReplyData) {
        self.answer("readlink", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let send = |reply: ReplyData, target: KernelResult<String>| match tree
                .refuse_if_gone(caller, id, target)
            {
                Ok(target) => reply.data(target.as_bytes()),
                Err(error) => reply.error(error),
            };
            tree.calls_on(id).run(caller, Order::Free, reply, tree.read_link(id), send).await;
        });
    }
    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        device: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.make(
            request,
            parent,
            name,
            None,
            NewEntry { kind, mode: mode.bits().into(), owner, device },
            reply,
        );
    }
    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let wanted = NewEntry { kind: FileType::Directory, mode: mode.bits().into(), owner, device: 0 };
        self.make(request, parent, name, None, wanted, reply);
    }
    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let wanted = NewEntry { kind: FileType::Symlink, mode: 0o777, owner, device: 0 };
        self.make(request, parent, name, Some(target.as_os_str()), wanted, reply);
    }
    fn link(&self, request: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.answer("link", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let parent = tree.view.entry_id(parent);
            let link = Box::pin(tree.link(caller, id, (parent, &name)));
            let send = |reply, linked| reply_entry(&tree, reply, linked);
            forget_unsent(&tree, run_name_change(&tree, caller, &[id, parent], reply, link, send).await);
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.answer("unlink", request, move |tree, caller| async move {
            let at = (tree.view.entry_id(parent), name.as_os_str());
            let remove = tree.remove(at, Remove::only_file);
            run_name_change(&tree, caller, &[at.0], reply, Box::pin(remove), reply_empty).await;
        });
    }
    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.answer("rmdir", request, move |tree, caller| async move {
            let at = (tree.view.entry_id(parent), name.as_os_str());
            let remove = tree.remove_directory(at);
            run_name_change(&tree, caller, &[at.0], reply, Box::pin(remove), reply_empty).await;
        });
    }
    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let name = name.to_owned();
        let new_name = new_name.to_owned();
        self.answer("rename", request, move |tree, caller| async move {
            let from = tree.view.entry_id(parent);
            let to = tree.view.entry_id(new_parent);
            let rename = tree.rename((from, &name), (to, &new_name), flags);
            run_name_change(&tree, caller, &[from, to], reply, Box::pin(rename), reply_empty).await;
        });
    }

    fn open(&self, request: &Request, ino: INodeNo, how: OpenFlags, _: bool, reply: ReplyOpen) {
        let access = if how.acc_mode() == OpenAccMode::O_RDONLY { self.read_access } else { Access::Write };
        let wanted = match how.acc_mode() {
            OpenAccMode::O_RDONLY => rustix::fs::Access::READ_OK,
            OpenAccMode::O_WRONLY => rustix::fs::Access::WRITE_OK,
            OpenAccMode::O_RDWR => rustix::fs::Access::READ_OK | rustix::fs::Access::WRITE_OK,
        };
        self.answer("open", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let open = tree.open(caller, id, access, wanted);
            let send = |reply: ReplyOpen, opened| match opened {
                Ok((handle, caching)) => {
                    reply.opened(FileHandle(handle), cache_flags(to_open_flags(how), caching))
                }
                Err(error) => reply.error(error),
            };
            if let Some(Ok((handle, _))) = tree.calls_on(id).run(caller, Order::Free, reply, open, send).await
            {
                tree.files.release_unused_handle(handle);
            }
        });
    }
    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        how: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let name = name.to_owned();
        let wanted = NewEntry { kind: FileType::RegularFile, mode: mode.bits().into(), owner, device: 0 };
        self.answer("create", request, move |tree, caller| async move {
            let parent = tree.view.entry_id(parent);
            let create = Box::pin(tree.create(caller, (parent, &name), &wanted, to_open_flags(how)));
            let send = |reply: ReplyCreate, created: KernelResult<(KernelEntry, u64)>| match created {
                Ok((made, handle)) => {
                    tree.record_answer(&made);
                    let handle = FileHandle(handle);
                    let how = cache_flags(to_open_flags(how), Caching::Drop);
                    reply.created(&made.validity.attributes, &made.attributes, GENERATION, handle, how);
                }
                Err(error) => reply.error(error),
            };
            let unsent = run_name_change(&tree, caller, &[parent], reply, create, send).await;
            if let Some(Ok((made, handle))) = unsent {
                tree.files.release_unused_handle(handle);
                tree.forget(made.entry.id, 1);
            }
        });
    }
    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.answer("read", request, move |tree, caller| async move {
            let read = async { tree.files.handle(handle.0)?.read(offset, size).await };
            tree.calls_on(tree.view.entry_id(ino)).run(caller, Order::Free, reply, read, reply_data).await;
        });
    }
    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        how: WriteFlags,
        opened: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (data, length) = (gfs_proto::buffer::copy_from_slice(data), data.len());
        // Pages of a mapped file are written at their offset, even if the file was opened to append.
        let opened = to_open_flags(opened);
        let is_page = how.contains(WriteFlags::FUSE_WRITE_CACHE);
        let appends = opened.contains(OFlags::APPEND) && !is_page;
        // For `O_SYNC` and `O_DSYNC`, sync only direct writes here: after a cached write, the kernel calls
        // `fsync`.
        let is_direct = !is_page && opened.intersects(OFlags::APPEND | OFlags::DIRECT);
        let synced = sync_scope(opened);
        let unprivileged = how.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        self.answer("write", request, move |tree, caller| async move {
            trace::with_timing(|timing| timing.add_bytes(length));
            let write = async {
                let handle = tree.files.handle(handle.0)?;
                if unprivileged {
                    tree.clear_set_id_bits(&handle.file).await?;
                }
                handle.write((!appends).then_some(offset), data).await?;
                match synced.filter(|_| is_direct) {
                    Some(what) => handle.save(ReportingCall::Write, what).await,
                    None => Ok(()),
                }
            };
            let send = |reply: ReplyWrite, written| match written {
                Ok(()) => reply.written(u32::try_from(length).unwrap_or(u32::MAX)),
                Err(error) => reply.error(error),
            };
            let changes_mode =
                unprivileged && tree.files.handle(handle.0).is_ok_and(|handle| handle.file.has_set_id_bits());
            let order = if changes_mode { Order::BeforeLaterCalls } else { Order::Free };
            tree.calls_on(tree.view.entry_id(ino)).run(caller, order, reply, write, send).await;
        });
    }
    fn flush(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        let locks = self.locks.clone();
        self.answer("flush", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            if let Some(locks) = Locks::if_used(&tree, &locks, id) {
                locks.begin_close(id, calls::LockOwner(owner.0));
            }
            let save = async {
                let handle = tree.files.handle(handle.0)?;
                match tree.closes_fast {
                    true => handle.close_fast(&tree.files).await,
                    false => handle.save(ReportingCall::Close, SaveScope::All).await,
                }
            };
            let save = async {
                let saved = save.await;
                if let Some(locks) = Locks::if_used(&tree, &locks, id) {
                    locks.end_close(id, handle.0);
                }
                saved
            };
            tree.calls_on(id).run(caller, Order::Free, reply, save, reply_empty).await;
        });
    }
    fn fsync(&self, request: &Request, ino: INodeNo, handle: FileHandle, only_data: bool, reply: ReplyEmpty) {
        let what = if only_data { SaveScope::Data } else { SaveScope::All };
        self.answer("fsync", request, move |tree, caller| async move {
            let save = async { tree.files.handle(handle.0)?.save(ReportingCall::Sync, what).await };
            tree.calls_on(tree.view.entry_id(ino)).run(caller, Order::Free, reply, save, reply_empty).await;
        });
    }
    fn release(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let locks = self.locks.clone();
        self.answer("release", request, move |tree, _| async move {
            tree.files.release_handle(handle.0);
            let id = tree.view.entry_id(ino);
            if let Some(locks) = Locks::if_used(&tree, &locks, id) {
                locks.release_handle(id, handle.0);
            }
            reply.ok();
        });
    }

    fn getlk(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        how: LockType,
        reply: ReplyLock,
    ) {
        let locker = Locker { owner: calls::LockOwner(owner.0), pid: 0, handle: handle.0 };
        let span = Span::inclusive(first, last);
        self.test_lock(request, KernelLock { inode, kind: LockKind::Fcntl, locker, span, how }, reply);
    }
    fn setlk(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        how: LockType,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let locker = Locker { owner: calls::LockOwner(owner.0), pid, handle: handle.0 };
        let span = Span::inclusive(first, last);
        self.set_lock(request, KernelLock { inode, kind: LockKind::Fcntl, locker, span, how }, waits, reply);
    }
    fn flock(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        how: LockType,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let locker = Locker { owner: calls::LockOwner(owner.0), pid, handle: handle.0 };
        let span = Some(Span::WHOLE);
        self.set_lock(request, KernelLock { inode, kind: LockKind::Flock, locker, span, how }, waits, reply);
    }
    fn interrupt(&self, _: &Request, request: RequestId) -> Result<(), Errno> {
        self.locks.interrupt(request.0);
        Ok(())
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        // Only plain `fallocate` is supported: the cluster can neither reserve space nor punch holes.
        if !mode.is_empty() {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let is_root = request.uid() == Some(0);
        self.answer("fallocate", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let allocate = tree.allocate(id, handle.0, offset, length, is_root);
            tree.calls_on(id).run(caller, Order::BeforeLaterCalls, reply, allocate, reply_empty).await;
        });
    }

    fn opendir(&self, request: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let number = self.next_listing.fetch_add(1, Ordering::Relaxed);
        let listings = self.listings.clone();
        self.answer("opendir", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let send = |reply: ReplyOpen, opened| match opened {
                Ok(listing) => {
                    listings.lock().insert(number, Arc::new(listing));
                    reply.opened(FileHandle(number), FopenFlags::empty());
                }
                Err(error) => reply.error(error),
            };
            tree.calls_on(id).run(caller, Order::Free, reply, tree.open_directory(caller, id), send).await;
        });
    }
    fn readdir(&self, request: &Request, ino: INodeNo, handle: FileHandle, from: u64, reply: ReplyDirectory) {
        let Some(listing) = self.open_listing(handle) else { return reply.error(Errno::EBADF) };
        self.answer("readdir", request, move |tree, caller| async move {
            reply_names(&tree, caller, &listing, ino, from, reply).await;
        });
    }
    fn readdirplus(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        from: u64,
        reply: ReplyDirectoryPlus,
    ) {
        let Some(listing) = self.open_listing(handle) else { return reply.error(Errno::EBADF) };
        self.answer("readdirplus", request, move |tree, caller| async move {
            reply_names_and_attributes(&tree, caller, &listing, ino, from, reply).await;
        });
    }
    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.listings.lock().remove(&handle.0);
        reply.ok();
    }
    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.answer("fsyncdir", request, move |tree, caller| async move {
            let save = async {
                // FUSE doesn't get `sync(2)` calls. As a substitute, `fsync` of the mount's root saves all files.
                if ino == INodeNo::ROOT {
                    return tree.files.save_all().await;
                }
                // Only new files in delegated directories need saving: other changes of names are already durable.
                tree.files.announce_new_files(Some(tree.view.entry_id(ino))).await;
                Ok(())
            };
            tree.calls_on(tree.view.entry_id(ino)).run(caller, Order::Free, reply, save, reply_empty).await;
        });
    }

    fn statfs(&self, request: &Request, ino: INodeNo, reply: ReplyStatfs) {
        self.answer("statfs", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let count = tree.block_counts_at(id);
            tree.calls_on(id)
                .run(caller, Order::Free, reply, count, |reply, counted| match counted {
                    Ok(blocks) => {
                        let all = blocks.all;
                        let free = blocks.free;
                        let size = free_space::BLOCK_BYTES;
                        let files = blocks.entries;
                        reply.statfs(all, free, free, files.all, files.free, size, NAME_BYTES_MAX, size);
                    }
                    Err(error) => reply.error(into_errno(error)),
                })
                .await;
        });
    }

    fn setxattr(
        &self,
        request: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        how: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let name = name.to_owned();
        let value = value.to_vec();
        self.answer("setxattr", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let change = tree.set_extended(id, &name, value, how);
            let send = |reply, set| reply_empty(reply, tree.refuse_if_gone(caller, id, set));
            tree.calls_on(id).run(caller, Order::BeforeLaterCalls, reply, change, send).await;
        });
    }
    fn getxattr(&self, request: &Request, ino: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        if name == STATISTICS_ATTRIBUTE {
            let _runtime = self.runtime.enter();
            let json = |tree: &Arc<Tree>| serde_json::to_vec(&MountStatistics::of(tree.door())).ok();
            return reply_xattr(reply, self.tree.get().and_then(json).ok_or(Errno::EAGAIN), room);
        }
        if name == crate::IDENTITY_ATTRIBUTE {
            let identity =
                |tree: &Arc<Tree>| format!("{} {}", tree.fs.cluster_id(), tree.view.entry_id(ino).raw());
            let value = self.tree.get().map(identity).map(String::into_bytes);
            return reply_xattr(reply, value.ok_or(Errno::EAGAIN), room);
        }
        let name = name.to_owned();
        self.answer("getxattr", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let read = tree.extended_value(id, &name);
            let send = |reply, value| reply_xattr(reply, tree.refuse_if_gone(caller, id, value), room);
            tree.calls_that_describe(id).run(caller, Order::Free, reply, read, send).await;
        });
    }
    fn listxattr(&self, request: &Request, ino: INodeNo, room: u32, reply: ReplyXattr) {
        let is_root = request.uid() == Some(0);
        self.answer("listxattr", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let list = tree.extended_names(id, is_root);
            let send = |reply, names| reply_xattr(reply, tree.refuse_if_gone(caller, id, names), room);
            tree.calls_that_describe(id).run(caller, Order::Free, reply, list, send).await;
        });
    }
    fn removexattr(&self, request: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.answer("removexattr", request, move |tree, caller| async move {
            let id = tree.view.entry_id(ino);
            let remove = tree.remove_extended(id, &name);
            let send = |reply, removed| reply_empty(reply, tree.refuse_if_gone(caller, id, removed));
            tree.calls_on(id).run(caller, Order::BeforeLaterCalls, reply, remove, send).await;
        });
    }

    // After the answer ENOSYS, the kernel handles these calls itself and does not send them again.
    refused_calls! {
        access(INodeNo, AccessFlags) -> ReplyEmpty: ENOSYS;
        lseek(INodeNo, FileHandle, u64, Whence) -> ReplyLseek: ENOSYS;
        copy_file_range(INodeNo, FileHandle, u64, INodeNo, FileHandle, u64, u64, CopyFileRangeFlags)
            -> ReplyCopyFileRange: ENOSYS;
        poll(INodeNo, FileHandle, PollEvents, Option<PollNotifier>) -> ReplyPoll: ENOSYS;
        tmpfile(INodeNo, Mode, Mode, OpenFlags, bool, Owner, &[SecurityContext<'_>]) -> ReplyCreate: ENOSYS;
        ioctl(INodeNo, FileHandle, IoctlFlags, u32, &[u8], u32) -> ReplyIoctl: ENOTTY;
    }
}
