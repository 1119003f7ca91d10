//! `gfs access export` and `gfs access apply`: the manual's example, copies, mistakes, pruning and interruptions.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Output;

use anyhow::ensure;
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually, gfs_binary};

use crate::security::authentication::{Person, closed, json_of, operate};
use crate::{complaint, json_lines, printed};

const MANUAL: &str = include_str!("../../../../docs/run/access-file.md");
const SECRET: &str = "hidden/secret+1";
const UNCHANGED: &str = "nothing to change: the cluster matches the file\n";
const KEY_POLICY: &str = "{\"PolicyName\": \"all\", \"Policy\": {\n\"Statement\": [{\"Effect\": \"Allow\", \"Action\": [\"s3:*\"], \
                          \"Resource\": [\"arn:aws:s3:::é*\"]}]\n}}\n";
/// With the manual's example, this has each setting.
const REST: &str = r#"
[users."web@host"]
kind = "host"
root = true
directory = "sites/web"
[users.gone]
uid = 1002
gid = 7
disabled = true
expires = 2001-02-03T04:05:06.789Z
[policies.all]
file = "all.json"
[keys.first]
secret = "first secret"
policy = "all"
expires = 2001-01-01
[keys.second]
policy = "all"
user = "gone"
[keys.third]
read = "/"
manage = ["archive"]
[buckets.archive]
private-entries = true
lock = true
retention = "governance:365d"
longest-retention = "2y"
max-entries = 1000
replication = 1
trash = "36h"
code = "4+2"
after = "1h"
racks = 1
encryption = "AES256"
tags = { "cost center" = "é" }
public-access-block = ["BlockPublicAcls"]
lifecycle-user = "ann"
lifecycle = [
    { id = "a", prefix = "tmp/", tags = { a = "b" }, above-bytes = 1, below-bytes = "1MiB", days = 3, older-kept = 2 },
    { id = "b", date = 2090-01-01, disabled = true },
    { id = "c", remove-markers = true, upload-days = 7 },
]
[buckets."www.example"]
owner = "ann"
mode = "750"
versions = "suspended"
code = "none"
cors = [{ id = "a", origins = "*", methods = "GET", headers = "*", exposed = "ETag", max-age-seconds = 60 }]
policy = '''
{"Statement": [
  {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::www.example/*"},
  {"Effect": "Deny", "Principal": {"AWS": ["ann", "first"]}, "Action": "s3:PutObject", "Resource": "arn:aws:s3:::www.example/*"}]}
'''
"#;

fn whole_example() -> String {
    MANUAL.split("```toml\n").nth(1).unwrap().split("```").next().unwrap().to_owned() + REST
}

/// A secured cluster, and an administrator who has the files that the example names.
struct Site {
    cluster: Cluster,
    operator: Person,
}

