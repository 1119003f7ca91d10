//! Random calls on locks get the same answers from a mount as from the kernel's own file system.

use std::collections::BTreeSet;
use std::fs;

use gfs_tests::{Cluster, Need, Shape, require};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::program::Program;
use super::{KINDS, mount};

const SEEDS: u64 = 4;
const CALLS: usize = 1000;
const PROGRAMS: usize = 3;
const DESCRIPTORS: [&str; 3] = ["a", "b", "c"];
/// Ranges begin below this byte, so that they often meet.
const BYTES: u64 = 24;

/// Two processes that make the same calls.
struct Twins {
    on_mount: Program,
    on_tmpfs: Program,
    open: Vec<&'static str>,
}

impl Twins {
    fn draw_call(&mut self, dice: &mut StdRng) -> String {
        let name = *DESCRIPTORS.choose(dice).unwrap();
        if !self.open.contains(&name) {
            let old = self.open.choose(dice).copied().filter(|_| dice.random_ratio(1, 3));
            let access = ["rw", "rw", "rw", "r", "w"].choose(dice).unwrap();
            self.open.push(name);
            return old
                .map_or_else(|| format!("open {name} file {access}"), |old| format!("dup {name} {old}"));
        }
        // A length of 0 reaches to the end, and a negative one backwards.
        let range = format!("{} {}", dice.random_range(0..BYTES), dice.random_range(-2..8));
        let mode = ["shared", "exclusive"].choose(dice).unwrap();
        let kind = KINDS.choose(dice).unwrap();
        match dice.random_range(0..12) {
            0 => {
                self.open.retain(|open| *open != name);
                format!("close {name}")
            }
            1..=3 => format!("lock {name} {kind} unlock {range}"),
            4..=6 => format!("test {name} {} {mode} {range}", ["fcntl", "ofd"].choose(dice).unwrap()),
            _ => format!("lock {name} {kind} {mode} {range}"),
        }
    }

    /// The ranges that the process has locked on tmpfs, as the mount should report them for its twin. On a mount, the kernel
    /// answers each `F_OFD_GETLK` with the process id -1.
    fn held(&self, call: &str) -> Vec<String> {
        let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", self.on_tmpfs.id())).unwrap();
        let text: String =
            descriptors.map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap()).collect();
        let pid = if call.contains("ofd") { -1 } else { i64::from(self.on_mount.id()) };
        let parse = |line: &str| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let ["lock:", _, "POSIX" | "OFDLCK", _, mode, _, _, first, last] = words[..] else { return None };
            let length = last.parse::<u64>().map_or(0, |last| last + 1 - first.parse::<u64>().unwrap());
            let mode = if mode == "READ" { "shared" } else { "exclusive" };
            Some(format!("{mode} {first} {length} {pid}"))
        };
        text.lines().filter_map(parse).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_lock_calls_get_the_same_answers_as_on_tmpfs() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [host] = mount(&cluster, [&[]]);
    let mut answers = BTreeSet::new();
    for seed in 0..SEEDS {
        let local = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let mounted = host.point().join(seed.to_string());
        fs::create_dir(&mounted).unwrap();
        let mut all = [(); PROGRAMS].map(|()| Twins {
            on_mount: Program::with_file(&mounted, "file"),
            on_tmpfs: Program::with_file(local.path(), "file"),
            open: Vec::new(),
        });
        let (mut dice, mut history) = (StdRng::seed_from_u64(seed), Vec::new());
        for _ in 0..CALLS {
            let index = dice.random_range(0..PROGRAMS);
            let line = all[index].draw_call(&mut dice);
            let (expected, answer) = (all[index].on_tmpfs.call(&line), all[index].on_mount.call(&line));
            history.push(format!("{index}: {line}: {answer}"));
            // `F_GETLK` may report any of the locks that are in the way.
            let is_right = match expected.contains(' ') {
                true => all.iter().any(|twins| twins.held(&line).contains(&answer)),
                false => answer == expected,
            };
            assert!(
                is_right,
                "seed {seed}: tmpfs answers `{expected}` to the last call:\n{}",
                history.join("\n")
            );
            answers.extend(answer.split(' ').next().map(str::to_owned));
        }
    }
    let all_kinds = ["EAGAIN", "EBADF", "EINVAL", "exclusive", "free", "ok", "shared"];
    assert_eq!(Vec::from_iter(answers), all_kinds, "the calls miss a case");
}
