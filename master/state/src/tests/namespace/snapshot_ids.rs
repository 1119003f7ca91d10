//! Snapshots keep to the identity of entries: they follow renames, and keep hard links.

use gfs_proto::id::RequestId;

use crate::lookup::{cut, read};
use crate::schema::actor::Actor;
use crate::schema::command::LEVEL;
use crate::schema::reply::Denial;
use crate::tests::script::path;
use crate::tests::user_sessions::{Users, denial, user};
use crate::{Applied, Command, Proposal, Rejected};

const ALICE: u32 = 2001;
const BOB: u32 = 2002;

/// Alice's snapshot of `/a` at `/p/s`.
struct Build {
    users: Users,
    alice: Actor,
    request: Option<RequestId>,
}

impl Build {
    fn new(level: u32) -> Self {
        let mut users = Users::at_cluster_version(level);
        for name in ["/a/", "/a/f", "/p/"] {
            users.add(name, ALICE, 0o755);
        }
        Self { users, alice: user(ALICE, &[]), request: None }
    }

    fn run(&mut self, lines: &str) {
        self.users.world.run_lines(lines);
    }

    fn begin(&mut self) {
        let request = *self.request.insert(self.users.next_request(&self.alice));
        let command = Command::BeginSnapshot { source: path("/a"), target: path("/p/s"), request };
        self.users.admin(command).unwrap();
    }

    /// Returns false if the build has ended before.
    fn step(&mut self) -> bool {
        let Some(build) = read::running_snapshot(&self.users.world.memory).unwrap() else { return false };
        self.run(&format!("build {} 1", build.root));
        true
    }

    /// Takes all steps, and sends the client's request. That makes a snapshot in one command, unless it has an answer.
    fn finish(&mut self) -> Result<Applied, Rejected> {
        while self.step() {}
        assert_eq!(cut::current(&self.users.world.memory), Ok(None));
        let request = self.request.unwrap_or_else(|| self.users.next_request(&self.alice));
        let command = Command::Snapshot { source: path("/a"), target: path("/p/s") };
        let proposal = Proposal { request: Some(request), ..Proposal::internal(Default::default(), command) };
        self.users.world.apply(&proposal).reply
    }

    fn has(&self, at: &str) -> bool {
        read::stat(&self.users.world.memory, &path(at)).is_ok()
    }

    /// Gives a file chunks that no client can write, with 7 bytes in the last one.
    fn fill(&mut self, at: &str, chunks: u32) {
        let file = self.users.entry(at).id;
        for index in 0..chunks {
            let handle = read::next_chunk_handle(&self.users.world.memory).unwrap();
            self.run(&format!("add {file} {index} 1 1; confirm {handle} v1 0; revoke {handle} v1 1 1 1"));
            self.run(&format!("confirm {handle} v2 0; finish {handle} v2/0 7"));
        }
    }
}

/// Runs the lines before the cut in one build, and after it in another.
fn changed_builds(lines: &str) -> [Build; 2] {
    [false, true].map(|is_after_cut| {
        let mut build = Build::new(LEVEL);
        build.users.add("/private/", BOB, 0o700);
        build.begin();
        if is_after_cut {
            build.step();
        }
        build.run(lines);
        build
    })
}

#[test]
fn large_snapshot_follows_its_renamed_directories() {
    for lines in ["mv /p /q", "mv /p /q; make directory /p owner=2001", "mv /p /q; mv /a /b; mkdir /a"] {
        for mut build in changed_builds(lines) {
            build.finish().unwrap();
            assert!(build.has("/q/s/f") && !build.has("/p/s"), "{lines}");
        }
    }
}

#[test]
fn snapshot_that_began_at_version_24_keeps_its_paths() {
    let mut build = Build::new(24);
    build.run("link /a/f /a/g");
    build.begin();
    build.run("level 25; mv /p /q; make directory /p owner=2001");
    build.finish().unwrap();
    assert_eq!(build.users.entry("/p/s/f").link_count(), 1);
}

#[test]
fn request_runs_anew_if_an_entry_of_its_build_is_deleted() {
    for lines in ["rm /p", "remove --forever /p; collect 9"] {
        for mut build in changed_builds(lines) {
            assert_eq!(build.finish(), Err(Rejected::NotFound { path: path("/p") }), "{lines}");
        }
    }
    for mut build in changed_builds("rm /p; make directory /p owner=2001") {
        build.finish().unwrap();
        assert!(build.has("/p/s/f"));
    }
    let [mut before, mut after] = changed_builds("rm -r /a; make directory /a owner=2001; create /a/new");
    before.finish().unwrap();
    after.finish().unwrap();
    assert!(before.has("/p/s/new") && after.has("/p/s/f"));
}

