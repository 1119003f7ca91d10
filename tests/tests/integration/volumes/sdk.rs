//! The SDK sees one tree: inside a metadata volume, across its border, and while volumes fail, come and go.

use std::fmt::Debug;
use std::io::Cursor;
use std::time::Duration;

use anyhow::ensure;
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{self, At, Cause, Changes, ErrorKind, Find, Gfs, Kind, User, UserKind};
use gfs_tests::{Cluster, ROOT_GROUP, Shape, TIMEOUT, eventually, gfs_has_faults};
use tokio::io::AsyncWriteExt;

/// For calls that are expected to wait in vain.
const SHORT: Duration = Duration::from_secs(8);
const ALICE: u32 = 2001;

#[track_caller]
fn refused<T: Debug>(result: fs::Result<T>, kind: ErrorKind) -> fs::Error {
    let error = result.unwrap_err();
    assert_eq!((error.kind(), error.may_have_happened()), (kind, false), "{error}");
    error
}

async fn paths(find: Find) -> Vec<String> {
    find.await.unwrap().into_iter().map(|found| found.path).collect()
}

/// Too long to be stored in one step.
fn large() -> Vec<u8> {
    (0..=250).cycle().take((2 << 20) + 7).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_calls_see_one_tree() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    // This connection is older than the volumes.
    let fs = cluster.connect().await.unwrap();
    assert_eq!(fs.volumes().await.unwrap(), []);
    cluster.add_volume("/home/a", 1).await.unwrap();
    cluster.add_volume("/home/b", 1).await.unwrap();
    use_the_tree(&fs).await;

    let through_volume = cluster.addresses_of("/home/a");
    let connect = Gfs::connect(through_volume).environment(&cluster.environment().unwrap());
    assert_eq!(connect.await.unwrap().read("/home/out/text").await.unwrap(), "outside");
    older_calls_work_only_outside(&fs).await;
    upload_does_not_start_again_in_the_middle(&fs).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_user_of_a_secured_cluster_sees_one_tree() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let admin = cluster.connect().await.unwrap();
    for path in ["/home", "/home/a", "/home/b"] {
        admin.create_dir(path).changes(Changes::new().owner(ALICE).group(ALICE)).await.unwrap();
    }
    let token = admin.admin().add_user(&User::new("alice", UserKind::User, ALICE, ALICE)).await.unwrap();
    cluster.add_volume("/home/a", 1).await.unwrap();
    cluster.add_volume("/home/b", 1).await.unwrap();
    let fs = Gfs::connect(cluster.addresses_of("/home/b")).token(token).await.unwrap();
    use_the_tree(&fs).await;

    admin.change("/home/b", Changes::new().owner(0).mode(0o700)).await.unwrap();
    refused(fs.read("/home/out/to-a/to-b/far").await, ErrorKind::PermissionDenied);
    let listed = fs.list("/home").prefix("b").await.unwrap();
    assert_eq!((listed[0].mode, listed[0].is_stub), (0o700, false));
    let found = fs.find("/home").name("far").report_closed().await.unwrap();
    assert_eq!(found.iter().map(|found| (&*found.path, found.closed)).collect::<Vec<_>>(), [("/b", true)]);
}

/// Needs the empty volumes `/home/a` and `/home/b`.
async fn use_the_tree(fs: &Gfs) {
    fs.write("/home/out/text", "outside").parents().await.unwrap();
    fs.symlink("/home/a", "/home/out/to-a").await.unwrap();
    fs.symlink("../out", "/home/a/to-out").await.unwrap();
    fs.symlink("/home/b", "/home/a/to-b").await.unwrap();
    fs.write("/home/out/to-a/to-b/far", "far").await.unwrap();
    let volumes = fs.volumes().await.unwrap();
    assert_eq!(volumes.iter().map(|volume| &*volume.path).collect::<Vec<_>>(), ["/home/a", "/home/b"]);
    assert_eq!(fs.attributes("/home/b/far").await.unwrap().volume(), volumes[1].number);

    Box::pin(listings_combine_the_groups(fs)).await;
    Box::pin(trash_combines_the_groups(fs)).await;
    for (number, directory) in
        ["/home/a", "/home/out/to-a", "/home/a/to-out", "/home/a/to-b"].iter().enumerate()
    {
        Box::pin(use_files_in(fs, &format!("{directory}/work-{number}"))).await;
    }
    Box::pin(links_lead_across_the_border(fs)).await;
    Box::pin(nothing_moves_across_the_border(fs)).await;
    Box::pin(lock_protects_only_its_group(fs)).await;
    fs.close().await;
    assert_eq!(fs.read("/home/b/far").await.unwrap(), "far");
}

