//! `gfs single` on several drives: the steps of docs/run/single.md.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_tests::{Hosts, KillOnDrop, Loopback, eventually, wait_until_coded};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;

use super::instance::{Instance, Login, ROOT, STEP_TIMEOUT, children_of, gfs, signal};
use crate::{complaint, json_lines, printed};

const OBJECT: &str = "/work/large";

/// 2.7 MB, which is enough to be coded.
fn content() -> String {
    (0..400_000).map(|line| format!("{line}\n")).collect()
}

/// The instance's own directory stands for the link of the image, through which commands find a working drive.
struct Machine {
    single: Instance,
    drives: usize,
    masters: Vec<String>,
    chunkservers: Vec<String>,
}

impl Machine {
    async fn with_object(drives: usize) -> Self {
        let addresses = |role: &str| {
            (0..8).map(|number| Loopback.address(&format!("{role}-{number}")).unwrap()).collect()
        };
        let mut machine = Self {
            single: Instance::new(),
            drives,
            masters: addresses("master"),
            chunkservers: addresses("chunkserver"),
        };
        machine.start().await;
        machine.single.put(ROOT, OBJECT, &content());
        machine
    }

    fn drive(&self, number: usize) -> PathBuf {
        self.single.beside(&format!("drive{number}"))
    }

    async fn start(&mut self) {
        let ports = |all: &[String]| {
            all.iter().map(|at| at.rsplit_once(':').unwrap().1).collect::<Vec<_>>().join(",")
        };
        let mut command = gfs(&["server"]);
        command
            .arg(self.single.beside(&format!("drive{{1...{}}}", self.drives)))
            .args(["--s3", &self.single.s3]);
        command.args([
            "--master-port",
            &ports(&self.masters),
            "--chunkserver-port",
            &ports(&self.chunkservers),
        ]);
        command
            .envs(ROOT.variables())
            .env("GFS_S3_BUCKETS", "work")
            .env("GFS_SINGLE_LINK", self.single.data());
        self.single.spawn_command(&mut command);
        self.single.wait_until_healthy().await;
    }

    async fn connect(&self) -> Gfs {
        Gfs::connect(&self.masters).token_file(self.single.data().join("token")).await.unwrap()
    }

    /// Checks the code that the start has chosen, and ends its delay.
    async fn code_now(&self, code: &str) {
        let fs = self.connect().await;
        assert_eq!(fs.attributes("/").await.unwrap().coding.unwrap().code, code.parse().ok());
        printed(&self.single.run(&["set", "/", &format!("code={code}"), "after=0s"]));
        wait_until_coded(&fs, OBJECT).await.unwrap();
    }

    /// Takes a drive away while its servers run.
    fn pull(&self, number: usize) {
        let drive = self.drive(number);
        let mut servers = children_of(self.single.id());
        servers.retain(|server| {
            std::fs::read_to_string(format!("/proc/{server}/cmdline")).is_ok_and(|line| {
                line.split('\0').nth(3).is_some_and(|data| PathBuf::from(data).starts_with(&drive))
            })
        });
        assert!(!servers.is_empty());
        servers.iter().for_each(|server| signal(*server, Signal::STOP));
        std::fs::rename(&drive, drive.with_extension("pulled")).unwrap();
        servers.iter().for_each(|server| signal(*server, Signal::KILL));
    }

    fn insert_empty(&self, numbers: &[usize]) {
        numbers.iter().for_each(|number| std::fs::create_dir(self.drive(*number)).unwrap());
    }

    /// Waits until the cluster lists only working servers, and the object has all its shards.
    async fn wait_until_rebuilt(&self, masters: usize) {
        let fs = self.connect().await;
        let is_whole = async || {
            let servers = fs.admin().disk_free().await?;
            ensure!(servers.len() == self.drives && servers.iter().all(|server| server.alive), "{servers:?}");
            let members = fs.admin().leader().await?.members;
            ensure!(members.len() == masters && members.iter().all(|member| member.voter), "{members:?}");
            // Until a new master has joined, the lost one is listed at its address.
            let id_on = |number| {
                let identity = std::fs::read(self.drive(number).join("master/identity.json")).ok()?;
                serde_json::from_slice::<serde_json::Value>(&identity).ok()?["member"]["id"].as_u64()
            };
            let ids: Vec<u64> = (1..=self.drives).filter_map(id_on).collect();
            ensure!(members.iter().all(|member| ids.contains(&member.id)), "{members:?} {ids:?}");
            let status = fs.admin().cluster_status().await?;
            ensure!(status.masters.iter().all(|master| master.lag.is_some()), "{status:?}");
            let checked = self.single.run(&["fsck"]);
            ensure!(checked.status.success(), "{checked:?}");
            Ok(())
        };
        eventually("the drives are rebuilt", STEP_TIMEOUT, is_whole).await.unwrap();
        wait_until_coded(&fs, OBJECT).await.unwrap();
    }

