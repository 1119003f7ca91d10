//! What a mount has acknowledged as stored survives the mount, and what another host does.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::time::Duration;

use gfs_client::fs::Changes;
use gfs_tests::{Cluster, DiskFault, DiskOperation, Mounted, Need, Shape, TIMEOUT, eventually, require};
use rustix::fs::{FallocateFlags, OFlags, fallocate};

use crate::availability::master_disks::start_with_failing_disks;

/// Not `OFlags::DSYNC`, which is `O_SYNC`.
const O_DSYNC: OFlags = OFlags::from_bits_retain(0o10000);
const BLOCK: usize = 4096;

#[repr(align(4096))]
struct Block([u8; BLOCK]);

/// A way to ask that writes are stored: flags of the mount, flags of `open`, and a call after the writes.
type Sync = (&'static [&'static str], OFlags, fn(&File));

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_sync_survives_a_killed_mount() {
    require!(Need::Fuse);
    let syncs: [Sync; 6] = [
        (&[], OFlags::SYNC, |_| ()),
        (&[], O_DSYNC, |_| ()),
        (&["-o", "sync"], OFlags::empty(), |_| ()),
        (&[], OFlags::empty(), |file| file.sync_all().unwrap()),
        (&[], OFlags::empty(), |file| file.sync_data().unwrap()),
        (&[], OFlags::empty(), |file| drop(file.try_clone().unwrap())),
    ];
    let ways = [OFlags::empty(), OFlags::APPEND, OFlags::DIRECT, OFlags::APPEND | OFlags::DIRECT];
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let mut lost = Vec::new();
    for (number, (options, flags, sync)) in syncs.into_iter().enumerate() {
        let mounted = Mounted::new(&cluster, &format!("mount-{number}"), options).unwrap();
        let name = |way: OFlags| format!("{number}-{}", way.bits());
        let write = |way: OFlags| {
            let mut open = OpenOptions::new();
            open.write(true).create(true).custom_flags((flags | way).bits().cast_signed());
            let mut file = open.open(mounted.point().join(name(way))).unwrap();
            (0..3).for_each(|_| file.write_all(&Block([7; BLOCK]).0).unwrap());
            sync(&file);
            file
        };
        let files = ways.map(write);
        mounted.kill().unwrap();
        drop(files);
        for way in ways {
            if !client.read(format!("/{}", name(way))).await.is_ok_and(|found| found == [7; 3 * BLOCK][..]) {
                lost.push((number, way));
            }
        }
    }
    assert_eq!(lost, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn fallocate_keeps_what_another_host_has_written() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let (client, mounted) = (cluster.connect().await.unwrap(), Mounted::new(&cluster, "one", &[]).unwrap());
    let file = File::create(mounted.point().join("f")).unwrap();
    file.write_all_at(b"head", 0).unwrap();
    file.sync_all().unwrap();
    client.open("/f").await.unwrap().write_at(8, "theirs").await.unwrap();
    fallocate(&file, FallocateFlags::empty(), 0, 10).unwrap();
    assert_eq!(client.read("/f").await.unwrap(), &b"head\0\0\0\0theirs"[..]);
    fallocate(&file, FallocateFlags::empty(), 0, 16).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 16);
    drop(file);
    mounted.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn file_opened_during_a_slow_sync_outlives_its_deletion() {
    require!(Need::Fuse, Need::Program("cc"));
    let (mut cluster, disks) = start_with_failing_disks(Shape::default()).await;
    // A busy machine can make the sync long enough for this.
    cluster.expect_error("this master's disk hangs");
    let (fs, mounted) = (cluster.connect().await.unwrap(), Mounted::new(&cluster, "one", &[]).unwrap());
    // This opens the mount's session, which the slow sync would delay.
    std::fs::create_dir(mounted.point().join("first")).unwrap();
    fs.create_dir("/d").changes(Changes::new().trash(Duration::ZERO)).await.unwrap();
    // The mount would keep a copy of a smaller file.
    let open = fs.write("/d/open", vec![7; 2 << 20]).await.unwrap().id;
    let closed = fs.write("/d/closed", "").await.unwrap().id;

    let stall = DiskFault { operations: vec![DiskOperation::Sync], error: None, one_in: 1 };
    disks.begin("master-1", &stall).unwrap();
    // The sync takes three seconds, of which `open` waits for the last two. It ends before the mount asks for the file again.
    let slow_change = tokio::spawn(fs.create_dir("/other").into_future());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let file = File::open(mounted.point().join("d/open")).unwrap();
    disks.end("master-1").unwrap();
    slow_change.await.unwrap().unwrap();
    fs.remove("/d/open").await.unwrap();
    fs.remove("/d/closed").await.unwrap();
    let is_gone = async || {
        anyhow::ensure!(!fs.exists(closed).await?, "the file is in the trash");
        Ok(())
    };
    eventually("a later deletion is permanent", TIMEOUT, is_gone).await.unwrap();
    // Replicas outlast their file for a while, so a read alone could still succeed.
    assert!(fs.exists(open).await.unwrap(), "the masters have dropped the open file");
    let mut block = [0; BLOCK];
    file.read_exact_at(&mut block, 1 << 20).unwrap();
    assert_eq!(block, [7; BLOCK]);
    drop(file);
    mounted.stop().unwrap();
}