async fn listings_combine_the_groups(fs: &Gfs) {
    let home = fs.attributes("/home").await.unwrap();
    let top = fs.change("/home/a", Changes::new().mode(0o751).extended("user.x", "y")).await.unwrap();
    assert!(top.is_volume_top() && !home.is_volume_top());
    assert_eq!(fs.attributes((home.id, "a")).await.unwrap().id, top.id);
    let listed = fs.list(&home).extended("user.x").page_size(1).await.unwrap();
    assert_eq!(listed.iter().map(|entry| &*entry.name).collect::<Vec<_>>(), ["a", "b", "out"]);
    assert_eq!((listed[0].mode, listed[0].parent, listed[0].is_stub), (0o751, Some(home.id), false));
    assert_eq!(listed[0].extended["user.x"], "y");

    let all = ["/", "/a", "/a/to-b", "/a/to-out", "/b", "/b/far", "/out", "/out/text", "/out/to-a"];
    assert_eq!(paths(fs.find("/home")).await, all);
    for (at, after) in all.iter().enumerate().skip(1) {
        assert_eq!(paths(fs.find(&home).after(*after)).await, all[at + 1..], "after {after}");
    }
    assert_eq!(paths(fs.find("/home").kind(Kind::File)).await, ["/b/far", "/out/text"]);
    assert_eq!(paths(fs.find("/home").path("/*/to-*")).await, ["/a/to-b", "/a/to-out", "/out/to-a"]);
    assert_eq!(paths(fs.find("/home/out/to-a")).await, ["/", "/to-b", "/to-out"]);
    assert_eq!(fs.find("/home").depth_max(1).name("a").await.unwrap()[0].attributes.mode, 0o751);

    let (whole, own) = (fs.usage("/home").await.unwrap(), fs.own_usage("/home").await.unwrap());
    assert_eq!((whole.files, whole.directories, own.files, own.directories), (5, 3, 2, 3));
    assert_eq!(whole.bytes, own.bytes + fs.usage("/home/a").await.unwrap().bytes + 3);
    assert_eq!(fs.volumes_below("/home").await.unwrap().len(), 2);
    assert_eq!(fs.volumes_below("/home/out").await.unwrap(), []);
}

async fn trash_combines_the_groups(fs: &Gfs) {
    let deleted = ["/home/b/old", "/home/out/old", "/home/a/old"];
    for (hours, path) in (1..).zip(deleted) {
        fs.write(path, path).changes(Changes::new().trash(Duration::from_secs(3600 * hours))).await.unwrap();
        fs.remove(path).await.unwrap();
    }
    let trash = fs.trash("/home").await.unwrap();
    assert_eq!(trash.iter().map(|trashed| &*trashed.path).collect::<Vec<_>>(), deleted);
    assert_eq!(fs.trash("/home").newest_below(3).await.unwrap().len(), 3);
    assert_eq!(fs.trash("/home/b/old").newest().await.unwrap().as_ref(), Some(&trash[0]));

    refused(fs.restore("/home/a/old").to("/home/out/new").await, ErrorKind::CrossesVolumes);
    fs.restore("/home/a/old").to("/home/out/to-a/back").await.unwrap();
    assert_eq!(fs.read("/home/a/back").await.unwrap(), "/home/a/old");
    fs.remove_from_trash(trash[0].entry.id).await.unwrap();
    assert_eq!(fs.trash("/home").await.unwrap(), trash[1..2]);
}

