//! `gfs sync` beside `rsync`, and with the other features.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use crate::monitoring::metrics::http_get;
use anyhow::ensure;
use gfs_client::fs::Changes;
use gfs_tests::{
    Cluster, Mounted, Need, Prerequisite, Shape, TIMEOUT, eventually, gfs_binary, output_within, require,
    write_noise,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::fs::{AtFlags, CWD, FileType, Timespec, Timestamps, mknodat, utimensat};
use serde_json::Value;

use crate::{complaint, json_lines, printed};

/// A script that runs in the directory of the cluster, until a command fails.
pub(crate) fn script(cluster: &Cluster, script: &str) -> Command {
    let gfs = cluster.gfs(&[]).unwrap();
    let mut command = Command::new("bash");
    command.envs(gfs.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.env("PROGRAM", gfs_binary().unwrap()).current_dir(cluster.directory());
    command.arg("-ec").arg(format!("umask 022; gfs() {{ \"$PROGRAM\" \"$@\"; }}\n{script}"));
    command
}

pub(crate) fn shell(cluster: &Cluster, text: &str) -> Output {
    output_within(&mut script(cluster, text), TIMEOUT * 4).unwrap()
}

pub(crate) fn run(cluster: &Cluster, script: &str) -> String {
    printed(&shell(cluster, script))
}

fn sync(cluster: &Cluster, arguments: &str) -> Value {
    json_lines(&shell(cluster, &format!("gfs sync --json {arguments}"))).pop().unwrap()
}

fn assert_fails(cluster: &Cluster, arguments: &str, code: i32, part: &str) {
    let output = shell(cluster, &format!("gfs sync {arguments}"));
    assert!(
        output.status.code() == Some(code) && complaint(&output).contains(part),
        "{arguments}: {output:?}"
    );
}

fn changes(totals: &Value) -> [u64; 5] {
    ["files", "directories", "linked", "updated", "deleted"].map(|field| totals[field].as_u64().unwrap())
}

fn losses(totals: &Value) -> Vec<&str> {
    totals["not_preserved"].as_object().unwrap().keys().map(String::as_str).collect()
}

fn is_directory(path: &Path) -> bool {
    path.is_dir() && !path.is_symlink()
}

fn all_paths(top: &Path) -> Vec<PathBuf> {
    let mut paths = vec![top.to_owned()];
    if is_directory(top) {
        paths.extend(top.read_dir().unwrap().flat_map(|entry| all_paths(&entry.unwrap().path())));
    }
    paths.sort();
    paths
}

/// All that `rsync -aH` keeps, in a line for each entry.
fn describe(top: &Path) -> Vec<String> {
    let mut first_names = BTreeMap::new();
    let describe_entry = |path: PathBuf| {
        let (name, stat) = (path.strip_prefix(top).unwrap(), path.symlink_metadata().unwrap());
        let first = first_names.entry(stat.ino()).or_insert_with(|| name.to_owned());
        let content = stat.is_file().then(|| (stat.len(), crc32fast::hash(&fs::read(&path).unwrap())));
        let attributes = (stat.mode(), stat.uid(), stat.gid(), stat.mtime(), stat.mtime_nsec());
        format!("{name:?} {first:?} {attributes:?} {content:?} {:?}", path.read_link().ok())
    };
    all_paths(top).into_iter().map(describe_entry).collect()
}

fn set_random_attributes(path: &Path, random: &mut StdRng) {
    // Without root, each call of `is_met` records a skip, so call it only once.
    static IS_ROOT: LazyLock<bool> = LazyLock::new(|| Need::Root.is_met());
    let owner = random.random_range(1000..1003);
    if *IS_ROOT {
        lchown(path, Some(owner), Some(owner + 1)).unwrap();
    }
    let modes =
        if is_directory(path) { [0o755, 0o700, 0o2770, 0o1777] } else { [0o644, 0o400, 0o4755, 0o666] };
    if !path.is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(*modes.choose(random).unwrap())).unwrap();
    }
}

fn set_random_time(path: &Path, random: &mut StdRng) {
    let time = Timespec {
        tv_sec: random.random_range(1..1_500_000_000),
        tv_nsec: random.random_range(0..1_000_000_000),
    };
    let times = Timestamps { last_access: time, last_modification: time };
    utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
}