    fn count_masters(&self) -> usize {
        [1, 1, 3, 3, 5][self.drives.min(5) - 1]
    }

    fn status(&self) -> String {
        String::from_utf8_lossy(&self.single.run(&["cluster", "status"]).stdout).into_owned()
    }

    async fn wait_for_status(&self, text: &str) {
        let is_shown = async || {
            let status = self.status();
            ensure!(status.contains(text), "{status}");
            Ok(())
        };
        eventually(&format!("the status says `{text}`"), STEP_TIMEOUT, is_shown).await.unwrap();
    }

    /// Stops the servers, and moves a drive to a new path, which it returns.
    async fn unmount(&mut self, number: usize) -> PathBuf {
        self.single.stop().await;
        let away = self.single.beside(&format!("away-{}", rand::random::<u64>()));
        std::fs::rename(self.drive(number), &away).unwrap();
        away
    }

    async fn replace(&mut self, number: usize) -> PathBuf {
        let former = self.unmount(number).await;
        self.insert_empty(&[number]);
        self.start().await;
        self.assert_serves();
        self.wait_until_rebuilt(self.count_masters()).await;
        former
    }

    async fn add_drives(&mut self, drives: usize) {
        self.single.stop().await;
        self.insert_empty(&Vec::from_iter(self.drives + 1..=drives));
        self.drives = drives;
        self.start().await;
    }