/// Makes each kind of call in a new directory.
async fn use_files_in(fs: &Gfs, directory: &str) {
    let at = |name: &str| format!("{directory}/{name}");
    fs.upload(at("deep/large"), Cursor::new(large())).parents().only_new().await.unwrap();
    let mut copy = Vec::new();
    fs.download(at("deep/large"), &mut copy).await.unwrap();
    assert!(copy == large(), "{directory}");

    let small = fs.write(at("small"), "one").mode(0o640).await.unwrap();
    let small = fs.write(at("small"), "two").if_unchanged(&small).await.unwrap();
    assert_eq!((small.mode, fs.exact_version(at("small")).await.unwrap()), (0o640, small.version()));
    assert_eq!(fs.file_by_id(small.id).read().await.unwrap(), "two");
    assert_eq!(fs.file_from_attributes(&small).unwrap().read().await.unwrap(), "two");
    fs.set_extended(at("small"), "user.a", "b").await.unwrap();
    assert_eq!(fs.extended(&small).await.unwrap()["user.a"], "b");
    assert_eq!(fs.open_with_attributes(at("small"), &["user.a"]).await.unwrap().1.extended.len(), 1);
    fs.remove_extended(at("small"), "user.a").await.unwrap();
    assert_eq!(fs.extended_value(at("small"), "user.a").await.unwrap(), None);

    fs.hard_link(&small, at("linked")).await.unwrap();
    fs.rename(at("linked"), at("moved/here")).parents().await.unwrap();
    fs.copy(at("moved"), at("copies/tree")).parents().await.unwrap();
    fs.copy(at("copies/tree/here"), at("deep/large")).replace().await.unwrap();
    assert_eq!(fs.read(at("deep/large")).await.unwrap(), "two");

    let new = fs.begin_file(at("parts")).await.unwrap();
    new.write_at(0, "parts").await.unwrap();
    assert_eq!(new.finish().await.unwrap().length, Some(5));
    let held = fs.create(at("held")).await.unwrap().hold().await.unwrap();
    fs.remove(at("held")).forever().await.unwrap();
    held.append("still here").await.unwrap();
    assert_eq!(held.read().await.unwrap(), "still here");
    held.release().await.unwrap();

    let log = fs.log(at("log")).await.unwrap();
    log.append("first").await.unwrap();
    let mut records = log.read();
    assert_eq!(records.next().await.unwrap().unwrap().payload, "first");
    log.append("second").await.unwrap();
    let bookmark: fs::Bookmark = records.bookmark().to_string().parse().unwrap();
    assert_eq!(log.read_from(bookmark).next().await.unwrap().unwrap().payload, "second");

    let claimed = fs.create_dir(at("claimed")).await.unwrap().id;
    let claim = fs.claim(claimed).await.unwrap().unwrap();
    let (file, _) = claim.create_unpublished("promised", &Changes::new()).unwrap().unwrap();
    file.publish(claimed, "promised", &Changes::new(), "kept").await.unwrap();
    assert_eq!(fs.read(at("claimed/promised")).await.unwrap(), "kept");
}

async fn links_lead_across_the_border(fs: &Gfs) {
    fs.write("/home/a/target", "old").mode(0o600).await.unwrap();
    fs.symlink("/home/a/target", "/home/out/link").await.unwrap();
    assert_eq!(fs.write("/home/out/link", large()).await.unwrap().mode, 0o600);
    assert!(fs.read("/home/a/target").await.unwrap() == large());
    assert!(fs.attributes(At::from("/home/out/link").itself()).await.unwrap().is_symlink());
    fs.copy("/home/out/link", "/home/a/copy-of-target").await.unwrap();
    refused(fs.copy("/home/out/link", "/home/out/copy").await, ErrorKind::CrossesVolumes);
    fs.remove("/home/a/target").await.unwrap();
    refused(fs.write("/home/out/link", "new").await, ErrorKind::NotFound);

    // A reader whose file is gone finds its successor through the link.
    fs.write("/home/a/target", "first").await.unwrap();
    let reading = fs.open("/home/out/link").await.unwrap();
    fs.remove("/home/a/target").forever().await.unwrap();
    fs.write("/home/a/target", "next").await.unwrap();
    let is_replaced = async || {
        let seen = reading.attributes().await;
        ensure!(seen.as_ref().is_err_and(fs::Error::is_replaced), "{seen:?}");
        Ok(())
    };
    eventually("the masters have dropped the file", TIMEOUT, is_replaced).await.unwrap();

    fs.symlink("/home/a/circle", "/home/out/circle").await.unwrap();
    fs.symlink("/home/out/circle", "/home/a/circle").await.unwrap();
    refused(fs.read("/home/out/circle").await, ErrorKind::InvalidInput);
    refused(fs.write("/home/a/circle", "").await, ErrorKind::InvalidInput);
}