/// With few names, many entries change their type.
fn change_randomly(top: &Path, random: &mut StdRng) {
    let longest = "n".repeat(255);
    let names = ["a", "a.b", "a b", "B", "é\n*", "x.tmp", longest.as_str()];
    for _ in 0..60 {
        let (directories, others): (Vec<_>, Vec<_>) =
            all_paths(top).into_iter().partition(|path| is_directory(path));
        let path = directories.choose(random).unwrap().join(names.choose(random).unwrap());
        if is_directory(&path) {
            fs::remove_dir_all(&path).unwrap();
        } else {
            fs::remove_file(&path).ok();
        }
        let file = others.choose(random).filter(|other| other.is_file() && !other.is_symlink());
        match (random.random_range(0..14), file) {
            (0..=2, _) => fs::create_dir(&path).unwrap(),
            (3, _) => symlink(["..", "a", "nowhere"].choose(random).unwrap(), &path).unwrap(),
            (4, _) => mknodat(CWD, &path, FileType::Fifo, 0o600.into(), 0).unwrap(),
            (5..=7, Some(file)) => fs::hard_link(file, &path).unwrap(),
            (8, Some(file)) => fs::rename(file, &path).unwrap(),
            (9, Some(file)) => {
                set_random_attributes(file, random);
                continue;
            }
            (10, _) => {
                let sparse = fs::File::create(&path).unwrap();
                sparse.set_len(5 << 19).unwrap();
                sparse.write_all_at(b"data", random.random_range(0..5 << 19)).unwrap();
            }
            _ => write_noise(&path, *[0, 9, 9, 70_000].choose(random).unwrap(), random.random()).unwrap(),
        }
        set_random_attributes(&path, random);
        set_random_time(&path, random);
    }
    for directory in all_paths(top).iter().filter(|path| is_directory(path)) {
        set_random_time(directory, random);
    }
}

