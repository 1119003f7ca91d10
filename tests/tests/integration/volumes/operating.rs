//! The operators' commands cover all groups, and never take a silent metadata volume for a healthy one.

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, ensure};
use gfs_client::fs::{EntryId, ErrorKind, Gfs};
use gfs_tests::{
    Cluster, ROOT_GROUP, Role, Shape, TIMEOUT, eventually, free_address, gfs_binary, gfs_has_faults,
};
use serde_json::{Value, json};

use crate::{complaint, json_lines, printed, run_once, until_printed};

const PHOTOS: &str = "/data/photos";

fn run(cluster: &Cluster, line: &str) -> Output {
    let directory = cluster.directory();
    cluster.gfs(&line.split(' ').collect::<Vec<_>>()).unwrap().current_dir(directory).output().unwrap()
}

/// The stderr of a command, which must have failed with this code.
#[track_caller]
fn refusal(output: &Output, code: i32) -> String {
    assert_eq!(
        output.status.code(),
        Some(code),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        complaint(output)
    );
    complaint(output)
}

/// Waits until every group has noticed that one chunkserver is down.
async fn until_a_server_is_silent(cluster: &Cluster) {
    until_printed(cluster, "server list", &["down for"]).await;
    for group in cluster.groups() {
        let has_noticed = async || {
            let status = cluster.status_of(&group).await?;
            ensure!(status.servers.iter().any(|server| !server.alive), "{status:?}");
            Ok(())
        };
        eventually("the group misses the server", TIMEOUT, has_noticed).await.unwrap();
    }
}

/// Repeats a command that only reads, until it fails in this way.
async fn until_refused(cluster: &Cluster, line: &str, code: i32, part: &str) -> Output {
    let is_refused = async || {
        let output = run(cluster, line);
        ensure!(output.status.code() == Some(code) && complaint(&output).contains(part), "{output:?}");
        Ok(output)
    };
    eventually(&format!("`gfs {line}` is refused"), TIMEOUT, is_refused).await.unwrap()
}

/// Runs commands at the same time, because each waits for a silent volume.
fn run_all<const N: usize>(cluster: &Cluster, lines: [&str; N]) -> [Output; N] {
    let run_one = |line: &str| run(cluster, &format!("{line} --timeout 15s"));
    std::thread::scope(|scope| {
        let running = lines.map(|line| scope.spawn(move || run_one(line)));
        running.map(|thread| thread.join().unwrap())
    })
}

/// Stores a file whose content is its path.
async fn store(fs: &Gfs, path: &str, replicas: u32) {
    fs.write(path, path.to_owned()).replication(replicas).await.unwrap();
}

