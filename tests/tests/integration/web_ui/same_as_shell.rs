//! Each action of the web UI leaves the same state and the same audit lines as its command, for each kind of token.

use anyhow::Context;
use gfs_client::fs::Gfs;
use gfs_tests::{Cluster, Role, Shape, TIMEOUT, eventually, gfs_binary};
use serde_json::Value;

use super::visitor::Visitor;
use crate::security::authentication::{Person, closed, operate};

/// A command, the link to the dialog of its action, and what is typed there. `@` is the name of the run, which has a
/// directory and a user of that name. `{PATH}` is the id of an entry, present or deleted, and `{}` that of the last key.
#[rustfmt::skip]
const ACTIONS: [(&str, &str, &str); 22] = [
    ("mkdir /@/made", "do=mkdir&in=/@", "name=made"),
    ("put - /@/new", "upload", "/@/new"),
    ("put --force - /@/file", "upload", "/@/file"),
    ("chmod 600 /@/file", "do=permissions&path=/@/file&id={/@/file}", "mode=600"),
    ("chown :1001 /@/tree", "do=permissions&path=/@/tree&id={/@/tree}", "group=1001"),
    ("mv /@/file /@/tree", "do=rename&path=/@/file&id={/@/file}", "to=tree"),
    ("set /@/tree replication=2 trash=1d", "do=set&path=/@/tree", "replication=2&trash=1d"),
    ("set /@/tree max-bytes=1GiB max-entries=9", "do=set&path=/@/tree", "max-bytes=1GiB&max-entries=9"),
    ("rm -r /@/tree", "do=delete&path=/@/tree&id={/@/tree}", ""),
    ("undelete /@/deleted --id {/@/deleted} --to /@/back", "do=restore&path=/@/deleted&id={/@/deleted}", "to=/@/back"),
    ("trash empty /@ --id {/@/unwanted}", "do=empty&id={/@/unwanted}", "typed=trash"),
    ("rm /@-empty", "do=delete-bucket&path=/@-empty&id={/@-empty}", ""),
    ("key renew {} --expires never", "do=renew-key&key-id={}", "expires=never"),
    ("key remove {}", "do=remove-key&key-id={}", "typed={}"),
    ("user add @ --uid 2001 --groups 7 --gid 8", "do=add-user", "name=@&uid=2001&groups=7&gid=8"),
    ("key create --read /@ --write /@/made --user @ --expires with-user", "do=create-key", "read=/@&write=/@/made&user=@"),
    ("user add @ --replace", "do=new-token&user=@", "typed=@"),
    ("user remove @", "do=remove-user&user=@", "typed=@"),
    ("server drain s1 --no-wait", "do=drain&server=1", ""),
    ("server drain s1 --cancel", "do=cancel-drain&server=1", ""),
    ("server maintenance s1 2h", "do=maintenance&server=1", "time=2h"),
    ("server maintenance s1 --end", "do=end-maintenance&server=1", ""),
];

/// Fills in the places that [`ACTIONS`] describes.
async fn fill_in(fs: &Gfs, text: &str, run: &str) -> String {
    let mut text = text.replace('@', run);
    while let Some((before, rest)) = text.split_once('{') {
        let (path, after) = rest.split_once('}').unwrap();
        let id = match fs.attributes(path).await {
            _ if path.is_empty() => fs.list("/.gfs/keys").await.unwrap().remove(0).name,
            Ok(entry) => entry.id.raw().to_string(),
            Err(_) => fs.trash(path).newest().await.unwrap().unwrap().entry.id.raw().to_string(),
        };
        text = format!("{before}{id}{after}");
    }
    text
}

/// Everything that an action of this run can change.
async fn state(fs: &Gfs, run: &str) -> String {
    let mut lines = Vec::new();
    for found in fs.find("/").await.unwrap().into_iter().filter(|found| found.path.contains(run)) {
        let (entry, usage) = (&found.attributes, fs.usage(&found.path).await.unwrap());
        let settings = (
            entry.mode,
            entry.owner,
            entry.group,
            entry.replication,
            entry.trash,
            usage.bytes_max,
            usage.entries_max,
        );
        lines.push(format!("{} {:?} {settings:?}", found.path, entry.length));
    }
    lines.extend(
        fs.trash("/")
            .await
            .unwrap()
            .into_iter()
            .map(|trashed| trashed.path)
            .filter(|path| path.contains(run)),
    );
    for key in fs.list("/.gfs/keys").await.unwrap() {
        let record = fs.extended(key.id).await.unwrap().into_values().next().unwrap();
        let record: Value = serde_json::from_slice(&record).unwrap();
        lines.push(format!("key {} {}", record["grants"], record["user"]));
    }
    lines.extend(fs.admin().list_users().await.unwrap().iter().map(|user| format!("{user:?}")));
    let server = fs.admin().list_servers().await.unwrap().remove(0);
    lines.push(format!(
        "{} {:?}",
        server.drain.is_some(),
        server.maintenance.map(|left| left.as_secs().div_ceil(3600))
    ));
    lines.join("\n").replace(run, "@")
}