#[test]
fn rules_of_the_new_place_apply_to_a_large_snapshot() {
    for mut build in changed_builds("mv /p /private/p") {
        assert_eq!(denial(build.finish()), Some(Denial::Search {}));
    }
    for mut build in changed_builds("make directory /small entries=2; mv /p /small/p") {
        assert!(build.finish().unwrap_err().to_string().contains("the quota of /small"));
    }
    for mut build in changed_builds("mv /p /q; create /q/s") {
        assert_eq!(build.finish(), Err(Rejected::AlreadyExists { path: path("/p/s") }));
    }
    let [mut before, mut after] = changed_builds("mv /p /a/p");
    assert!(matches!(before.finish(), Err(Rejected::IntoItself { .. })));
    after.finish().unwrap();
    assert!(after.has("/a/p/s/f") && !after.has("/a/p/s/p"));
}

#[test]
fn renamed_directory_of_a_target_is_not_delegated() {
    for mut build in changed_builds("mv /p /q") {
        let (directory, client) = (build.users.entry("/q").id, build.users.session(&user(BOB, &[])));
        let claimed = build.users.admin(Command::Claim { directory, client, ids: 1 });
        assert!(matches!(claimed, Err(Rejected::Claimed { .. })), "{claimed:?}");
    }
}

#[test]
fn snapshot_keeps_the_hard_links_within_its_source() {
    for (is_large, chunks) in [(false, 2), (true, 2), (true, 65)] {
        let mut build = Build::new(LEVEL);
        build.fill("/a/f", chunks);
        build.run("mkdir /a/d; link /a/f /a/d/f; link /a/f /a/g; link /a/f /outside");
        build.run("make fifo /pipe; link /pipe /a/p; link /pipe /a/d/p; create /one; link /one /a/one");
        let sums = build.users.world.line("sums /a");
        if is_large {
            build.begin();
            build.step();
            build.run("rm /a/g; link /a/f /a/late");
        }
        build.finish().unwrap();
        let entry = |name: &str| build.users.entry(&format!("/p/s/{name}"));
        assert_eq!(["f", "p", "one"].map(|name| entry(name).link_count()), [3, 2, 1]);
        assert_eq!(
            ["d/f", "g", "d/p"].map(|name| entry(name).id),
            ["f", "f", "p"].map(|name| entry(name).id)
        );
        assert_eq!(build.users.world.line("sums /p/s"), sums);
        assert_eq!(build.users.entry("/outside").link_count(), 4);
    }
}

#[test]
fn each_name_in_a_snapshot_counts_for_quotas() {
    for (entries, fits) in [(2, false), (3, true)] {
        let mut build = Build::new(LEVEL);
        build.run(&format!("link /a/f /a/g; change /p entries={entries}"));
        assert_eq!(build.finish().is_ok(), fits);
    }
}

#[test]
fn abandoned_snapshot_with_hard_links_is_collected() {
    let mut build = Build::new(LEVEL);
    build.run("link /a/f /a/g; link /a/f /a/h");
    build.begin();
    let root = read::running_snapshot(&build.users.world.memory).unwrap().unwrap().root;
    build.run(&format!("build {root} 1; build {root} 2; abandon {root} c1; collect 99"));
    assert_eq!(build.users.world.line("counters"), "1 files, 3 directories, 0 chunks, 1 sessions");
}

#[test]
fn chunks_get_the_replication_that_their_snapshot_shows() {
    for (level, is_large, goal) in [(24, false, 3), (24, true, 3), (LEVEL, false, 4), (LEVEL, true, 4)] {
        let mut build = Build::new(level);
        build.fill("/a/f", 17);
        // The last chunk would get its new goal in a later step.
        build.run("change /a/f replication=4");
        if is_large {
            build.begin();
        }
        build.finish().unwrap();
        build.run("change /a/f replication=1; goals 99");
        let copy = build.users.entry("/p/s/f");
        let chunks = read::file_chunks(&build.users.world.memory, copy.id, Default::default(), 99).unwrap();
        assert_eq!((copy.replication, chunks[16].1.goal), (4, goal), "version {level}");
    }
}
