//! The command of `deploy/Containerfile` as process 1, without a container engine: in namespaces, on an overlay of this
//! system that is prepared like the image. Needs root.

use std::process::{Command, Output};

use anyhow::ensure;
use gfs_tests::{Need, Prerequisite, eventually, gfs_binary, require, workspace};
use rustix::process::Signal;

use super::instance::{Instance, ROOT, STEP_TIMEOUT, children_of, signal};
use crate::printed;

/// No account has this id, so it has no home either.
const USER: &str = "54321";

/// Arguments: a scratch directory, the program, the project, the volume, its place, the host name, and the command.
const ENTER: &str = r#"
scratch=$1 program=$2 project=$3 volume=$4 place=$5
echo "$6" >/proc/sys/kernel/hostname
shift 6
mkdir -p "$scratch" && mount -t tmpfs tmpfs "$scratch" && cd "$scratch" && mkdir changes work root
mount -t overlay overlay -o lowerdir=/,upperdir=changes,workdir=work root
mount -t proc proc root/proc && mount --rbind /dev root/dev
rm -rf root/etc/gfs && cp -r "$project/deploy/container" root/container && chroot root /container/prepare nobody
touch root/usr/local/bin/gfs && mount --bind "$program" root/usr/local/bin/gfs
[ -d "$volume" ] || cp -a root/data "$volume"
mkdir -p "root$place" && mount --bind "$volume" "root$place"
exec chroot root "$@"
"#;

/// The words of an instruction of the Containerfile, or of the list in it.
fn instruction(name: &str) -> Vec<String> {
    let file = std::fs::read_to_string(workspace().join("deploy/Containerfile")).unwrap();
    let rest = file.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    rest.find('[')
        .map_or_else(|| vec![rest.trim().to_owned()], |at| serde_json::from_str(&rest[at..]).unwrap())
}

/// The words that run a command as the container's user, with the image's variables.
fn as_user() -> Vec<String> {
    let words = ["setpriv", "--reuid", USER, "--regid", USER, "--clear-groups", "env", "-i"];
    let path = "PATH=/usr/local/bin:/usr/bin:/bin";
    words.into_iter().chain([path]).map(str::to_owned).chain(instruction("ENV")).collect()
}

/// Returns the id that process 1 has outside.
async fn start_container(single: &mut Instance, place: &str, host: &str, command: &[String]) -> u32 {
    let mut unshare = Command::new("unshare");
    unshare.args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "sh", "-ec", ENTER, "sh"]);
    unshare
        .args([single.beside("scratch"), gfs_binary().unwrap(), workspace().to_owned(), single.data()])
        .args([place, host]);
    unshare.args(as_user()).args(ROOT.variables().map(|(name, value)| format!("{name}={value}")));
    unshare
        .arg("GFS_S3_BUCKETS=work")
        .args(instruction("ENTRYPOINT"))
        .args(command)
        .args(single.port_flags());
    single.spawn_command(&mut unshare);
    single.wait_until_healthy().await;
    children_of(single.id())[0]
}

fn exec(first: u32, command: &[impl AsRef<std::ffi::OsStr>]) -> Output {
    let mut nsenter = Command::new("nsenter");
    nsenter.args(["--target", &first.to_string(), "--mount", "--uts", "--pid", "--root", "--wd"]);
    nsenter.args(as_user()).args(command).output().unwrap()
}

/// Kills process 1 after a failure: the change of its user has cancelled `--kill-child`.
struct KillOnPanic(u32);

impl Drop for KillOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            Command::new("kill").args(["-KILL", &self.0.to_string()]).status().ok();
        }
    }
}

/// Even root may lack them in a container.
struct Namespaces;

impl Prerequisite for Namespaces {
    fn obstacle(&self) -> Option<String> {
        let probe = Command::new("unshare").args(["--mount", "--uts", "--pid", "--fork", "true"]).output();
        (!probe.is_ok_and(|said| said.status.success()))
            .then(|| "needs mount, UTS and PID namespaces".to_owned())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn image_runs_as_process_one_for_any_user_and_host_name() {
    require!(Need::Root, Namespaces);
    let mut single = Instance::new();
    let first = start_container(&mut single, "/data", "first", &instruction("CMD")).await;
    let guard = KillOnPanic(first);
    single.put(ROOT, "/work/kept", "kept");
    assert_eq!(printed(&exec(first, &instruction("HEALTHCHECK"))), "healthy\n");
    assert!(printed(&exec(first, &["gfs", "whoami"])).contains("administrator"));

    let servers = children_of(first);
    printed(&exec(first, &["sh", "-c", "sleep 600 >/dev/null 2>&1 &"]));
    let orphan = *children_of(first).iter().find(|child| !servers.contains(child)).unwrap();
    signal(orphan, Signal::KILL);
    let is_reaped = async || {
        ensure!(children_of(first) == servers);
        Ok(())
    };
    eventually("the orphan is reaped", STEP_TIMEOUT, is_reaped).await.unwrap();
    single.stop_process(first).await;
    drop(guard);

    let of_minio = ["server", "/export", "--console-address", "127.0.0.1:0"].map(str::to_owned);
    let first = start_container(&mut single, "/export", "second", &of_minio).await;
    let _guard = KillOnPanic(first);
    assert_eq!(printed(&exec(first, &["mc", "ready", "local"])), "healthy\n");
    assert_eq!(printed(&exec(first, &["gfs", "cat", "/work/kept"])), "kept");
    single.stop_process(first).await;
}
