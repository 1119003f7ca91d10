//! `gfs single` on several drives: the steps of docs/run/single.md.

use std::path::PathBuf;

use anyhow::ensure;
use gfs_client::fs::Gfs;
use gfs_tests::{Hosts, Loopback, eventually, wait_until_coded};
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
            (0..7).map(|number| Loopback.address(&format!("{role}-{number}")).unwrap()).collect()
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
            for number in 1..=masters {
                let identity = std::fs::read(self.drive(number).join("master/identity.json"))?;
                let identity: serde_json::Value = serde_json::from_slice(&identity)?;
                ensure!(members.iter().any(|member| identity["member"]["id"] == member.id), "{members:?}");
            }
            let checked = self.single.run(&["fsck"]);
            ensure!(checked.status.success(), "{checked:?}");
            Ok(())
        };
        eventually("the drives are rebuilt", STEP_TIMEOUT, is_whole).await.unwrap();
        wait_until_coded(&fs, OBJECT).await.unwrap();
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
    let reordered = gfs(&["server"]).args([3, 4, 1, 2].map(|number| machine.drive(number))).output().unwrap();
    assert!(complaint(&reordered).contains("is drive 3 of its store"), "{reordered:?}");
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