    #[track_caller]
    fn assert_serves(&self) {
        assert!(
            self.single.ask(ROOT, &format!("GET {OBJECT}"), "").ends_with(&content()),
            "{}",
            self.single.log()
        );
        self.single.put(ROOT, "/work/small", "new");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_six_drives_fail_and_are_replaced() {
    let mut machine = Machine::with_object(6).await;
    machine.code_now("4+2").await;
    printed(&machine.single.run(&["user", "add", "job", "--uid", "1234", "--gid", "1234"]));
    let key = &json_lines(&machine.single.run(&["key", "create", "--user", "job", "--json"]))[0];
    let key = Login { id: key["key"].as_str().unwrap(), secret: key["secret"].as_str().unwrap() };

    machine.pull(1);
    machine.pull(2);
    machine.assert_serves();
    // The first request of a user makes the gateway read its token again.
    assert!(machine.single.ask(key, "GET /work/small", "").ends_with("new"));
    machine.single.wait_until_healthy().await;
    machine.single.stop().await;
    machine.start().await;
    machine.assert_serves();
    assert_eq!(machine.single.log().matches("starting without a drive").count(), 2);

    machine.single.stop().await;
    machine.insert_empty(&[1, 2]);
    machine.start().await;
    machine.wait_until_rebuilt(5).await;
    machine.pull(3);
    machine.pull(4);
    machine.assert_serves();
}

#[tokio::test(flavor = "multi_thread")]
async fn seventh_drive_takes_the_shard_of_a_failed_one() {
    let machine = Machine::with_object(7).await;
    machine.code_now("4+2").await;
    printed(&machine.single.run(&["cluster", "set", "--lost-after", "5s"]));
    let holders = || {
        let chunk = json_lines(&machine.single.run(&["chunks", "--json", OBJECT])).remove(0);
        let servers = chunk["replicas"].as_array().unwrap();
        let is_holder =
            |drive: &usize| servers.iter().any(|it| it["address"] == machine.chunkservers[drive - 1]);
        (1..=7).filter(is_holder).collect::<Vec<_>>()
    };
    // Masters run on drives 1 to 5. Pulling the last three holders leaves a majority of them.
    let before = holders();
    let [_, _, _, third, second, first] = before[..] else { panic!("{before:?}") };
    machine.pull(first);
    let is_rebuilt = async || {
        let now = holders();
        ensure!(now.len() == 6 && !now.contains(&first), "{now:?}");
        Ok(())
    };
    eventually("the seventh drive has a shard", STEP_TIMEOUT, is_rebuilt).await.unwrap();
    machine.pull(second);
    machine.pull(third);
    machine.assert_serves();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_drive_grows_to_four_and_recovers_from_two() {
    let mut machine = Machine::with_object(1).await;
    machine.single.stop().await;
    machine.drives = 4;
    machine.insert_empty(&[2, 3, 4]);
    machine.start().await;
    assert!(machine.single.log().contains("`gfs set -R / replication=3`"), "{}", machine.single.log());
    printed(&machine.single.run(&["set", "-R", "/", "replication=3"]));
    machine.code_now("2+2").await;
    machine.wait_until_rebuilt(3).await;
    let alone = gfs(&["server"]).arg(machine.drive(1)).output().unwrap();
    assert!(complaint(&alone).contains("a store of 4 drives"), "{alone:?}");

    machine.pull(1);
    machine.pull(2);
    machine.single.stop().await;

    printed(
        &gfs(&["master", "recover", "--give-up", "--data"])
            .arg(machine.drive(3).join("master"))
            .output()
            .unwrap(),
    );
    machine.insert_empty(&[1, 2]);
    machine.start().await;
    machine.assert_serves();
    machine.wait_until_rebuilt(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_drives_fails_and_is_replaced() {
    let mut machine = Machine::with_object(3).await;
    machine.code_now("2+1").await;
    machine.pull(1);
    machine.assert_serves();

    machine.single.stop().await;
    machine.insert_empty(&[1]);
    machine.start().await;
    machine.wait_until_rebuilt(3).await;
    machine.pull(2);
    machine.assert_serves();
}

/// "Add drives", "Replace a drive" and "Most masters are lost".
async fn follow_recipes(drives: usize, more: usize, code: &str) {
    let mut machine = Machine::with_object(drives).await;
    if drives > 1 {
        printed(&machine.single.run(&["set", "/", "after=0s"]));
        wait_until_coded(&machine.connect().await, OBJECT).await.unwrap();
        machine.replace(drives).await;
    }
    machine.add_drives(more).await;
    printed(&machine.single.run(&["set", "/", &format!("code={code}"), "after=0s"]));
    printed(&machine.single.run(&["set", "-R", "/", "replication=3"]));
    let fs = machine.connect().await;
    let has_code = async || {
        let chunks = wait_until_coded(&fs, OBJECT).await?;
        ensure!(chunks[0].code == code, "{chunks:?}");
        Ok(())
    };
    eventually("the object has the new code", STEP_TIMEOUT, has_code).await.unwrap();
    machine.wait_until_rebuilt(machine.count_masters()).await;

    machine.unmount(1).await;
    machine.insert_empty(&[1]);
    let mut recover = gfs(&["master", "recover", "--give-up", "--data"]);
    printed(&recover.arg(machine.drive(2).join("master")).output().unwrap());
    (3..=more).for_each(|number| std::fs::remove_dir_all(machine.drive(number).join("master")).unwrap());
    machine.start().await;
    machine.assert_serves();
    machine.wait_until_rebuilt(machine.count_masters()).await;
}

/// "Grow into a cluster", with other loopback addresses as the other machines.
async fn grow_into_a_cluster(drives: usize) {
    let mut machine = Machine::with_object(drives).await;
    if drives > 1 {
        printed(&machine.single.run(&["set", "/", "after=0s"]));
        wait_until_coded(&machine.connect().await, OBJECT).await.unwrap();
    }
    machine.wait_for_status("All servers run on one machine").await;
    let (single, mut added, mut masters) = (&machine.single, Vec::new(), Vec::new());
    for host in ["127.0.0.2", "127.0.0.3"] {
        for role in ["master", "chunkserver"] {
            let (name, address) =
                (format!("{role}-{host}"), Loopback.address(role).unwrap().replace("127.0.0.1", host));
            let invitation = single.beside(&format!("invitation-{name}"));
            std::fs::write(&invitation, printed(&single.run(&["invite", role]))).unwrap();
            let mut server = gfs(&[role, "--listen", &address]);
            server.arg("--data").arg(single.beside(&name)).arg("--invited").arg(invitation);
            added.push(KillOnDrop(server.stderr(std::process::Stdio::null()).spawn().unwrap()));
            masters.extend((role == "master").then_some(address));
        }
    }
    machine.wait_for_status("127.0.0.3").await;
    if drives > 1 {
        printed(&single.run(&["set", "/", "code=2+2"]));
    }
    printed(&single.run(&["set", "-R", "/", "replication=3"]));
    machine.wait_for_status("The cluster survives the loss of any one of its 3 machines").await;
    machine.single.stop().await;
    let read = machine.single.run(&["--masters", &masters.join(","), "cat", OBJECT]);
    assert!(printed(&read) == content());
}

macro_rules! recipe_tests {
    ($($name:ident: $recipe:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            Box::pin($recipe).await;
        }
    )*};
}

recipe_tests! {
    recipes_work_from_one_drive: follow_recipes(1, 4, "2+2");
    recipes_work_from_three_drives: follow_recipes(3, 4, "2+2");
    recipes_work_from_four_drives: follow_recipes(4, 6, "4+2");
    recipes_work_from_six_drives: follow_recipes(6, 7, "4+2");
    one_drive_grows_into_a_cluster: grow_into_a_cluster(1);
    three_drives_grow_into_a_cluster: grow_into_a_cluster(3);
    four_drives_grow_into_a_cluster: grow_into_a_cluster(4);
    six_drives_grow_into_a_cluster: grow_into_a_cluster(6);
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        std::fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Removes, cuts or changes one file below a directory. Returns what it has done.
fn damage_a_file(directory: &Path, random: &mut StdRng) -> String {
    let file = files_below(directory).choose(random).unwrap().clone();
    let mut bytes = std::fs::read(&file).unwrap();
    // Logs end with unused space.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let how = if used == 0 { "removed" } else { ["removed", "cut", "flipped"].choose(random).unwrap() };
    match how {
        "cut" => bytes.truncate(random.random_range(0..used)),
        "flipped" => bytes[random.random_range(0..used)] ^= 1 << random.random_range(0..8),
        _ => {}
    }
    if how == "removed" { std::fs::remove_file(&file) } else { std::fs::write(&file, bytes) }.unwrap();
    format!("{how} {}", file.display())
}

/// `GFS_SEED` chooses other drives and files.
#[tokio::test(flavor = "multi_thread")]
async fn store_survives_any_mishap_of_one_drive() {
    let mut random = StdRng::seed_from_u64(std::env::var("GFS_SEED").map_or(1, |seed| seed.parse().unwrap()));
    let mut machine = Machine::with_object(4).await;
    machine.code_now("2+2").await;
    let mishaps =
        ["removed", "damaged", "swapped", "damaged", "emptied", "damaged", "added", "damaged", "returned"];
    for (round, mishap) in mishaps.into_iter().enumerate() {
        machine.single.put(ROOT, &format!("/work/{round}"), mishap);
        let number = random.random_range(1..=machine.drives);
        let drive = machine.drive(number);
        eprintln!("drive {number} is {mishap}");
        match mishap {
            "removed" => {
                let away = machine.unmount(number).await;
                machine.start().await;
                machine.assert_serves();
                machine.wait_for_status(&format!("{} is missing", drive.display())).await;
                machine.single.stop().await;
                std::fs::rename(away, drive).unwrap();
            }
            "damaged" => {
                machine.single.stop().await;
                let damage = damage_a_file(&drive, &mut random);
                eprintln!("{damage}");
            }
            "swapped" => {
                let (away, other) =
                    (machine.unmount(number).await, machine.drive(number % machine.drives + 1));
                std::fs::rename(&other, drive).unwrap();
                std::fs::rename(away, other).unwrap();
            }
            "emptied" => drop(machine.replace(number).await),
            "added" => machine.add_drives(machine.drives + 1).await,
            _ => {
                let former = machine.replace(number).await;
                machine.unmount(number).await;
                std::fs::rename(former, drive).unwrap();
            }
        }
        if !["emptied", "added"].contains(&mishap) {
            machine.start().await;
        }
        machine.assert_serves();
        if mishap == "damaged" {
            machine.wait_until_rebuilt(machine.count_masters()).await;
            // Damage in a replica shows only when it is read.
            machine.single.run(&["scrub"]);
        }
        for (earlier, text) in mishaps[..=round].iter().enumerate() {
            assert!(machine.single.ask(ROOT, &format!("GET /work/{earlier}"), "").ends_with(text));
        }
        machine.wait_until_rebuilt(machine.count_masters()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_with_a_damaged_key_gets_a_new_one() {
    let mut machine = Machine::with_object(3).await;
    machine.single.stop().await;
    std::fs::write(machine.drive(2).join("chunks/tls/credentials"), "damaged").unwrap();
    machine.start().await;
    machine.wait_for_status("1 master and 1 chunkserver").await;
    machine.wait_for_status("Nothing to do").await;
}

#[test]
fn directory_that_is_no_mount_point_is_refused_on_request() {
    let single = Instance::new();
    let mut command = gfs(&["single", "--empty-drives", "mounted", "--data"]);
    let refused = command.arg(single.beside("drive{1...3}")).output().unwrap();
    assert!(complaint(&refused).contains("drive1 is empty and not the root of a file system"), "{refused:?}");
    assert!(!single.beside("drive1").exists());
}