async fn until_readable(cluster: &Cluster, path: &str) {
    until_printed(cluster, &format!("cat {path} --timeout 5s"), &[path]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_cover_volumes_and_name_a_silent_one() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    // This client has no list of volumes.
    let early = cluster.connect().await.unwrap();
    cluster.add_volume(PHOTOS, 2).await.unwrap();
    cluster.add_volume("/logs", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for path in ["/a", "/data/photos/b", "/logs/c"] {
        store(&fs, path, 2).await;
    }
    check_calls_of_the_sdk(&early).await;
    check_commands_with_all_groups(&cluster).await;
    printed(&run(&cluster, "user add ann --uid 1500"));

    cluster.kill_group(PHOTOS).unwrap();
    until_printed(&cluster, "volume list", &["down for"]).await;
    let [status, df, servers, slow, added, other, bundle] = run_all(
        &cluster,
        [
            "cluster status",
            "df",
            "server list",
            "slow",
            "user add cid --uid 1502",
            "fsck /logs",
            "debug bundle -",
        ],
    );
    assert!(printed(&status).contains("volume /data/photos: unavailable"), "{status:?}");
    assert!(printed(&df).contains("3 of 3 alive") && printed(&servers).contains("alive"), "{df:?}");
    assert!(slow.status.success() && complaint(&slow).contains(PHOTOS), "{slow:?}");
    assert!(!printed(&added).is_empty() && printed(&other).starts_with("1 file,"), "{other:?}");
    assert!(printed(&bundle).split("# Servers that did not respond").nth(1).unwrap().contains(PHOTOS));

    let lines = [
        "fsck",
        "backup part --force --unencrypted",
        "user add ann --replace",
        "master list",
        "ok-to-stop s1 --enough 1",
        "server drain s1",
        "server forget s1",
        "server maintenance s1 --end",
        "cluster compare",
        "cluster set --repair-rate 50MB",
        "cluster set --hold-version false",
        "fsck --orphans",
        "df --quotas",
    ];
    let outputs = run_all(&cluster, lines);
    for (line, output) in lines.iter().zip(&outputs) {
        assert!(refusal(output, 5).contains("the volume /data/photos is unavailable"), "{line}: {output:?}");
    }
    let [fsck, _, replaced, ..] = &outputs;
    assert!(String::from_utf8_lossy(&fsck.stdout).contains("\n2 files, 2 chunks"), "{fsck:?}");
    assert!(complaint(fsck).contains(&cluster.addresses_of(PHOTOS)[0]), "{fsck:?}");
    assert!(!replaced.stdout.is_empty() && complaint(replaced).contains("the root group has the change"));
    let is_written = |name: &str| cluster.directory().join(name).exists();
    assert_eq!(["part", "part.volume-1", "part.volume-2"].map(is_written), [true, false, true]);
    assert!(String::from_utf8_lossy(&run(&cluster, "log").stdout).contains("no answer"));

    // One of its two masters is no majority. It must keep the other one from being recovered.
    let [first, second] = &cluster.masters_of(PHOTOS)[..] else { panic!() };
    cluster.restart(first).unwrap();
    until_refused(&cluster, "ls /data/photos --timeout 1s", 5, "only 1 of 2 masters answer").await;
    let recover = format!("master recover --data {}", cluster.data_of(second).display());
    assert!(refusal(&run(&cluster, &recover), 1).contains("another master of this cluster runs"));
    let login =
        format!("login --name second --token-file second --data {}", cluster.data_of(first).display());
    let mut login = cluster.gfs(&login.split(' ').collect::<Vec<_>>()).unwrap();
    printed(&login.env_remove("GFS_MASTERS").current_dir(cluster.directory()).output().unwrap());
}

async fn check_calls_of_the_sdk(fs: &Gfs) {
    let admin = fs.admin();
    let status = admin.cluster_status().await.unwrap();
    let usage = fs.usage("/").await.unwrap();
    assert_eq!((status.files, status.chunks, status.directories), (3, 3, usage.directories + 1));
    assert_eq!(admin.backup().await.unwrap_err().kind(), ErrorKind::InvalidInput);
    for (directory, chunks) in [(EntryId::from_raw(0), 3), (fs.attributes("/data").await.unwrap().id, 1)] {
        let (mut checked, mut next) = (0, None);
        for _ in 0..3 {
            let page = admin.survey(directory, next).await.unwrap();
            (checked, next) = (checked + page.checked, page.next);
            if next.is_none() {
                break;
            }
        }
        assert_eq!((checked, next), (chunks, None));
    }
}

async fn check_commands_with_all_groups(cluster: &Cluster) {
    until_printed(cluster, "fsck", &["3 files, 3 chunks"]).await;
    until_printed(cluster, "explain /data", &["1 chunk in 1 file"]).await;
    until_printed(cluster, "chunks /logs/c --verify --json", &["alike"]).await;
    until_printed(cluster, "cluster status", &["files: 3,", "volume /logs: 1 file, 1 chunk"]).await;
    until_printed(cluster, "volume list --json", &[r#""files":1"#, r#""path":"/logs""#]).await;
    until_printed(cluster, "cluster compare", &["no fault"]).await;
    assert_eq!(json_lines(&run(cluster, "log masters --json")).len(), 4);
    assert!(refusal(&run(cluster, "backup - --unencrypted"), 2).contains("--volume"));
    assert!(!run(cluster, "backup - --unencrypted --volume /logs/").stdout.is_empty());
    refusal(&run(cluster, "master list --volume /data"), 3);

    let masters = json_lines(&run(cluster, "master list --json"));
    let follower = masters.iter().find(|master| master["role"] == "follower").unwrap();
    assert_eq!((masters.len(), &follower["volume"]), (4, &json!(PHOTOS)));
    let [name, address] = ["name", "address"].map(|field| follower[field].as_str().unwrap());
    run_once(cluster, &format!("master transfer-leader {name}"), &[address]);
    refusal(&run(cluster, &format!("master remove {name} --volume /logs")), 3);
}

async fn until_replicas_are_counted(cluster: &Cluster, replicas: u64) {
    let are_counted = async || {
        for output in run_all(cluster, ["df --json", "server list --json"]) {
            let counts = json_lines(&output).into_iter().filter_map(|server| server["chunks"].as_u64());
            ensure!(counts.sum::<u64>() >= replicas, "{output:?}");
        }
        Ok(())
    };
    eventually("the servers' replicas are counted", TIMEOUT, are_counted).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_server_is_needed_by_no_volume() {
    let mut cluster = Cluster::start(Shape { chunkservers: 4, ..Shape::default() }).await.unwrap();
    cluster.add_volume(PHOTOS, 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let paths: Vec<String> = (0..8).map(|index| format!("{PHOTOS}/{index}")).collect();
    for path in &paths {
        store(&fs, path, 1).await;
    }
    let file = fs.open(&paths[0]).await.unwrap();
    let lonely = fs.admin().chunks(&file).await.unwrap()[0].replicas[0].clone();
    let (server, name) = (lonely.id, cluster.name_at(&lonely.address).unwrap());

    // The root group has no chunk, so it would agree to all of this.
    until_replicas_are_counted(&cluster, 8).await;
    let stop =
        until_refused(&cluster, &format!("ok-to-stop {server} --enough 1"), 5, "could not be read").await;
    assert!(String::from_utf8_lossy(&stop.stdout).contains(&paths[0]), "{stop:?}");
    cluster.kill(&name).unwrap();
    until_a_server_is_silent(&cluster).await;
    assert!(refusal(&run(&cluster, &format!("server forget {server}")), 2).contains("last replica"));
    cluster.restart(&name).unwrap();
    cluster.wait_for_all_groups().await.unwrap();
    run_once(&cluster, &format!("server drain {server}"), &["safe to remove"]);
    cluster.kill_group(PHOTOS).unwrap();
    for output in run_all(&cluster, ["server list", "cluster status"]) {
        let text = printed(&output);
        assert!(!text.contains("All files can be read"), "{text}");
        assert!(
            text.contains("waits for the volume /data/photos") && !text.contains("safe to remove"),
            "{text}"
        );
    }
    until_replicas_are_counted(&cluster, 8).await;
    cluster.restart_group(PHOTOS).unwrap();
    until_printed(&cluster, "server list", &["safe to remove"]).await;

    cluster.kill(&name).unwrap();
    cluster.empty_data(&name, false).unwrap();
    until_a_server_is_silent(&cluster).await;
    run_once(&cluster, &format!("server forget {server}"), &["is forgotten"]);
    for path in &paths {
        assert_eq!(&fs.read_to_string(path).await.unwrap(), path);
    }
    until_printed(&cluster, "fsck", &["8 files, 8 chunks"]).await;
}

/// The command that restores a backup into the directory of a master.
fn restore_line(cluster: &Cluster, backup: &str, master: &str) -> String {
    let (data, listen) = (cluster.data_of(master), cluster.address_of(master).unwrap());
    format!("restore {backup} --key key --data {} --listen {listen}", data.display())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_group_of_a_secured_cluster_is_restored_alone() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let master = cluster.add_volume(PHOTOS, 1).await.unwrap().remove(0);
    let fs = cluster.connect().await.unwrap();
    store(&fs, "/a", 3).await;
    store(&fs, "/data/photos/b", 3).await;
    let key = printed(&run(&cluster, "backup-key key"));
    let files = json_lines(&run(&cluster, &format!("backup all --json --encrypt-to {}", key.trim())));
    assert_eq!((&files[1]["file"], &files[1]["volume"]), (&json!("all.volume-1"), &json!(PHOTOS)));
    assert!(std::fs::read(cluster.directory().join("all.volume-1")).unwrap().starts_with(b"age-"));
    store(&fs, "/data/photos/later", 3).await;

    // A drill can't take the place of a running volume, and leaves nothing behind.
    let invited = format!("--invited {}", cluster.invitation_file(Role::Master).display());
    let address = free_address().unwrap();
    let drill = format!("restore all.volume-1 --key key --data drill --listen {address} {invited}");
    assert!(complaint(&run(&cluster, &drill)).contains("is intact, but was not restored"));
    assert_eq!(std::fs::read_dir(cluster.directory().join("drill")).unwrap().count(), 0);
    refusal(&run(&cluster, &format!("{drill} --closed")), 2);

    cluster.lose_group(PHOTOS).unwrap();
    cluster.move_server(&master).unwrap();
    let restore = format!("{} {invited}", restore_line(&cluster, "all.volume-1", &master));
    assert!(printed(&run(&cluster, &restore)).starts_with("restored: volume /data/photos"));
    cluster.restart(&master).unwrap();
    until_readable(&cluster, "/data/photos/b").await;
    refusal(&run(&cluster, "stat /data/photos/later"), 3);
    until_printed(&cluster, "fsck --orphans", &["1 chunk that the masters don't know"]).await;

    // The root group's backup knows the first volume at its old address, and not the second one.
    cluster.add_volume("/logs", 1).await.unwrap();
    store(&fs, "/logs/c", 3).await;
    cluster.lose_group(ROOT_GROUP).unwrap();
    printed(&run(&cluster, &restore_line(&cluster, "all", "master-1")));
    cluster.restart_group(ROOT_GROUP).unwrap();
    until_readable(&cluster, "/a").await;
    until_printed(&cluster, "volume list", &["unlisted", "gfs volume attach /logs"]).await;
    let attach = format!("volume attach {PHOTOS} --at {}", cluster.address_of(&master).unwrap());
    run_once(&cluster, &attach, &["is attached"]);
    until_readable(&cluster, "/data/photos/b").await;
    until_refused(&cluster, "fsck", 5, "the volume /logs is unavailable").await;
    until_refused(&cluster, "ok-to-stop s1 --enough 1", 5, "the volume /logs is unavailable").await;
    run_once(&cluster, "volume attach /logs", &["is attached"]);
    until_readable(&cluster, "/logs/c").await;
    until_printed(&cluster, "fsck", &["3 files, 3 chunks"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_root_group_does_not_go_back_to_replaced_masters() {
    let mut cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let former = cluster.add_volume(PHOTOS, 1).await.unwrap().remove(0);
    let key = printed(&run(&cluster, "backup-key key"));
    printed(&run(&cluster, &format!("backup all --encrypt-to {}", key.trim())));
    cluster.kill_group(PHOTOS).unwrap();
    let successor = cluster.prepare_volume_master(PHOTOS, Role::Master).unwrap();
    let invited = format!("--invited {}", cluster.invitation_file(Role::Master).display());
    printed(&run(&cluster, &format!("{} {invited}", restore_line(&cluster, "all.volume-1", &successor))));
    cluster.restart(&successor).unwrap();
    store(&cluster.connect().await.unwrap(), "/data/photos/new", 3).await;

    // Its successor tells it to stop.
    cluster.restart_to_refuse(&former).unwrap();
    cluster.wait_for_end(&former).await.unwrap();

    cluster.lose_group(ROOT_GROUP).unwrap();
    printed(&run(&cluster, &restore_line(&cluster, "all", "master-1")));
    cluster.restart_group(ROOT_GROUP).unwrap();
    let status = async || {
        let status = String::from_utf8(run(&cluster, "cluster status").stdout)?;
        ensure!(status.contains("gfs volume attach /data/photos"), "{status}");
        Ok(())
    };
    eventually("the status names the step", TIMEOUT, status).await.unwrap();
    // Unavailable, not missing.
    refusal(&run(&cluster, "stat /data/photos/new --timeout 8s"), 5);
    run_once(&cluster, "volume attach /data/photos", &["is attached"]);
    until_readable(&cluster, "/data/photos/new").await;
    store(&cluster.connect().await.unwrap(), "/data/photos/newer", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fail points; make faults runs it"]
async fn volume_is_removed_when_empty_or_given_up() {
    assert!(
        gfs_has_faults().unwrap(),
        "giving up a volume takes twelve minutes without the feature `faults`"
    );
    let mut cluster = Cluster::prepare(Shape::default()).unwrap();
    cluster.set_variables(&[("GFS_TUNED", "volume_lease_s=5")]);
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
    assert!(printed(&run(&cluster, "volume list")).contains("no volumes"));
    cluster.add_volume(PHOTOS, 1).await.unwrap();
    cluster.add_volume("/logs", 1).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    store(&fs, "/data/photos/b", 3).await;
    store(&fs, "/logs/c", 3).await;

    refusal(&run(&cluster, "volume remove /data"), 3);
    for step in ["rm -r /data/photos/*", "trash empty /data/photos"] {
        let refused = run(&cluster, "volume remove /data/photos");
        assert!(!refused.status.success() && complaint(&refused).contains("trash"), "{refused:?}");
        printed(&run(&cluster, step));
    }
    run_once(&cluster, "volume remove /data/photos/", &["/data/photos is removed"]);
    assert_eq!(printed(&run(&cluster, "ls /data")), "");
    cluster.retire_volume(PHOTOS).unwrap();

    cluster.retire_volume("/logs").unwrap();
    assert!(refusal(&run(&cluster, "volume remove /logs --timeout 8s"), 5).contains("/logs"));
    assert!(refusal(&run(&cluster, "volume remove /logs --lost"), 1).contains("nothing was changed"));
    assert_eq!(json_lines(&run(&cluster, "volume list --json"))[0]["state"], "serving");
    assert_eq!(json_lines(&run(&cluster, "volume remove /logs --lost --yes --json"))[0]["lost"], true);
    printed(&run(&cluster, "mkdir /logs"));
    until_printed(&cluster, "fsck", &["0 files"]).await;
    assert_eq!(json_lines(&run(&cluster, "backup all --unencrypted --json")).len(), 1);
}

/// A running `gfs dev`. Its servers end with it.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        Command::new("kill").arg(self.0.id().to_string()).status().ok();
        self.0.wait().ok();
    }
}

/// Starts `gfs dev`, and returns it with the content of its `cluster.json`.
async fn start_dev(directory: &Path, flags: &str) -> (Dev, Value) {
    let mut command = Command::new(gfs_binary().unwrap());
    command.args(["dev", "--s3", "0", "--page", "0", "--dir"]).arg(directory).args(flags.split_whitespace());
    command.env("GFS_PARENT_PID", std::process::id().to_string()).env("RUST_LOG", "error");
    let mut dev = Dev(command.stdout(Stdio::null()).spawn().unwrap());
    let is_up = async || {
        assert_eq!(dev.0.try_wait()?, None, "gfs dev has ended");
        serde_json::from_slice(&std::fs::read(directory.join("cluster.json"))?).context("cluster.json")
    };
    let file = eventually("gfs dev is up", 2 * TIMEOUT, is_up).await.unwrap();
    (dev, file)
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_cluster_has_its_volumes_again_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let port = gfs_tests::free_ports(4).unwrap();
    let gfs = |line: &str| {
        let mut command = Command::new(gfs_binary().unwrap());
        command
            .env("GFS_MASTERS", format!("127.0.0.1:{port}"))
            .env("GFS_TOKEN_FILE", directory.path().join("token"));
        command.args(line.split(' ')).output().unwrap()
    };
    let flags = format!("--closed --volumes 2 --masters 1 --shadows 0 --chunkservers 1 --port {port}");
    let (dev, file) = start_dev(directory.path(), &flags).await;
    assert!(
        file["processes"].as_array().unwrap().iter().any(|process| process["volume"] == "/vol2"),
        "{file}"
    );
    printed(&gfs("put /etc/passwd /vol2/passwd"));
    printed(&gfs("volume remove /vol1"));
    drop(dev);

    let _dev = start_dev(directory.path(), "").await;
    assert_eq!(gfs("cat /vol2/passwd").stdout, std::fs::read("/etc/passwd").unwrap());
    let volumes = json_lines(&gfs("volume list --json"));
    assert_eq!((volumes.len(), &volumes[0]["path"], &volumes[0]["number"]), (1, &json!("/vol2"), &json!(2)));
}