async fn nothing_moves_across_the_border(fs: &Gfs) {
    let file = fs.write("/home/a/file", "text").await.unwrap();
    for target in ["/home/out/new/x", "/home/b/new/x", "/home/a/to-out/new/x", "/home/a/to-b/new/x"] {
        refused(fs.rename("/home/a/file", target).parents().await, ErrorKind::CrossesVolumes);
        refused(fs.copy("/home/a/file", target).parents().replace().await, ErrorKind::CrossesVolumes);
        refused(fs.hard_link(&file, target).await, ErrorKind::CrossesVolumes);
    }
    assert!(!fs.exists("/home/out/new").await.unwrap() && !fs.exists("/home/b/new").await.unwrap());
    refused(fs.rename("/home/out/text", "/home/out/to-a/x").await, ErrorKind::CrossesVolumes);
    refused(fs.rename("/home/a/missing", "/home/out/x").await, ErrorKind::NotFound);

    // These names begin in different groups, and end in one.
    fs.rename("/home/a/file", "/home/out/to-a/moved").await.unwrap();
    fs.hard_link("/home/out/to-a/moved", "/home/a/to-out/to-a/linked").await.unwrap();
    fs.copy("/home/out/to-a/linked", "/home/a/copied").await.unwrap();
    assert_eq!(fs.read("/home/a/copied").await.unwrap(), "text");

    refused(fs.rename("/home/a", "/home/c").await, ErrorKind::HoldsVolume);
    refused(fs.rename("/home", "/home/b/c").await, ErrorKind::HoldsVolume);
    refused(fs.copy("/home/a", "/home/c").await, ErrorKind::HoldsVolume);
    refused(fs.remove("/home/a").recursive().await, ErrorKind::HoldsVolume);
    refused(fs.rename("/home/out", "/home/a").await, ErrorKind::AlreadyExists);
    refused(fs.create_dir("/home/a").await, ErrorKind::AlreadyExists);
    assert!(fs.create_dir("/home/a").parents().await.unwrap().is_volume_top());
}

async fn lock_protects_only_its_group(fs: &Gfs) {
    let inside = fs.lock("/home/out/to-a/lock").await.unwrap();
    let outside = fs.lock("/home/out/lock").await.unwrap();
    refused(fs.lock("/home/a/lock").wait(Duration::ZERO).await, ErrorKind::Locked);
    assert_eq!(fs.locks(None).await.unwrap().locks.len(), 2);
    assert_eq!(fs.locks(Some(inside.file())).await.unwrap().locks[0].path, "/home/a/lock");

    inside.fs().write("/home/out/to-a/protected", "one").await.unwrap();
    inside.fs().rename("/home/out/to-a/protected", "/home/out/to-a/renamed").await.unwrap();
    inside.fs().create_dir("/home/out/to-a/made").await.unwrap();
    for (lock, path) in [(&inside, "/home/out/text"), (&inside, "/home/b/far"), (&outside, "/home/a/renamed")]
    {
        let before = lock.fs().read(path).await.unwrap();
        let error = refused(lock.fs().write(path, "unfenced").await, ErrorKind::CrossesVolumes);
        assert!(error.to_string().contains("the lock /home/out/"), "{error}");
        refused(lock.fs().remove(path).await, ErrorKind::CrossesVolumes);
        refused(lock.fs().rename(path, format!("{path}.2")).await, ErrorKind::CrossesVolumes);
        refused(lock.fs().open(path).await.unwrap().write_at(0, "X").await, ErrorKind::CrossesVolumes);
        assert_eq!(fs.read(path).await.unwrap(), before);
    }
    let released = inside.fs().clone();
    inside.release().await.unwrap();
    outside.release().await.unwrap();
    refused(released.create_dir("/home/a/late").await, ErrorKind::LockLost);
}

