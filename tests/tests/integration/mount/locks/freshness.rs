//! The next holder of a lock sees what the last one wrote, although its host has cached the old state.

use gfs_tests::{Cluster, Need, Shape, require};

use super::program::Program;
use super::{KINDS, mount};

#[tokio::test(flavor = "multi_thread")]
async fn next_holder_sees_all_changes_of_the_last_one() {
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [plain, fast] = mount(&cluster, [&[], &["--fast-close"]]);
    for (kind, [writing, reading]) in
        KINDS.into_iter().zip([[&plain, &fast], [&fast, &plain], [&plain, &fast]])
    {
        Program::start(writing.point()).run(&[&format!("mkdir {kind}")]);
        let (lock, unlock) = (format!("f {kind} exclusive"), format!("lock f {kind} unlock"));
        let mut writer = Program::with_file(&writing.point().join(kind), "locked");
        writer.wait_for_lock(&lock);
        writer.run(&["write f 0 old", "open grown grown rw", "write grown 0 old", "open cut cut rw"]);
        writer.run(&["write cut 0 old", "put closed old", "put moved old", "put removed old"]);
        writer.run(&["put replaced old", "mkdir deep", &unlock]);

        let mut reader = Program::with_file(&reading.point().join(kind), "locked");
        reader.wait_for_lock(&lock);
        reader.run(&["open grown grown rw", "open cut cut r", &unlock]);
        writer.wait_for_lock(&lock);
        // Fill the caches as late as possible, so that they don't expire by themselves.
        reader.check(&[("read f", "old"), ("read grown", "old"), ("read cut", "old"), ("list deep", "")]);
        reader.check(&[("list .", "closed cut deep grown locked moved removed replaced")]);
        reader.check(&["cat closed", "cat moved", "cat removed", "cat replaced"].map(|line| (line, "old")));
        reader.check(&["size new", "size target", "size deep/new"].map(|line| (line, "ENOENT")));
        reader.begin_wait(&lock);

        writer.run(&["truncate cut 1", "put closed rewritten", "rename moved target", "remove removed"]);
        writer.run(&["put draft newer", "rename draft replaced", "put deep/new new", "open new new rw"]);
        writer.run(&["write new 0 unsaved", "write grown 3 +more", "write f 0 new", &unlock]);
        assert_eq!(reader.answer(), "ok");
        reader.check(&[
            ("size removed", "ENOENT"),
            ("size moved", "ENOENT"),
            ("size closed", "9"),
            ("size grown", "8"),
            ("size new", "7"),
            ("read f", "new"),
            ("read grown", "old+more"),
            ("read cut", "o"),
            ("cat closed", "rewritten"),
            ("cat replaced", "newer"),
            ("cat target", "old"),
            ("cat new", "unsaved"),
            ("cat deep/new", "new"),
            ("list deep", "new"),
            ("list .", "closed cut deep grown locked new replaced target"),
        ]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_on_two_hosts_lose_no_step_of_a_counter() {
    const STEPS: usize = 10;
    require!(Need::Fuse, Need::Python);
    let cluster = Cluster::start(Shape::default()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &["--fast-close"]]);
    for kind in KINDS {
        let mut programs = [&here, &there, &here, &there].map(|host| {
            let mut program = Program::with_file(host.point(), kind);
            program.run(&["sync f", &format!("open other {kind}-other rw"), "sync other"]);
            program
        });
        programs.iter_mut().for_each(|program| program.send(&format!("count f other {kind} {STEPS}")));
        programs.iter().for_each(|program| assert_eq!(program.answer(), "ok", "{kind}"));
        let total = (STEPS * programs.len()).to_string();
        for program in &mut programs {
            program.wait_for_lock(&format!("f {kind} shared"));
            program.check(&[("read f", &total), ("read other", &total)]);
        }
    }
}