impl Site {
    async fn start() -> Self {
        let cluster = Cluster::start(Shape { chunkservers: 0, ..closed() }).await.unwrap();
        let site = Self { operator: Person::with_token(&cluster, "operator", &["--admin"]), cluster };
        site.write("gallery.secret", format!("{SECRET}\n"));
        site.write("all.json", KEY_POLICY);
        site
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.cluster.directory().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    fn apply_command(&self, content: impl AsRef<[u8]>, flags: &[&str]) -> std::process::Command {
        let mut command = self.operator.command(&gfs_binary().unwrap(), &["access", "apply"]);
        command.arg(self.write("access.toml", content)).args(flags).env("ANN_SECRET", "secret of ann\r");
        command
    }

    fn apply(&self, content: impl AsRef<[u8]>, flags: &[&str]) -> Output {
        self.apply_command(content, flags).output().unwrap()
    }

    fn export(&self) -> String {
        operate(&self.cluster, &["access", "export", "--secrets"])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn export_gives_an_empty_cluster_the_same_access() {
    let (first, second) = tokio::join!(Site::start(), Site::start());
    let (example, empty) = (whole_example(), first.export());
    let planned = printed(&first.apply(&example, &["--dry-run"]));
    assert!(planned.contains("add key gallery\n") && planned.contains("would be made"), "{planned}");
    assert_eq!(first.export(), empty);
    printed(&first.apply(&example, &[]));
    assert_eq!(printed(&first.apply(&example, &[])), UNCHANGED);
    assert_eq!(json_of(&first.cluster, &["set", "/www.example"])["bucket"]["public"], "read");

    let without = operate(&first.cluster, &["access", "export"]);
    assert!(!without.contains("secret"), "{without}");
    let file = first.write("export.toml", "");
    operate(&first.cluster, &["access", "export", "--secrets", "--output", file.to_str().unwrap()]);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let exported = std::fs::read_to_string(file).unwrap();
    for line in REST.lines().chain([
        SECRET,
        "secret of ann",
        "with-user",
        "share-links = false",
        "private-buckets = true",
    ]) {
        let is_rewritten =
            ["[policies", "file", "policy", "read", "longest", "lifecycle =", "cors", "   ", "]"]
                .iter()
                .any(|it| line.starts_with(it));
        assert!(is_rewritten || exported.contains(line), "{line}: {exported}");
    }
    assert_eq!(exported.matches("[policies.").count(), 2, "{exported}");

    printed(&second.apply(&exported, &[]));
    assert_eq!(second.export(), exported);
    for text in [&exported, &without] {
        assert_eq!(printed(&first.apply(text, &["--prune"])), UNCHANGED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_from_windows_give_the_same_result() {
    let site = Site::start().await;
    let example = whole_example();
    printed(&site.apply(&example, &[]));
    let encodings: [fn(&str) -> Vec<u8>; 4] = [
        |text| text.into(),
        |text| format!("\u{feff}{text}").into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        let saved = |text: &str| encode(&text.replace('\n', "\r\n"));
        site.write("gallery.secret", saved(&format!("{SECRET}\n")));
        site.write("all.json", saved(KEY_POLICY));
        assert_eq!(printed(&site.apply(saved(&example), &[])), UNCHANGED);
        assert!(complaint(&site.apply(saved("\n\nwrong = 1\n"), &[])).contains("line 3: "));
    }

    let endless = site.operator.run(&["access", "apply", "/dev/zero"]);
    let mut piped = site.operator.command(&gfs_binary().unwrap(), &["access", "apply", "-"]).spawn().unwrap();
    while piped.stdin.as_mut().unwrap().write_all(&[b'#'; 4096]).is_ok() {}
    for refused in [endless, piped.wait_with_output().unwrap()] {
        assert!(refused.status.code() == Some(2) && complaint(&refused).contains("16 MiB"), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_name_their_line_and_change_nothing() {
    let site = Site::start().await;
    printed(&site.apply("users.ann.uid = 1\nbuckets.locked.lock = true\n[buckets.used]", &[]));
    operate(&site.cluster, &["touch", "/used/object", "/file"]);
    let before = site.export();
    let allow = |who: &str| {
        format!(
            r#"policy = '{{"Statement": {{"Effect": "Allow", "Principal": {{"AWS": "{who}"}}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::new/*"}}}}'"#
        )
    };
    // Each mistake is in the last line.
    for (wrong, words) in [
        ("[keys.app]\nsecret = SECRET", "not valid TOML"),
        ("[keys.app]\nread = 'a'\nsecret = 'SECRET", "not valid TOML"),
        ("[keys.app]\nread = 'a'\n'SECRET' = 1", "no such setting"),
        ("[keys.app]\nread = 'a'\nsecret = 'SECRET '", "secret"),
        ("[keys.app]\nread = 'a'\nsecret-file = 'SECRET'", "can't read"),
        ("[keys.app]\nread = 'a'\nsecret-file = '/dev/zero'", "more than 4096"),
        ("[keys.app]\nread = 'a'\nsecret-env = 'SECRET'", "not set"),
        ("[keys.'SECRET']", "the id of a key"),
        ("[keys.app]", "needs either"),
        ("[keys.app]\nread = 's3://photos'", "write a bucket"),
        ("[keys.app]\npolicy = 'missing'", "no policy"),
        ("[keys.app]\nread = 'a'\nuser = 'nobody'", "no user \"nobody\""),
        ("[keys.app]\nread = 'a'\nuser = 'operator'", "ordinary user"),
        ("[keys.app]\nread = 'a'\nexpires = 'with-user'", "needs a user"),
        ("[keys.app]\nread = 'a'\nexpires = '90d'", "write a date"),
        ("[policies.p]\nfile = '/dev/zero'", "more than"),
        ("[policies.p]\njson = '{}'", "no Statement"),
        ("[users.bob]", "needs a uid"),
        ("[users.ann]\nkind = 'admin'", "--replace --admin"),
        ("[users.ann]\ndirectory = '/file/a'", "not a directory"),
        ("[users.operator]\ndisabled = true", "lock you out"),
        ("users.single-gateway.kind = 'gateway'", "manages this user"),
        ("[buckets.file]", "not a directory"),
        ("[buckets.new.example]", "in quotes"),
        ("[buckets.new]\nmode = 789", "octal"),
        ("[buckets.new]\nmode = 750\nowner = 'nobody'", "no user"),
        ("[buckets.new]\nreplication = 17", "1 to 16"),
        ("[buckets.new]\nretention = 'compliance:1d'", "lock = true"),
        ("[buckets.new]\nlock = true\nretention = 'compliance:50y'", "longest-retention"),
        ("[buckets.new]\n\ncors = [{ origins = 'a.test', methods = 'GET' }]", "AllowedOrigin"),
        ("[buckets.new]\nlifecycle = [{ id = 'a' }]", "no action"),
        (&format!("[buckets.new]\n{}", allow("nobody")), "principal"),
        (&format!("[buckets.new]\nmode = 700\n{}", allow("*")), "hides the bucket"),
        (&format!("[buckets.new]\nmode = 750\nowner = 77\n{}", allow("ann")), "uid 77"),
        ("[buckets.locked]\nlock = false", "can't be removed"),
        ("[buckets.locked]\nversions = 'off'", "needs versioning"),
        ("[buckets.used]\nlock = true", "only an empty bucket"),
    ] {
        let text = format!("private-buckets = true\n{}", wrong.replace("SECRET", SECRET));
        let refused = site.apply(&text, &[]);
        let (told, line) = (complaint(&refused), format!("line {}: ", text.lines().count()));
        assert!(told.lines().any(|one| one.contains(&line) && one.contains(words)), "{text}\n{told}");
        assert!(refused.status.code() == Some(2) && !told.contains("hidden"), "{text}\n{told}");
    }
    assert_eq!(site.export(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_prune_removes_and_tokens_survive_changes() {
    let site = Site::start().await;
    printed(&site.apply(whole_example(), &[]));
    operate(&site.cluster, &["user", "add", "kubernetes-gateway", "--gateway"]);
    operate(&site.cluster, &["touch", "/photos/kept", "/www.example/kept"]);
    let ann = Person::with_token(&site.cluster, "ann", &["--replace"]);
    let little = "[users.ann]\n[buckets.photos]";
    assert_eq!(printed(&site.apply(little, &[])), UNCHANGED);

    let report = json_lines(&site.apply(little, &["--prune", "--json"])).remove(0);
    let settings = ["public-access-block", "cors", "lifecycle", "max-bytes"];
    assert_eq!(
        report["changes"].as_array().unwrap().last().unwrap()["settings"],
        serde_json::json!(settings)
    );
    let users = json_lines(&site.operator.run(&["user", "list", "--json"]));
    assert_eq!(
        Vec::from_iter(users.iter().map(|user| &user["user"])),
        ["ann", "kubernetes-gateway", "operator"]
    );
    assert_eq!(printed(&site.operator.run(&["key", "list"])), "");
    printed(&ann.run(&["stat", "/photos/kept", "/www.example/kept"]));
    assert_eq!(printed(&site.apply(little, &["--prune"])), UNCHANGED);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_run_is_closed_and_the_next_one_finishes_it() {
    let site = Site::start().await;
    let describe = |groups: &str, group: u32, right: &str| {
        format!(
            "users.ann = {{ uid = 5, groups = [{groups}] }}
             keys.app = {{ secret = '{SECRET}', user = 'ann', {right} = 'data' }}
             buckets.data = {{ group = {group}, mode = 770 }}"
        )
    };
    // Ann can list the bucket neither before nor after, but could with a half of each.
    let (old, new) = (describe("2", 1, "write"), describe("1", 2, "read"));
    printed(&site.apply(&new, &[]));
    let finished = site.export();
    let ann = Person::with_token(&site.cluster, "ann", &["--replace"]);

    let mut running = site.apply_command(&old, &[]).spawn().unwrap();
    let mut report = BufReader::new(running.stdout.take().unwrap()).lines();
    assert_eq!(report.next().unwrap().unwrap(), "change user ann: groups");
    let has_new_groups = async || {
        let exported = site.export();
        assert_eq!(ann.run(&["ls", "/data"]).status.code(), Some(7), "{exported}");
        ensure!(exported.contains("groups = [2]"));
        Ok(())
    };
    eventually("the user has changed", TIMEOUT, has_new_groups).await.unwrap();
    running.kill().unwrap();
    running.wait().unwrap();
    assert_eq!(ann.run(&["ls", "/data"]).status.code(), Some(7));

    printed(&site.apply(&old, &[]));
    let expected =
        finished.replace("[1]", "[2]").replace("group = 2", "group = 1").replace("read =", "write =");
    assert_eq!(site.export(), expected);
}

fn policy(effect: &str, principals: &[&str]) -> String {
    let statement = serde_json::json!({
        "Effect": effect, "Principal": {"AWS": principals}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"
    });
    format!("policy = '{}'", serde_json::json!({"Statement": [statement]}))
}

impl Site {
    fn run_all(&self, commands: &str) {
        commands
            .split("; ")
            .for_each(|words| drop(operate(&self.cluster, &Vec::from_iter(words.split(' ')))));
    }

    /// The keys that can read the object, and "anybody" if it is public.
    fn readers(&self) -> Vec<String> {
        let found = json_of(&self.cluster, &["access", "who", "/data/object"]);
        let rows = found["readers"].as_array().unwrap().iter().filter(|row| row["kind"] != "user");
        rows.map(|row| row["name"].as_str().unwrap().to_owned()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn export_revives_nothing_that_has_ended() {
    let team = "users = { bob.uid = 5, carl.uid = 6 }
                keys = { app.read = 'other', kept.read = 'other', of-bob = { user = 'bob', read = 'other' } }
                [buckets.data]\nmode = 750";
    let allow = policy("Allow", &["bob", "app", "kept"]);
    let expiring = "lifecycle-user = 'carl'\nlifecycle = [{ id = 'a', days = 1 }]";
    let cases: [(&str, &str, &[&str]); 7] = [
        (
            &allow,
            "user remove bob; user add bob --uid 7; key create --id new --user bob --read /other",
            &["app", "kept"],
        ),
        (&allow, "user remove bob; key remove app", &["kept"]),
        (
            &allow,
            "user add app --uid 7; key create --id new --user app --read /other",
            &["app", "kept", "of-bob"],
        ),
        (&format!("owner = 'carl'\n{allow}"), "user remove carl", &[]),
        (&policy("Deny", &["bob", "app"]), "user remove bob; key remove app", &[]),
        (&policy("Allow", &["*"]), "chmod 700 /data", &[]),
        (expiring, "user remove carl", &[]),
    ];
    for (settings, commands, readers) in cases {
        let (first, second) = tokio::join!(Site::start(), Site::start());
        printed(&first.apply(format!("{team}\n{settings}"), &[]));
        first.run_all(commands);
        let exported = first.export();
        assert_eq!(printed(&first.apply(&exported, &[])), UNCHANGED, "{commands}");
        printed(&second.apply(&exported, &[]));
        assert_eq!(second.export(), exported, "{commands}");
        for site in [first, second] {
            site.run_all("touch /data/object");
            assert_eq!(site.readers(), readers, "guard later_user: {commands}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_policy_does_not_return_with_the_owner_or_mode() {
    let cases = [("chmod 700 /data", "policy = ''", &[][..]), ("chown 5 /data", "", &["--prune"])];
    futures::future::join_all(cases.map(async |(hide, setting, flags)| {
        let site = Site::start().await;
        site.run_all(&format!("mkdir /data; touch /data/object; set /data public=read; {hide}"));
        let file = format!("users.tester = {{}}\n[buckets.data]\nowner = 0\nmode = 755\n{setting}");
        printed(&site.apply(&file, flags));
        assert_eq!(site.readers(), [""; 0], "guard dormant_allow: {hide}");
        assert_eq!(printed(&site.apply(&file, flags)), UNCHANGED);
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_widens_no_user_or_key_and_needs_a_file() {
    let site = Site::start().await;
    site.run_all("mkdir /open; mkdir /homes; set /homes private=on; mkdir /homes/closed; chmod 755 /homes");
    let file = "users = { ann.uid = 5, bob.uid = 5 }\nkeys.app.read = 'data/*'";
    let report = printed(&site.apply(file, &[]));
    for note in ["ann can read: /open. ", "ann and bob share the uid 5", "is no pattern"] {
        assert!(report.contains(note), "{report}");
    }
    site.run_all("key remove app; key create --id app --user ann --read /data/* --expires 30d");
    site.run_all("user disable ann; user renew bob --expires 30d; user remove tester");
    assert_eq!(printed(&site.apply(file, &["--prune"])), UNCHANGED);
    assert_eq!(site.apply("# nothing", &["--prune"]).status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_at_the_same_time_take_turns() {
    let site = Site::start().await;
    let bucket = |number| {
        format!(
            "[buckets.data{number}]\n{}\n",
            policy("Deny", &["*"]).replace("data", &format!("data{number}"))
        )
    };
    let file: String = (0..10).map(bucket).collect();
    let mut commands = [(); 3].map(|()| site.apply_command(&file, &[]));
    let runs = commands.each_mut().map(|command| command.spawn().unwrap());
    let reports = runs.map(|run| printed(&run.wait_with_output().unwrap()));
    assert_eq!(reports.iter().filter(|report| *report == UNCHANGED).count(), 2, "{reports:?}");
}