/// `GFS_SEED` chooses other trees.
#[tokio::test(flavor = "multi_thread")]
async fn random_trees_are_synced_as_by_rsync() {
    require!(Need::Program("rsync"));
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let seed = std::env::var("GFS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let local = |name: &str| cluster.directory().join(name);
    fs::create_dir(local("source")).unwrap();
    for flags in ["--exclude '*.tmp' --exclude /a/B", "", "--checksum", ""] {
        change_randomly(&local("source"), &mut random);
        run(&cluster, &format!("rsync -aH --delete {flags} source/ expected"));
        for trees in ["source direct", "source gfs:///one", "gfs:///one gfs:///two", "gfs:///two fetched"] {
            let arguments = format!("--delete-most {flags} {trees}");
            let planned = sync(&cluster, &format!("--dry-run {arguments}"));
            assert_eq!(sync(&cluster, &arguments)["deleted"], planned["deleted"], "{arguments}");
            assert_eq!(changes(&sync(&cluster, &arguments)), [0; 5], "{arguments}");
        }
        for copy in ["direct", "fetched"] {
            assert_eq!(describe(&local(copy)), describe(&local("expected")), "{copy} {flags}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_works_with_trash_locks_quotas_and_volumes() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    run(
        &cluster,
        "gfs mkdir /t /vault /small; gfs set /vault lock=on retention=compliance:1d; gfs set /small max-entries=1",
    );
    cluster.add_volume("/t/v", 1).await.unwrap();
    run(&cluster, "mkdir -p s/v s/d; echo old >s/a; ln s/a s/v/a; echo gone >s/d/b");
    assert_fails(&cluster, "s gfs:///small", 1, "failed");
    for trees in ["s gfs:///t", "s gfs:///vault"] {
        assert_eq!(losses(&sync(&cluster, trees)), ["hard_link"], "{trees}");
        assert_eq!(changes(&sync(&cluster, trees)), [0; 5], "{trees}");
    }
    for trees in ["gfs:///t gfs:///t/v/new", "gfs:///t/v gfs:///t"] {
        assert_fails(&cluster, trees, 2, "overlap");
    }
    run(&cluster, "touch -r s/a time; echo new >s/a; touch -r time s/a; rm -r s/d");
    assert_eq!(sync(&cluster, "s gfs:///t")["files"], 0);
    for target in ["/t", "/vault"] {
        assert_eq!(changes(&sync(&cluster, &format!("--checksum --delete s gfs://{target}")))[0], 2);
        let restored =
            run(&cluster, &format!("gfs undelete {target}/d >&2; gfs cat {target}/v/a {target}/d/b"));
        assert_eq!(restored, "new\ngone\n");
    }
    run(&cluster, "chmod 600 s/a; gfs sync s gfs:///vault");
    assert_eq!(losses(&sync(&cluster, "gfs:///vault out")), ["object_lock", "retention", "versions"]);
    assert_eq!(run(&cluster, "stat -c %a out/a"), "600\n");

    fs::write(cluster.directory().join(OsStr::from_bytes(b"s/bad\xff")), "").unwrap();
    assert_fails(&cluster, "--delete s gfs:///t", 1, "not UTF-8");
    run(&cluster, "gfs stat /t/d; gfs sync s out; ls out/bad*  >/dev/null; gfs sync --delete gfs:///t out");
    assert_eq!(run(&cluster, "ls out"), "a\nd\nv\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_sync_continues_and_shows_no_partial_file() {
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    run(&cluster, "mkdir s; echo a >s/a; seq 500000 >s/b; gfs sync s gfs:///s");
    // The copy of a local file would get its temporary name only after the first MiB.
    let mut command = cluster.gfs(&["sync", "-j1", "--bwlimit=100B", "gfs:///s", "gfs:///t"]).unwrap();
    let mut child = command.current_dir(cluster.directory()).spawn().unwrap();
    let fs = cluster.connect().await.unwrap();
    let has_begun = async || {
        ensure!(fs.exists("/t/a").await? && fs.list("/t").await?.len() == 2);
        Ok(())
    };
    let begun = eventually("the second file is begun", TIMEOUT, has_begun).await;
    child.kill().unwrap();
    child.wait().unwrap();
    begun.unwrap();
    assert!(!fs.exists("/t/b").await.unwrap());
    assert_eq!(sync(&cluster, "--delete s gfs:///t")["files"], 1);
    assert_eq!(fs.list("/t").await.unwrap().len(), 2);
    run(&cluster, "gfs get /t/b - | cmp - s/b");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_user_deletes_nothing_after_a_failed_listing() {
    let cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    run(
        &cluster,
        "gfs user add ann --uid 4321 >ann; gfs mkdir -p /home /s/d; gfs chown 4321 /home
         gfs touch /s/a /s/b /s/d/c /s/d/e; gfs chown 7:7 /s/a; gfs chmod 4755 /s/a; gfs chmod 555 /s/d",
    );
    let arguments = "--token-file ann --delete gfs:///s gfs:///home/t";
    assert_eq!(losses(&sync(&cluster, arguments)), ["owner_or_group"]);
    assert_eq!(changes(&sync(&cluster, arguments)), [0; 5]);
    run(&cluster, "gfs rm /s/b /s/d/c; gfs chmod 700 /s/d");
    assert_fails(&cluster, arguments, 7, "nothing is deleted");
    run(&cluster, "gfs chmod 555 /s/d");
    assert_eq!(sync(&cluster, arguments)["deleted"], 2);
    let fs = cluster.connect().await.unwrap();
    for (path, mode) in [("/home/t/a", 0o755), ("/home/t/d", 0o555)] {
        assert_eq!(fs.attributes(path).await.unwrap().mode, mode);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_between_clusters_keeps_logs_and_objects() {
    let shape = |chunk_bytes| Shape { chunk_bytes, ..Shape::default() };
    let (one, other) =
        (Cluster::start(shape(1 << 20)).await.unwrap(), Cluster::start(shape(2 << 20)).await.unwrap());
    run(&one, "gfs mkdir /data; gfs touch /data/a; echo one | gfs append --records /data/log");
    run(&one, "gfs set /data public=read; gfs set /data expire=30d");
    run(
        &one,
        "for line in 1 2 3 4 5 6 7 8 9 10 11 12; do yes $line | head -c 200000 | gfs append /data/text; done",
    );
    let fs = one.connect().await.unwrap();
    fs.set_extended("/data/a", "trusted.gfs.s3.tags", "{}").await.unwrap();
    fs.log("/data/events").await.unwrap().append("event").await.unwrap();
    let xattrs = [fs.extended("/data/a").await.unwrap(), fs.extended("/data/events").await.unwrap()];

    assert_eq!(losses(&sync(&one, "gfs:///data gfs:///copy")), ["bucket_policy", "bucket_settings"]);
    run(
        &one,
        "cmp <(gfs cat /data/text) <(gfs cat /copy/text); cmp <(gfs get /data/text -) <(gfs get /copy/text -)",
    );
    let token = other.token_file().map(|file| format!(" --target-token-file {}", file.display()));
    let remote = format!("gfs://{}/data{}", other.masters()[0], token.unwrap_or_default());
    for target in [remote, "local".to_owned()] {
        assert_eq!(
            sync(&one, &format!("gfs:///copy {target}"))["not_preserved"]["padding"]["example"],
            "text"
        );
    }
    let records = run(&other, "echo two | gfs append --records /data/log >&2; gfs cat --records /data/log");
    assert_eq!(records, "one\ntwo\n");
    let fs = other.connect().await.unwrap();
    assert_eq!([fs.extended("/data/a").await.unwrap(), fs.extended("/data/events").await.unwrap()], xattrs);
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_of_rsync_select_the_same_files() {
    require!(Need::Program("rsync"));
    let cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    run(
        &cluster,
        r"mkdir -p s/d/e s/cache; touch s/{a.c,a.o,keep.o,'CORP\ann',CORPann} s/d/{b.c,b.o} s/d/e/c.c s/cache/x
          printf '# comment\r\n\r\n+ keep.o\r\n*.o\r\ncache/\r\n' >list; (printf '\xef\xbb\xbf'; cat list) >bom
          (printf '\xff\xfe'; iconv -t UTF-16LE list) >utf16; find s -exec touch -d @1000000000 {} +",
    );
    let local = |name: &str| cluster.directory().join(name);
    for flags in [
        "--exclude-from list",
        "--exclude-from bom",
        "--exclude-from utf16",
        "--exclude keep.o --exclude-from - <list",
        "--include '*/' --include '*.c' --exclude '*'",
        "--include '/d/***' --exclude '*'",
        r"--delete-before -x --exclude 'CORP\ann'",
    ] {
        // rsync knows neither mark.
        let plain = flags.replace("bom", "list").replace("utf16", "list");
        run(
            &cluster,
            &format!("rm -rf ours theirs; rsync -a {plain} s/ theirs; gfs sync -av {flags} s ours"),
        );
        assert_eq!(describe(&local("ours")), describe(&local("theirs")), "{flags}");
    }
    run(&cluster, "gfs sync s gfs:///t; touch -r s/a.c -d '+1 second' s/a.c");
    assert_eq!(changes(&sync(&cluster, "--modify-window 1 s gfs:///t")), [0; 5]);
    assert_eq!(sync(&cluster, "s gfs:///t")["files"], 1);
    run(&cluster, "rm -r s/cache; gfs sync --delete --exclude $'cache/\\r' s gfs:///t; gfs stat /t/cache/x");
    assert_fails(&cluster, "--exclude-from missing s ours", 3, "--exclude-from");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_target_can_never_hold_fails_no_run() {
    let mut cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    run(
        &cluster,
        "gfs mkdir /vault /small; gfs set /vault lock=on; mkdir s links; touch s/f links/f; ln -s f s/link; mkfifo s/pipe",
    );
    assert_eq!(losses(&sync(&cluster, "--delete s gfs:///vault")), ["link_or_special_file"]);
    for number in 0..1004 {
        fs::hard_link(
            cluster.directory().join("links/f"),
            cluster.directory().join(format!("links/{number}")),
        )
        .unwrap();
    }
    let totals = sync(&cluster, "--delete links gfs:///links");
    assert_eq!((losses(&totals), changes(&totals)), (vec!["hard_link"], [2, 1, 1003, 0, 0]));

    // The new name fits only after the old one is gone.
    run(
        &cluster,
        "mkdir q; touch q/a q/b; gfs set /small max-entries=2; gfs sync q gfs:///small; mv q/b q/c",
    );
    assert_fails(&cluster, "--delete q gfs:///small", 1, "nothing is deleted");
    assert_eq!(changes(&sync(&cluster, "--delete-before q gfs:///small"))[0], 1);
    cluster.add_volume("/links/v", 1).await.unwrap();
    run(&cluster, "gfs touch /links/v/f; gfs sync -x gfs:///links out; test -d out/v -a ! -e out/v/f");
    run(&cluster, "gfs sync -x --delete-most q gfs:///links; gfs stat /links/v/f");
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_gives_nobody_more_rights_than_the_source() {
    let cluster = Cluster::start(Shape { closed: true, chunkservers: 2, ..Shape::default() }).await.unwrap();
    run(
        &cluster,
        "gfs user add ann --uid 4321 >ann; gfs mkdir -p /s/d /home; gfs chown 4321:4321 /s/d /home; gfs sync gfs:///s gfs:///t
         gfs rm -r /s/d; gfs mkdir /s/d; gfs chmod 700 /s/d; echo secret | gfs put - /s/d/f; gfs sync gfs:///s gfs:///t
         mkdir -m 700 photos; echo secret >photos/p; gfs sync photos gfs:///; gfs --token-file ann ls /home",
    );
    for path in ["/t/d/f", "/p"] {
        assert_eq!(
            shell(&cluster, &format!("gfs --token-file ann cat {path}")).status.code(),
            Some(7),
            "{path}"
        );
    }
    // Her copy gets her own group, which must not be able to read it.
    run(&cluster, "mkdir team; echo secret >team/f; chmod 640 team/f");
    run(&cluster, "export GFS_TOKEN_FILE=ann; gfs sync team gfs:///home/a; gfs put -a team /home/b");
    let fs = cluster.connect().await.unwrap();
    for path in ["/home/a/f", "/home/b/f"] {
        assert_eq!(fs.attributes(path).await.unwrap().mode, 0o600, "{path}");
    }
    run(&cluster, "gfs sync --change-root photos gfs:///");
    assert_eq!(fs.attributes("/").await.unwrap().mode, 0o700);
}

#[tokio::test(flavor = "multi_thread")]
async fn overlap_through_a_mount_is_refused() {
    require!(Need::Fuse);
    let cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let mount = Mounted::new(&cluster, "m", &[]).unwrap();
    let site = mount.point().join("site");
    run(&cluster, "gfs mkdir -p /site/new; gfs touch /site/a /site/new/b");
    for trees in
        ["SITE/new gfs:///site", "gfs:///site SITE/new", "SITE gfs:///site", "SITE gfs:///site/new/more"]
    {
        assert_fails(
            &cluster,
            &format!("--delete-most {}", trees.replace("SITE", site.to_str().unwrap())),
            2,
            "overlap",
        );
    }
    assert_eq!(run(&cluster, "gfs find /site"), "/site\n/site/a\n/site/new\n/site/new/b\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_tree_takes_calls_only_for_its_pages() {
    const FILES: u64 = 300;
    let cluster = Cluster::start(Shape { chunkservers: 2, ..Shape::default() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let object = || Changes::new().extended("trusted.gfs.s3", "{}").extended("user.large", vec![7; 8000]);
    let writes = (0..FILES)
        .map(|number| fs.write(format!("/s/{number}"), "x").changes(object()).parents().into_future());
    futures::future::try_join_all(writes).await.unwrap();
    assert_eq!(sync(&cluster, "gfs:///s gfs:///t")["files"], FILES);
    let count_calls = async || {
        let (_, metrics) = http_get(&cluster.masters()[0], "/metrics").await.unwrap();
        let counts = metrics
            .lines()
            .filter(|line| line.starts_with("gfs_request_seconds_count{") && line.contains("Files"));
        counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    let before = count_calls().await;
    assert_eq!(sync(&cluster, "--delete gfs:///s gfs:///t")["unchanged"], FILES + 1);
    let calls = count_calls().await - before;
    assert!((6..30).contains(&calls), "{calls} calls");
}