async fn upload_does_not_start_again_in_the_middle(fs: &Gfs) {
    fs.create_dir("/home/out/first").await.unwrap();
    fs.symlink("first", "/home/out/turning").await.unwrap();
    let (mut sink, source) = tokio::io::duplex(1024);
    let turn_the_link = async move {
        // The upload has made its hidden file when it has read this much.
        sink.write_all(&large()).await.unwrap();
        fs.remove("/home/out/turning").await.unwrap();
        fs.symlink("/home/b", "/home/out/turning").await.unwrap();
    };
    let (stored, ()) = tokio::join!(fs.upload("/home/out/turning/half", source).into_future(), turn_the_link);
    refused(stored, ErrorKind::Changed);
    assert!(!fs.exists("/home/b/half").await.unwrap());
}

#[allow(deprecated, reason = "this tests the deprecated calls")]
async fn older_calls_work_only_outside(fs: &Gfs) {
    let client = fs.client();
    client.mkdir("/home/out/older").await.unwrap();
    assert!(matches!(client.exists("/home/a/missing").await, Err(Cause::Elsewhere { .. })));
    assert!(matches!(client.mkdir("/home/a/older").await, Err(Cause::Elsewhere { .. })));
    assert!(matches!(client.usage("/home").await, Err(Cause::HasVolumes {})));
    let found = client.find("/home", fs::Search::new()).try_collect::<Vec<_>>().await;
    assert!(matches!(found, Err(Cause::HasVolumes {})), "{found:?}");
    let trash = client.trash("/home").try_collect::<Vec<_>>().await;
    assert!(matches!(trash, Err(Cause::HasVolumes {})), "{trash:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_group_stops_only_its_own_calls() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.add_volume("/volume", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let hasty = cluster.connect().patience(SHORT).await.unwrap();
    let file = fs.write("/volume/file", "inside").await.unwrap();

    cluster.kill_group("/volume").unwrap();
    fs.write("/zoo/file", "outside").parents().await.unwrap();
    let failures = tokio::join!(
        async { hasty.exists("/volume/missing").await.map(drop) },
        async { hasty.attributes(&file).await.map(drop) },
        async { hasty.list("/volume").await.map(drop) },
        async { hasty.write("/volume/new", "").await.map(drop) },
        // The error is the last item: the search ends at the silent volume.
        async { hasty.find("/").stream().collect::<Vec<_>>().await.pop().unwrap().map(drop) },
        async { hasty.usage("/").await.map(drop) },
        async { hasty.trash("/").await.map(drop) },
        async { hasty.locks(None).await.map(drop) },
    );
    for failure in <[fs::Result<()>; 8]>::from(failures) {
        let error = refused(failure, ErrorKind::Unavailable);
        assert!(error.to_string().contains("the volume /volume"), "{error}");
    }
    let listed = fs.list("/").await.unwrap();
    let listed: Vec<_> = listed.iter().map(|entry| (&*entry.name, entry.is_stub)).collect();
    assert_eq!(listed, [("volume", true), ("zoo", false)]);
    assert_eq!(fs.own_usage("/").await.unwrap().files, 1);
    assert_eq!(paths(fs.find("/zoo")).await, ["/", "/file"]);

    cluster.restart_group("/volume").unwrap();
    cluster.wait_for_volume("/volume").await.unwrap();
    fs.write("/volume/file", "again").await.unwrap();
    cluster.kill_group(ROOT_GROUP).unwrap();
    fs.rename("/volume/file", "/volume/d/file").parents().await.unwrap();
    fs.write("/volume/d/more", "more").await.unwrap();
    assert_eq!(fs.read("/volume/d/file").await.unwrap(), "again");
    assert_eq!(paths(fs.find("/volume/d")).await, ["/", "/file", "/more"]);
    assert_eq!(fs.usage("/volume").await.unwrap().files, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_follow_volumes_that_come_and_go() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let mut older = Vec::new();
    for _ in 0..6 {
        older.push(cluster.connect().await.unwrap());
    }
    cluster.add_volume("/volume", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let file = fs.write("/volume/file", "inside").await.unwrap();
    fs.write("/volume/deleted", "").await.unwrap();
    fs.remove("/volume/deleted").await.unwrap();

    // Each connection meets the volume with another kind of call.
    assert_eq!(paths(older[0].find("/")).await, ["/", "/volume", "/volume/file"]);
    assert_eq!(older[1].usage("/").await.unwrap().files, 1);
    let trash = older[2].trash("/").await.unwrap();
    assert_eq!(trash.len(), 1);
    assert!(!older[3].list("/").await.unwrap()[0].is_stub);
    older[4].rename("/volume/file", "/volume/moved").await.unwrap();
    refused(older[5].file_by_id(file.id).read().await, ErrorKind::Unavailable);
    assert_eq!(older[5].read(&file).await.unwrap(), "inside");
    let unknown = fs::EntryId::from_raw(file.id.raw() + (5 << 47));
    refused(fs.attributes(unknown).await, ErrorKind::Unavailable);

    fs.remove("/volume/moved").forever().await.unwrap();
    fs.remove_from_trash(trash[0].entry.id).await.unwrap();
    fs.admin().remove_volume("/volume", false).await.unwrap();
    // Its master still runs, and sends this call away.
    assert_eq!(older[4].create_dir("/volume").await.unwrap().volume(), 0);
    cluster.retire_volume("/volume").unwrap();
    // This call waits for a master that is gone.
    assert_eq!(older[0].list("/volume").await.unwrap(), []);
    refused(older[1].attributes(&file).await, ErrorKind::NotFound);

    cluster.add_volume("/volume", 1).await.unwrap();
    assert_eq!(older[2].write("/volume/file", "second").await.unwrap().volume(), 2);
    assert_eq!(older[3].read("/volume/file").await.unwrap(), "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn change_waits_for_the_answer_of_a_removed_volume() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.add_volume("/volume", 1).await.unwrap();
    let (fs, admin) = (cluster.connect().await.unwrap(), cluster.connect().await.unwrap().admin());
    // Opens a session with the volume, so that the next change is sent at once.
    fs.change("/volume", Changes::new().mode(0o755)).await.unwrap();
    admin.remove_volume("/volume", false).await.unwrap();

    cluster.pause_group("/volume").unwrap();
    let resume_after_the_news = async {
        assert!(fs.volumes().await.unwrap().is_empty());
        // Lets the change see the new list before any answer.
        tokio::task::yield_now().await;
        cluster.resume_group("/volume").unwrap();
    };
    let (created, ()) =
        futures::future::join(fs.create_dir("/volume").into_future(), resume_after_the_news).await;
    assert_eq!(created.unwrap().volume(), 0);
    cluster.retire_volume("/volume").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_call_finds_a_volume_at_its_new_address() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let master = cluster.add_volume("/volume", 1).await.unwrap().remove(0);
    let fs = cluster.connect().patience(2 * TIMEOUT).await.unwrap();
    fs.create_dir("/volume/before").await.unwrap();

    cluster.kill(&master).unwrap();
    let waiting = tokio::spawn(fs.create_dir("/volume/after").into_future());
    cluster.move_server(&master).unwrap();
    cluster.restart_group("/volume").unwrap();
    let addresses = cluster.addresses_of("/volume");
    let admin = cluster.connect().await.unwrap().admin();
    admin.attach_volume("/volume", &addresses).await.unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(fs.list("/volume").await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn change_without_an_answer_stays_with_its_volume() {
    assert!(
        gfs_has_faults().unwrap(),
        "giving up a volume takes twelve minutes without the feature `faults`"
    );
    let mut cluster = Cluster::prepare(Shape::default()).unwrap();
    cluster.set_variables(&[("GFS_TUNED", "volume_lease_s=10")]);
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    cluster.add_volume("/volume", 1).await.unwrap();
    let fs = cluster.connect().patience(2 * TIMEOUT).await.unwrap();
    fs.create_dir("/volume/before").await.unwrap();

    cluster.pause_group("/volume").unwrap();
    let admin = cluster.connect().await.unwrap().admin();
    let (changed, looked, given_up) = tokio::join!(
        fs.create_dir("/volume/after").parents().into_future(),
        fs.exists("/volume/before"),
        admin.remove_volume("/volume", true),
    );
    given_up.unwrap();
    let error = changed.unwrap_err();
    assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Unavailable, true), "{error}");
    assert!(!looked.unwrap() && !fs.exists("/volume").await.unwrap());
    cluster.retire_volume("/volume").unwrap();
}
