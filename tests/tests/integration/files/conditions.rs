//! A change with a condition loses nothing that another client was told is written.

use anyhow::Context;
use gfs_client::fs::{self, Cause, Changes, ErrorKind, File, Gfs};
use gfs_tests::{Cluster, Release, Role, Shape, TIMEOUT, eventually, require};
use tokio::sync::watch;

use crate::printed;
use crate::upgrades::mixed_masters::start_old;

const CHUNK_BYTES: u64 = 256 << 10;
/// Number of lines that a client appends beside the editor.
const LINES: usize = 40;

/// Appends a line as a text editor does: reads the whole file, and replaces it if nobody has changed it meanwhile.
async fn edit(client: &Gfs, path: &str, line: &str) -> fs::Result<()> {
    let mut text = Vec::new();
    let old = client.download(path, &mut text).await?;
    text.extend_from_slice(line.as_bytes());
    client.upload(path, &text[..]).if_unchanged(&old).changes(Changes::like(&old)).await.map(drop)
}

/// Appends numbered lines, and tells after each how many there are. If the file was replaced, appends to the new one.
async fn write_lines(client: Gfs, path: &str, written: watch::Sender<usize>) {
    for number in 0..LINES {
        loop {
            let file = client.open(path).await.unwrap();
            match file.append(format!("writer {number}\n")).await {
                Ok(_) => break,
                // The file was replaced, maybe while the line was being written.
                Err(error)
                    if matches!(
                        error.cause(),
                        Some(Cause::NotFound { .. } | Cause::DeadlineExceeded { .. })
                    ) => {}
                Err(error) => panic!("{error}"),
            }
        }
        written.send_replace(number + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_count_all_acknowledged_writes() {
    let shape = Shape { masters: 3, chunk_bytes: CHUNK_BYTES, ..Shape::default() };
    let mut cluster = Cluster::start(shape).await.unwrap();
    let client = cluster.connect().await.unwrap();
    let other = cluster.connect().await.unwrap();
    no_line_is_lost_beside_an_editor(&client, other.clone()).await;

    let small = b"first\n".to_vec();
    let large = vec![b'x'; 70 * usize::try_from(CHUNK_BYTES).unwrap()];
    for (path, content) in [("/small", &small), ("/large", &large), ("/linked", &small), ("/held", &small)] {
        client.upload(path, &content[..]).await.unwrap();
        let file = other.open(path).await.unwrap();
        let _held = match path {
            "/held" => Some(file.hold().await.unwrap()),
            _ => None,
        };
        if path == "/linked" {
            client.hard_link(path, "/link").await.unwrap();
        }
        changes_after_a_write_are_refused(&client, path, &file).await;
    }

    // The leader that has heard of the write is gone before the condition is checked.
    let file = other.open("/small").await.unwrap();
    let seen = client.download("/small", Vec::new()).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    file.write_at(0, "FIRST").await.unwrap();
    cluster.kill(&leader).unwrap();
    let refused = client.remove("/small").if_unchanged(&seen).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Changed, "{refused:?}");
    assert!(client.read("/small").await.unwrap().starts_with(b"FIRST"));
}

async fn no_line_is_lost_beside_an_editor(client: &Gfs, other: Gfs) {
    client.upload("/notes", &b"first\n"[..]).await.unwrap();
    let (sender, mut written) = watch::channel(0);
    let writing = tokio::spawn(async move { write_lines(other, "/notes", sender).await });
    let mut edits = Vec::new();
    for number in 0.. {
        let is_last = writing.is_finished();
        let line = format!("editor {number}\n");
        match edit(client, "/notes", &line).await {
            Ok(()) => {
                edits.push(line);
                // Let the writer go on. The next edit starts right after its line, or after the last one.
                if !is_last {
                    drop(written.changed().await);
                }
            }
            // The editor has to start again, or the file that it reads was replaced by itself.
            Err(error) if error.kind() == ErrorKind::Changed && !is_last => {}
            Err(error) => panic!("{error}"),
        }
        if is_last {
            break;
        }
    }
    writing.await.unwrap();
    let text = client.read_to_string("/notes").await.unwrap();
    let missing = |line: &String| !text.contains(line.as_str());
    let lines = (0..LINES).map(|number| format!("writer {number}\n"));
    assert_eq!(lines.chain(edits).filter(missing).collect::<Vec<_>>(), Vec::<String>::new());
}

/// Each change that depends on an older state of the file is refused, right after a write to its first chunk.
async fn changes_after_a_write_are_refused(client: &Gfs, path: &str, file: &File) {
    let new = format!("{path}-new");
    for change in ["upload", "move", "source", "remove", "change"] {
        let seen = client.download(path, Vec::new()).await.unwrap();
        file.write_at(0, change).await.unwrap();
        let refused = match change {
            "upload" => client.upload(path, &b"new"[..]).if_unchanged(&seen).await.map(drop),
            "move" => {
                client.create(&new).await.unwrap();
                client.rename(&new, path).replace_if_unchanged(&seen).await.map(drop)
            }
            "source" => client.rename(path, "/elsewhere").if_unchanged(&seen).await.map(drop),
            "remove" => client.remove(path).if_unchanged(&seen).await,
            _ => client.change(path, Changes::new().mode(0o600)).if_unchanged(&seen).await.map(drop),
        };
        assert_eq!(refused.map_err(|error| error.kind()), Err(ErrorKind::Changed), "{change} of {path}");
        assert!(client.read(path).await.unwrap().starts_with(change.as_bytes()), "{change} of {path}");
    }
    client.remove(&new).await.unwrap();
}

/// Waits until the cluster version is the highest that the leader knows, and returns it.
pub(crate) async fn until_cluster_version_is_newest(fs: &Gfs) -> u32 {
    let has_risen = async || {
        let details = fs.admin().cluster_details().await?;
        anyhow::ensure!(details.version == details.version_known, "version {:?}", details.version);
        details.version.context("the leader does not report its version")
    };
    eventually("the cluster version rises", TIMEOUT, has_risen).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn rename_with_a_condition_waits_for_the_cluster_version() {
    let release = Release::with_cluster_version(4);
    require!(release);
    let old = release.program().unwrap();
    let mut cluster = start_old(&old).await;
    let fs = cluster.connect().await.unwrap();
    let seen = fs.write("/job", "one\n").await.unwrap();
    let is_refused = async || {
        let error = fs.rename("/job", "/taken").if_unchanged(&seen).await.unwrap_err();
        assert_eq!((error.kind(), error.may_have_happened()), (ErrorKind::Unsupported, false), "{error}");
        assert!(fs.exists("/job").await.unwrap());
        error.to_string()
    };
    assert!(is_refused().await.contains("upgrade"));
    for (upgraded, name) in cluster.names(Role::Master).iter().enumerate() {
        cluster.upgrade(name).await.unwrap();
        cluster.wait_until_up().await.unwrap();
        if upgraded == 0 {
            printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "true"]).unwrap());
        }
    }
    assert!(is_refused().await.contains("--hold-version false"));

    printed(&cluster.run_gfs(&["cluster", "set", "--hold-version", "false"]).unwrap());
    // Each master tells the leader within a second that it holds the version no longer.
    until_cluster_version_is_newest(&fs).await;
    let seen = fs.attributes("/job").await.unwrap();
    let seen = fs.rename("/job", "/taken").if_unchanged(&seen).await.unwrap();
    let worker = fs.open("/taken").await.unwrap();
    worker.append("two\n").await.unwrap();
    let error = fs.rename("/taken", "/job").if_unchanged(&seen).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Changed, "{error}");

    // A file that is moved stays open for its writer.
    let seen = fs.attributes("/taken").await.unwrap();
    fs.rename("/taken", "/job").if_unchanged(&seen).await.unwrap();
    worker.append("three\n").await.unwrap();
    assert_eq!(fs.read("/job").await.unwrap(), "one\ntwo\nthree\n");
}
