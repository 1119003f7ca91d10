//! Mounts of a tree with metadata volumes.

use std::path::Path;
use std::process::Command;

use gfs_client::fs::{Changes, Gfs};
use gfs_tests::{Cluster, Mounted, Need, ROOT_GROUP, Shape, require};

use crate::mount::locks::mount;
use crate::mount::locks::program::{Program, wait_until};
use crate::printed;
use crate::security::authentication::{Person, closed, operate};

/// Longer than a test takes: a call that waits for a silent group is still waiting at its end.
const WAITS: [&str; 2] = ["--timeout", "10m"];

fn shell(directory: &Path, script: &str) -> String {
    let script = format!("cd \"$D\"; {script}");
    printed(&Command::new("sh").args(["-ec", &script]).env("D", directory).output().unwrap())
}

/// Starts a call, and returns when the program waits for the mount.
fn begin_call(program: &mut Program, line: &str) {
    program.send(line);
    let channel = format!("/proc/{}/wchan", program.id());
    // Some kernels don't say where a program waits.
    let is_in_mount = |name: String| name.contains("request") || name.contains("fuse") || name == "0";
    wait_until("the program waits", || std::fs::read_to_string(&channel).is_ok_and(is_in_mount));
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_cross_borders_of_volumes_that_come_and_go() {
    require!(Need::Fuse, Need::Python);
    let mut cluster = Cluster::start(closed()).await.unwrap();
    let [here, there] = mount(&cluster, [&[], &[]]);
    let (fs, point) = (cluster.connect().await.unwrap(), here.point());
    shell(
        point,
        "mkdir -p data/photos tree/sub; echo one >tree/sub/file; ln -s sub tree/link; echo two >file",
    );
    cluster.add_volume("/data/photos", 1).await.unwrap();
    cluster.add_volume("/other", 1).await.unwrap();

    let mut program = Program::start(point);
    program.run(&["put data/photos/new text"]);
    program.check(&[
        ("rename file data/photos/file", "EXDEV"),
        ("rename data/photos/new other/new", "EXDEV"),
        ("rename data/photos moved", "EBUSY"),
        ("rename data moved", "EBUSY"),
        // After EXDEV, `mv` would copy the volume and empty it.
        ("rename data other/moved", "EBUSY"),
        ("rename data/photos other/moved", "EBUSY"),
        ("list data", "photos"),
    ]);
    assert_eq!(
        std::fs::remove_dir(point.join("other")).unwrap_err().kind(),
        std::io::ErrorKind::ResourceBusy
    );
    let linked = std::fs::hard_link(point.join("file"), point.join("other/file"));
    assert_eq!(linked.unwrap_err().kind(), std::io::ErrorKind::CrossesDevices);
    let moved = "mv tree data/photos; mv data/photos/new other; cd data/photos/tree; cat link/file ../../../other/new; ls ../..";
    assert_eq!(shell(point, moved), "one\ntextphotos\n");
    assert_eq!(fs.read("/data/photos/tree/sub/file").await.unwrap(), "one\n");

    // An append across the border of a chunk makes a lock file in the top directory, where this user may add no names.
    let ann = Person::with_token(&cluster, "ann", &["--uid", "1501"]);
    let of_ann = Gfs::connect(cluster.masters()).token_file(ann.token_file()).await.unwrap();
    fs.write("/other/log", vec![1; (1 << 20) - 2]).changes(Changes::new().owner(1501)).await.unwrap();
    of_ann.open("/other/log").await.unwrap().append("line").await.unwrap();
    assert!(fs.read("/other/log").await.unwrap().ends_with(b"line"));
    assert_eq!(shell(point, "rm other/log; ls -A other"), "new\n");

    fs.change("/other", Changes::new().bytes_max(4 << 20)).await.unwrap();
    assert_eq!(shell(there.point(), "stat -f -c %b other"), "1024\n");
    for (path, name, names) in
        [("/data/photos", "top", "tree\n"), ("/data/photos/tree", "below", "link\nsub\n")]
    {
        let inside = Mounted::new(&cluster, name, &[path]).unwrap();
        assert_eq!(shell(inside.point(), "echo 1 >a; mv a b; rm b; df . >/dev/null; ls"), names);
    }

    // Each group has its own tokens and recalls. The second file is in another group than the lock.
    let count = |host: &Mounted, locked: &str, other: &str| {
        let mut program = Program::with_file(host.point(), locked);
        program.run(&[&format!("open other {other} rw")]);
        program.send("count f other flock 10");
        program
    };
    let files = [("data/photos/counter", "second"), ("counter", "data/photos/second")];
    let counting = files.map(|(locked, other)| [&here, &there].map(|host| count(host, locked, other)));
    for mut program in counting.into_iter().flatten() {
        assert_eq!(program.answer(), "ok");
        program.run(&["close f", "close other"]);
    }
    for path in files.into_iter().flat_map(<[&str; 2]>::from) {
        assert_eq!(fs.read(format!("/{path}")).await.unwrap(), "20", "{path}");
    }

    program.run(&["remove other/new"]);
    operate(&cluster, &["trash", "empty", "/other"]);
    operate(&cluster, &["volume", "remove", "/other"]);
    cluster.retire_volume("/other").unwrap();
    wait_until("the volume's name is gone", || program.call("size other") == "ENOENT");
    assert_eq!(shell(point, "mkdir other; mv file other; cat other/file; mv other plain"), "two\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_volume_stops_nothing_else_on_a_mount() {
    require!(Need::Fuse, Need::Python);
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    cluster.add_volume("/photos", 1).await.unwrap();
    let [here, there, hasty] = mount(&cluster, [&WAITS, &WAITS, &["--timeout", "8s"]]);
    let fs = cluster.connect().await.unwrap();
    shell(here.point(), "mkdir photos/sub; printf old >photos/old");
    let mut killed = Program::with_file(here.point(), "photos/killed");
    let mut holder = Program::with_file(here.point(), "lock");
    holder.run(&["lock f flock exclusive", "open unsaved photos/unsaved rw", "sync unsaved"]);
    let mut impatient = Program::start(hasty.point());
    impatient.check(&[("cat photos/old", "old")]);

    cluster.pause_group("/photos").unwrap();
    holder.run(&["write unsaved 0 kept", "write f 0 first"]);
    begin_call(&mut killed, "truncate f 5");
    killed.signal(rustix::process::Signal::KILL);
    // The second mount has never seen the volume.
    let readers = [&here, &there].map(|host| {
        let mut reader = Program::start(host.point());
        begin_call(&mut reader, "cat photos/sub/../old");
        reader
    });
    for host in [&here, &there] {
        let outside = "ls -l | grep -c '^d.*photos$'; stat -c %F photos; df . >/dev/null; \
                       mkdir a b; echo 1 >a/file; mv a/file b; cat b/file; rm -r a b";
        assert_eq!(shell(host.point(), outside), "1\ndirectory\n1\n");
        Program::start(host.point()).check(&[("rename photos moved", "EBUSY")]);
    }
    holder.run(&["lock f flock unlock"]);
    let mut next = Program::with_file(there.point(), "lock");
    next.wait_for_lock("f flock exclusive");
    next.check(&[("read f", "first"), ("write f 0 later", "ok"), ("close f", "ok")]);
    holder.wait_for_lock("f flock exclusive");
    holder.check(&[("read f", "later")]);
    impatient.check(&["list photos", "cat photos/missing", "mkdir photos/new"].map(|line| (line, "EIO")));
    assert!(readers.iter().all(|reader| reader.answer_so_far().is_none()));

    cluster.resume_group("/photos").unwrap();
    assert_eq!(readers.each_ref().map(Program::answer), ["old", "old"]);
    holder.run(&["close unsaved"]);
    assert_eq!(fs.read("/photos/unsaved").await.unwrap(), "kept");
    wait_until("the volume is back", || impatient.call("list photos/sub").is_empty());

    // The kernel has allowed this call by the mode of the stub, which is not that of the directory.
    operate(&cluster, &["chmod", "500", "/photos"]);
    let inside = Mounted::new(&cluster, "inside", &["--timeout", "10m", "/photos"]).unwrap();
    let fresh = Mounted::new(&cluster, "fresh", &WAITS).unwrap();
    cluster.pause_group("/photos").unwrap();
    let mut early = Program::start(fresh.point());
    early.call("size photos");
    begin_call(&mut early, "list photos");
    // This takes as long as the kernel's check of the call above.
    shell(fresh.point(), "ls >/dev/null");
    cluster.resume_group("/photos").unwrap();
    assert_eq!(early.answer(), "EIO");
    wait_until("the real mode counts", || early.call("list photos/sub").is_empty());

    cluster.pause_group(ROOT_GROUP).unwrap();
    assert_eq!(shell(inside.point(), "df . >/dev/null; cat old"), "old");
    cluster.resume_group(ROOT_GROUP).unwrap();
}
