//! Whatever an interface has acknowledged is there after its process and all servers are killed. `mount::acknowledgements` has
//! the flags of `open`; the tests of the Python SDK, of `object_store` and of the Hadoop connector have their own tables.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use gfs_client::fs::{File, Gfs};
use gfs_tests::{Cluster, Mounted, Need, Shape, require};

use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::closed;

const OLD: &str = "0123456789";

async fn crash(cluster: &mut Cluster) {
    cluster.kill_all().unwrap();
    cluster.restart_all().unwrap();
    cluster.wait_until_up().await.unwrap();
}

/// The paths whose content is not the expected one after a crash of the cluster.
async fn wrong_after_a_crash(
    cluster: &mut Cluster,
    fs: &Gfs,
    expected: Vec<(String, String)>,
) -> Vec<String> {
    crash(cluster).await;
    let mut wrong = Vec::new();
    for (path, content) in expected {
        if !fs.read(&path).await.is_ok_and(|found| found == content) {
            wrong.push(path);
        }
    }
    wrong
}

#[tokio::test(flavor = "multi_thread")]
async fn system_calls_on_a_mount() {
    require!(Need::Fuse);
    require!(Need::Program("python3"));
    let calls = [
        ("msync", "m = mmap.mmap(f, 0); m[2:5] = b'new'; m.flush()", "01new56789"),
        ("mmap-fsync", "m = mmap.mmap(f, 0); m[2:5] = b'new'; os.fsync(f)", "01new56789"),
        ("munmap-close", "m = mmap.mmap(f, 0); m[2:5] = b'new'; m.close(); os.close(f)", "01new56789"),
        ("shrink", "os.pwrite(f, b'new', 2); os.ftruncate(f, 4); os.fsync(f)", "01ne"),
        ("grow", "os.ftruncate(f, 12); os.fsync(f)", "0123456789\0\0"),
        ("fallocate", "os.posix_fallocate(f, 8, 4); os.fsync(f)", "0123456789\0\0"),
        ("rwf-dsync", "os.pwritev(f, [b'new'], 2, os.RWF_DSYNC)", "01new56789"),
        ("rwf-append", "os.pwritev(f, [b'new'], 0, os.RWF_APPEND | os.RWF_SYNC)", "0123456789new"),
        ("copy-range", "os.copy_file_range(f, f, 3, 0, 10); os.fsync(f)", "0123456789012"),
        ("o-trunc", "g = os.open(path, os.O_WRONLY | os.O_TRUNC); os.write(g, b'new'); os.close(g)", "new"),
        (
            "rename",
            "g = os.open(path + '~', os.O_WRONLY | os.O_CREAT); os.write(g, b'new'); os.fsync(g); os.rename(path + '~', path)",
            "new",
        ),
    ];
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for (name, call, _) in calls {
        fs.write(format!("/{name}"), OLD).await.unwrap();
        let mounted = Mounted::new(&cluster, name, &[]).unwrap();
        // The program keeps its files open until the mount is dead.
        let script = format!(
            "import mmap, os, sys; path = sys.argv[1]; f = os.open(path, os.O_RDWR); {call}; print(flush=True); sys.stdin.read()"
        );
        let mut python = Command::new("python3");
        python
            .args(["-c", &script])
            .arg(mounted.point().join(name))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut python = python.spawn().unwrap();
        let said = BufReader::new(python.stdout.take().unwrap()).lines().next();
        mounted.kill().unwrap();
        python.wait().unwrap();
        assert!(said.is_some(), "{name} has failed");
    }
    let expected = calls.map(|(name, _, content)| (format!("/{name}"), content.to_owned()));
    assert_eq!(wrong_after_a_crash(&mut cluster, &fs, expected.into()).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_a_gateway() {
    let mut cluster = Cluster::start(closed()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.create_dir("/box").await.unwrap();
    let key = Key::new(&cluster, &[]);
    // Each request gets a gateway of its own, which is killed after its answer.
    let ask = async |request: &str, flags: &[&str]| {
        let answer = Gateway::start(&cluster).await.ask(&key, request, flags);
        assert!(answer.contains("HTTP/1.1 200") && !answer.contains("<Error>"), "{request}: {answer}");
        answer
    };
    let mut expected = Vec::new();
    for (size, content) in [("small", OLD.to_owned()), ("large", OLD.repeat(250_000))] {
        let body = ["--data-binary", &content];
        let source = ["--header", &format!("x-amz-copy-source: box/{size}")];
        ask(&format!("PUT /box/{size}"), &body).await;
        ask(&format!("PUT /box/{size}-copy"), &source).await;
        for (name, part) in [("part", body), ("copied-part", source)] {
            let object = format!("/box/{size}-{name}");
            let begun = ask(&format!("POST {object}?uploads="), &[]).await;
            let upload = begun.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0;
            ask(&format!("PUT {object}?partNumber=1&uploadId={upload}"), &part).await;
            let parts =
                "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
            let flags = ["--header", "content-type: text/xml", "--data-binary", parts];
            ask(&format!("POST {object}?uploadId={upload}"), &flags).await;
        }
        expected.extend(
            ["", "-copy", "-part", "-copied-part"].map(|end| (format!("/box/{size}{end}"), content.clone())),
        );
    }
    assert_eq!(wrong_after_a_crash(&mut cluster, &fs, expected).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands() {
    let commands = [
        ("put", "printf new | gfs put -f - /put", "new"),
        ("append", "echo new | gfs append /append", "0123456789new\n"),
        ("shrink", "gfs truncate --size 4 /shrink", "0123"),
        ("grow", "gfs truncate --size 12 /grow", "0123456789\0\0"),
        ("snapshot", "gfs rm /snapshot && gfs snapshot /append /snapshot", "0123456789new\n"),
        ("put-tree", "printf new > put-tree && gfs put -rf ./. /", "new"),
        ("sync", "printf new > sync && gfs sync . gfs:///", "new"),
        (
            "to/synced",
            "gfs mkdir /from && printf new | gfs put - /from/synced && gfs sync gfs:///from gfs:///to",
            "new",
        ),
        ("move", "printf new | gfs put - /moved && gfs mv -f /moved /move", "new"),
    ];
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for (name, line, _) in commands {
        fs.write(format!("/{name}"), OLD).parents().await.unwrap();
        let gfs = cluster.gfs(&[]).unwrap();
        let (mut shell, local) = (Command::new("sh"), tempfile::tempdir().unwrap());
        shell.current_dir(&local);
        shell.args(["-c", &format!("gfs() {{ \"$0\" \"$@\"; }}; {line}")]).arg(gfs.get_program());
        let output =
            shell.envs(gfs.get_envs().filter_map(|(name, value)| Some((name, value?)))).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let expected = commands.map(|(name, _, content)| (format!("/{name}"), content.to_owned()));
    assert_eq!(wrong_after_a_crash(&mut cluster, &fs, expected.into()).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_whose_offsets_were_printed() {
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let mut append = cluster.gfs(&["append", "--records", "/log"]).unwrap();
    let mut append = append.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The input stays open, so the command never gets to its final flush.
    append.stdin.as_mut().unwrap().write_all(b"one\ntwo\n").unwrap();
    let offsets = BufReader::new(append.stdout.as_mut().unwrap()).lines().take(2).count();
    append.kill().unwrap();
    append.wait().unwrap();
    assert_eq!(offsets, 2);
    crash(&mut cluster).await;
    assert_eq!(cluster.run_gfs(&["cat", "--records", "/log"]).unwrap().stdout, b"one\ntwo\n");
}

/// Changes the file at `path` through the SDK in the way that the path names.
async fn change(fs: &Gfs, file: &File, path: &str, large: &str) -> anyhow::Result<()> {
    match path {
        "/write" => _ = fs.write(path, "new").await?,
        "/write-large" => _ = fs.write(path, large.to_owned()).await?,
        "/upload" => _ = fs.upload(path, large.as_bytes()).await?,
        "/write-at" => file.write_at(2, "new").await?,
        "/write-at-large" => file.write_at(0, large.to_owned()).await?,
        "/writer-flush" => {
            let mut writer = file.writer(0);
            writer.write_slice(large.as_bytes()).await?;
            writer.flush_data().await?;
            std::mem::forget(writer);
        }
        "/writer-finish" => {
            let mut writer = file.writer(10);
            writer.write_slice(b"new").await?;
            writer.finish().await?;
        }
        "/append" => _ = file.append("new").await?,
        "/append-padded" => _ = file.append_padded("new").await?,
        "/shrink" => _ = file.truncate(4).await?,
        "/grow" => _ = file.truncate(12).await?,
        "/extend" => _ = file.extend(12).await?,
        "/copy" => {
            file.append("new").await?;
            fs.rename(path, "/source").await?;
            fs.copy("/source", path).await?;
        }
        _ => anyhow::bail!("no call changes {path}"),
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_the_rust_sdk() {
    let large = "new".repeat(800_000);
    let calls = [
        ("/write", "new"),
        ("/write-large", &large),
        ("/upload", &large),
        ("/write-at", "01new56789"),
        ("/write-at-large", &large),
        ("/writer-flush", &large),
        ("/writer-finish", "0123456789new"),
        ("/append", "0123456789new"),
        ("/append-padded", "0123456789new"),
        ("/shrink", "0123"),
        ("/grow", "0123456789\0\0"),
        ("/extend", "0123456789\0\0"),
        ("/copy", "0123456789new"),
    ];
    let mut cluster = Cluster::start(Shape::default()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    for (path, _) in calls {
        fs.write(path, OLD).await.unwrap();
        let call = async |fs: &Gfs| {
            let file = fs.open(path).await.unwrap();
            change(fs, &file, path, &large).await.unwrap();
            file
        };
        cluster.call_and_freeze(call).unwrap();
    }
    let append_to_log = async |fs: &Gfs| {
        let log = fs.log("/log").await.unwrap();
        log.append("one").await.unwrap();
        log.append_all(&["two", "three"]).await.unwrap();
        log
    };
    cluster.call_and_freeze(append_to_log).unwrap();
    let expected = calls.map(|(path, content)| (path.to_owned(), content.to_owned()));
    assert_eq!(wrong_after_a_crash(&mut cluster, &fs, expected.into()).await, [""; 0]);
    assert_eq!(cluster.run_gfs(&["cat", "--records", "/log"]).unwrap().stdout, b"one\ntwo\nthree\n");
}
