//! `gfs metadata volume fill`.

use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use gfs_client::fs::{Changes, Gfs, New};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};

use crate::complaint;
use crate::security::authentication::{DENIED, Person, closed, json_of};

const FILL: [&str; 5] = ["volume", "fill", "/photos", "--from", "/old"];
const MIB: u64 = 1 << 20;

/// All that a copy must keep of a tree, by path.
async fn describe(fs: &Gfs, top: &str) -> BTreeMap<String, String> {
    let (mut lines, mut first_names) = (BTreeMap::new(), BTreeMap::new());
    for found in fs.find(top).await.unwrap() {
        let entry = found.attributes;
        let content = match entry.is_file() {
            true => format!("{:?}", gfs_tests::digest_of(&fs.read(entry.id).await.unwrap()[..]).unwrap()),
            false => format!("{:?} {} {:?}", entry.kind, entry.target, entry.device),
        };
        let usage = fs.usage(entry.id).await.unwrap();
        let line = format!(
            "{content} {:o} {:?} {:?} {:?} {:?} like {}",
            entry.mode,
            (entry.owner, entry.group, entry.modified, entry.accessed),
            (entry.replication, entry.trash),
            (usage.entries_max, usage.bytes_max),
            fs.extended(entry.id).await.unwrap(),
            first_names.entry(entry.id).or_insert_with(|| found.path.clone()),
        );
        lines.insert(found.path, line);
    }
    lines
}

async fn make_source(fs: &Gfs) {
    let long_ago = SystemTime::UNIX_EPOCH + Duration::new(1_000_000, 123);
    let owned = || Changes::new().owner(1501).group(2000).modified(long_ago).accessed(long_ago);
    let files =
        (0..60).map(|number| fs.write(format!("/old/d{}/f{number}", number % 4), format!("text {number}")));
    futures::future::try_join_all(files.map(|write| write.parents().into_future())).await.unwrap();
    let object = owned().mode(0o4750).replication(1).extended("trusted.gfs.s3", "{}").extended("user.a", "b");
    fs.write("/old/large", vec![7; 2_500_000]).changes(object.clone()).await.unwrap();
    fs.write("/old/small", "small").changes(object).await.unwrap();
    fs.write("/old/empty", "").await.unwrap();
    let sparse = fs.create("/old/sparse").await.unwrap();
    sparse.write_at(2 * MIB, "middle").await.unwrap();
    sparse.truncate(5 * MIB).await.unwrap();
    for name in ["/old/d0/linked", "/old/d1/linked"] {
        fs.hard_link("/old/small", name).await.unwrap();
    }
    let specials =
        [("link", New::symlink("/nowhere")), ("fifo", New::fifo()), ("device", New::block_device(8, 1))];
    for (name, new) in specials {
        fs.make(format!("/old/{name}"), new.changes(owned())).await.unwrap();
    }
    // This directory is over its quota.
    let settings = owned().mode(0o2770).entries_max(3).trash(Duration::from_secs(90)).replication(2);
    fs.change("/old/d2", settings.extended("user.directory", "yes")).await.unwrap();
    fs.change("/old", owned().mode(0o755).bytes_max(1 << 30).extended("user.top", "yes")).await.unwrap();
}

fn start_fill(cluster: &Cluster) -> Child {
    let mut command = cluster.gfs(&FILL).unwrap();
    command.args(["--jobs", "1"]).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
}

#[track_caller]
fn assert_fill_fails(cluster: &Cluster, volume: &str, source: &str, code: i32, part: &str) {
    let output = cluster.run_gfs(&["volume", "fill", volume, "--from", source]).unwrap();
    assert!(output.status.code() == Some(code) && complaint(&output).contains(part), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fill_makes_an_equal_tree_despite_kills_and_a_writer() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..closed() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    make_source(&fs).await;
    cluster.add_volume("/photos", 1).await.unwrap();
    let ann = Person::with_token(&cluster, "ann", &["--uid", "1501"]);

    assert_fill_fails(&cluster, "/old/d0", "/old/d1", 2, "is not a volume");
    assert_fill_fails(&cluster, "/photos", "/", 2, "contains the volume /photos");
    assert_fill_fails(&cluster, "/photos", "/photos", 2, "outside of the volume");
    assert_eq!(ann.run(&FILL).status.code(), DENIED);
    fs.write("/photos/foreign", "").await.unwrap();
    assert_fill_fails(&cluster, "/photos", "/old", 4, "is not empty");
    fs.remove("/photos/foreign").await.unwrap();

    // A program that was forgotten keeps each run from ending.
    let log = fs.create("/old/d3/log").await.unwrap();
    let writing = tokio::spawn(async move { while log.append("line\n").await.is_ok() {} });
    for files in [1, 25] {
        let mut fill = start_fill(&cluster);
        let has_copied = async || {
            ensure!(fs.usage("/photos").await?.files >= files);
            Ok(())
        };
        eventually("files are copied", TIMEOUT, has_copied).await.unwrap();
        fill.kill().unwrap();
        fill.wait().unwrap();
        assert_eq!(ann.run(&["ls", "/photos"]).status.code(), DENIED);
    }
    assert_fill_fails(&cluster, "/photos", "/old/d0", 4, "from another directory");
    assert_fill_fails(&cluster, "/photos", "/old", 1, "last at /old/d3/log");
    writing.abort();

    // Its last changes: one keeps the length and the time.
    let before = fs.attributes("/old/d0/f0").await.unwrap();
    let file = fs.open("/old/d0/f0").await.unwrap();
    file.write_at(0, "T").await.unwrap();
    file.report_length().await.unwrap();
    fs.change(before.id, Changes::like(&before)).await.unwrap();
    fs.remove("/old/d1/linked").await.unwrap();
    fs.write("/old/d1/linked", "small").await.unwrap();
    fs.remove("/old/d0/f4").await.unwrap();
    fs.rename("/old/d3", "/old/d0/f4").await.unwrap();
    fs.remove_extended("/old/large", "user.a").await.unwrap();

    let filled = json_of(&cluster, &FILL);
    assert_eq!((&filled["files"], &filled["directories"]), (&69.into(), &4.into()), "{filled}");
    assert!(filled["copied_bytes"].as_u64().unwrap() < MIB, "{filled}");
    let original = describe(&fs, "/old").await;
    assert_eq!(describe(&fs, "/photos").await, original);
    assert!(ann.run(&["cat", "/photos/d0/f0"]).stdout.starts_with(b"Text"));

    // The volume is in use now.
    fs.write("/photos/new", "").await.unwrap();
    assert_fill_fails(&cluster, "/photos", "/old", 4, "is not empty");
    assert_eq!(describe(&fs, "/old").await, original);
}

#[tokio::test(flavor = "multi_thread")]
async fn fill_names_the_clients_that_stay_with_the_old_directory() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.connect().await.unwrap().create_dir("/old").await.unwrap();
    cluster.add_volume("/photos", 1).await.unwrap();
    crate::run_once(&cluster, &FILL.join(" "), &["Mounts, watchers and confined tokens"]);
}