/// The audit lines of a user between the making of `/RUN` and `/end-RUN`, without ids.
async fn audit_lines(cluster: &Cluster, user: &str, run: &str) -> Vec<String> {
    let directory = cluster.data_of(&cluster.names(Role::Master)[0]).join("audit");
    let read = async || {
        let log = std::fs::read_to_string(std::fs::read_dir(&directory)?.next().context("no log")??.path())?;
        let (log, _) = log.rsplit_once(&format!("\"path\":\"/end-{run}\"")).context("the log is behind")?;
        Ok(log.split_once(&format!("\"path\":\"/{run}\"")).context("no start")?.1.to_owned())
    };
    let log = eventually("the audit log is written", TIMEOUT, read).await.unwrap();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    // Each command has a session and drafts of its own, while the web UI keeps them.
    let is_action = |line: &Value| {
        !["Session", "Drafts/Begin"].iter().any(|call| line["call"].as_str().unwrap().contains(call))
    };
    let show = |line: Value| {
        ["call", "what", "path", "target", "result"]
            .map(|field| line[field].as_str().unwrap_or("-").to_owned())
            .join(" | ")
    };
    lines
        .filter(|line| line["user"] == user && is_action(line))
        .map(|line| without_ids(&show(line).replace(run, "@")))
        .collect()
}

/// Replaces what differs between runs: the ids of entries, chunks, servers and keys, and dates.
fn without_ids(line: &str) -> String {
    let is_id = |word: &str| {
        let is_numbered =
            word.starts_with(['e', 'c', 's']) && word[1..].starts_with(|next: char| next.is_ascii_digit());
        let is_date = word.bytes().take_while(u8::is_ascii_digit).count() > 12;
        is_numbered || is_date || word.starts_with("GFS")
    };
    let replace = |word: &str| {
        if is_id(word) {
            format!("ID{}", word.trim_start_matches(char::is_alphanumeric))
        } else {
            word.to_owned()
        }
    };
    line.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric()).map(replace).collect()
}

/// Does all actions, in the shell or on the web UI. Returns whether each has succeeded and the state after it.
async fn do_all(cluster: &Cluster, person: &Person, ui: Option<&Visitor>, run: &str) -> Vec<(bool, String)> {
    let fs = cluster.connect().await.unwrap();
    for directory in [format!("/{run}"), format!("/{run}/tree"), format!("/{run}-empty")] {
        fs.create_dir(directory).changes(gfs_client::fs::Changes::new().owner(1001)).await.unwrap();
    }
    for name in ["file", "deleted", "unwanted"] {
        let path = format!("/{run}/{name}");
        fs.write(&path, "old").changes(gfs_client::fs::Changes::new().owner(1001).mode(0o640)).await.unwrap();
        if name != "file" {
            fs.remove(path).await.unwrap();
        }
    }
    operate(cluster, &["key", "create", "--read", "/other"]);
    // Looking around causes no refusals, which would be audit lines.
    for screen in ["", "files", &format!("files?path=/{run}&file=file"), "buckets", "trash"] {
        let shown = ui.map(|ui| ui.get(screen).body).unwrap_or_default();
        assert!(!shown.contains("be shown"), "{run}: {shown}");
    }
    let mut results = Vec::new();
    for (command, link, typed) in ACTIONS {
        let is_done = match ui {
            None => person
                .run_with_input(&fill_in(&fs, command, run).await.split(' ').collect::<Vec<_>>(), "content")
                .status
                .success(),
            Some(ui) if link == "upload" => ui.upload(&typed.replace('@', run), b"content").is_ok(),
            Some(ui) => ui.act(&fill_in(&fs, link, run).await, &fill_in(&fs, typed, run).await).is_ok(),
        };
        results.push((is_done, state(&fs, run).await));
    }
    for key in fs.list("/.gfs/keys").await.unwrap() {
        operate(cluster, &["key", "remove", &key.name]);
    }
    fs.create_dir(format!("/end-{run}")).await.unwrap();
    results
}

#[tokio::test(flavor = "multi_thread")]
async fn actions_leave_the_state_and_audit_lines_of_their_commands() {
    let cluster = Cluster::start(Shape { chunkservers: 4, ..closed() }).await.unwrap();
    let kinds: [(&str, &[&str], usize); 5] = [
        ("admin", &["--admin"], 22),
        ("user", &["--uid", "1001"], 10),
        ("host", &["--host"], 10),
        ("gateway", &["--gateway"], 14),
        ("monitor", &["--monitor"], 0),
    ];
    for (kind, flags, allowed) in kinds {
        let person = Person::with_token(&cluster, kind, flags);
        let ui = Visitor::enter(person.command(&gfs_binary().unwrap(), &["page"]));
        let runs = [format!("shell-{kind}"), format!("page-{kind}")];
        let in_shell = do_all(&cluster, &person, None, &runs[0]).await;
        let in_ui = do_all(&cluster, &person, Some(&ui), &runs[1]).await;
        for ((in_shell, in_ui), (command, ..)) in in_shell.iter().zip(&in_ui).zip(ACTIONS) {
            assert_eq!(in_shell, in_ui, "{kind}: {command}");
        }
        assert_eq!(in_ui.iter().filter(|(is_done, _)| *is_done).count(), allowed, "{kind}");
        let (in_shell, in_ui) =
            (audit_lines(&cluster, kind, &runs[0]).await, audit_lines(&cluster, kind, &runs[1]).await);
        assert!(in_shell.len() >= 15, "{in_shell:#?}");
        // The web UI of a monitor refuses by itself, and asks no master.
        assert_eq!(in_ui, if kind == "monitor" { Vec::new() } else { in_shell }, "{kind}");
    }
}
