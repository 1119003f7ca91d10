//! `gfs access who` says of each key what a gateway does with its requests.

use gfs_tests::Cluster;
use serde_json::{Value, json};

use super::policies::{on_condition, start, statement};
use super::{Gateway, Key};
use crate::security::authentication::{closed, json_of, operate};

fn answer_for(cluster: &Cluster, path: &str) -> Value {
    json_of(cluster, &["access", "who", "--all", path])
}

fn row<'a>(answer: &'a Value, name: &str) -> &'a Value {
    answer["readers"].as_array().unwrap().iter().find(|row| row["name"] == name).expect(name)
}

#[tokio::test(flavor = "multi_thread")]
async fn answer_equals_what_the_gateway_does() {
    let files = ["/team/open", "/team/own", "/team/secret/plan", "/site/page", "/site/home/page", "/plain/a"];
    let cluster = start(closed(), &files).await;
    let s3 = Gateway::start(&cluster).await;
    for words in [
        "user add ann --uid 1501",
        "user add bob --uid 1502",
        "user add eve --uid 1503",
        "chown 1501 /team",
        "chmod 700 /team",
        "chmod 600 /team/own",
        "chmod 750 /site",
        "chmod 750 /site/home",
        "ln -s /plain/a /site/link",
        "ln -s /team/open /plain/way",
    ] {
        operate(&cluster, &words.split(' ').collect::<Vec<_>>());
    }
    let flags = [
        "",
        "--user ann",
        "--user bob",
        "--user eve",
        "--read /plain",
        "--read /team/secret",
        "--expires 1ms",
    ];
    let keys = flags.map(|flags| Key::new(&cluster, &flags.split_whitespace().collect::<Vec<_>>()));
    let to = |name| statement("Allow", name, "s3:GetObject", &["team/*"]);
    let deny = statement("Deny", "bob", "s3:GetObject", &["team/secret/*"]);
    s3.put_policy(&keys[0], "team", &[to("bob"), to("eve"), deny]);
    s3.put_policy(&keys[0], "site", &[statement("Allow", "*", "s3:GetObject", &["site/*"])]);
    operate(&cluster, &["user", "disable", "eve"]);

    let names = files.map(|file| vec![file]).into_iter();
    let mut verdicts = Vec::new();
    for paths in names.chain([vec!["/site/link", "/plain/a"], vec!["/plain/way", "/team/open"]]) {
        let answer = answer_for(&cluster, paths[0]);
        for key in keys.iter().map(Some).chain([None]) {
            let ask = |path: &&str| match key {
                Some(key) => s3.ask(key, &format!("GET {path}"), &[]),
                None => s3.ask_unsigned(&format!("GET {path}"), &[]),
            };
            let can_read = paths.iter().map(ask).any(|sent| sent.starts_with("HTTP/1.1 200"));
            let row = row(&answer, key.map_or("anybody", |key| &key.id));
            assert_eq!(row["verdict"], if can_read { "yes" } else { "no" }, "{paths:?}: {row}");
            verdicts.push(can_read);
        }
    }
    assert!(verdicts.contains(&true) && verdicts.contains(&false));
    let of_team = answer_for(&cluster, "/team/open");
    assert_eq!(["ann", "bob", "eve"].map(|user| &row(&of_team, user)["verdict"]), ["yes", "no", "no"]);
    let of_directory = answer_for(&cluster, "/team");
    let listing = [0, 1, 2, 4, 5].map(|key| &row(&of_directory, &keys[key].id)["verdict"]);
    assert_eq!(listing, ["yes", "yes", "no", "no", "only_if"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn answer_names_conditions_blocks_and_hard_links() {
    let cluster = start(closed(), &["/site/page"]).await;
    let s3 = Gateway::start(&cluster).await;
    let key = Key::new(&cluster, &[]);
    let [allow, deny] = ["Allow", "Deny"].map(|effect| statement(effect, "*", "s3:GetObject", &["site/*"]));
    let allow = on_condition(allow, json!({"StringLike": {"aws:Referer": "https://wiki/*"}}));
    let deny = on_condition(deny, json!({"Bool": {"aws:SecureTransport": "false"}}));
    s3.put_policy(&key, "site", &[allow, deny]);
    let says = |name: &str, verdict: &str, part: &str| {
        let answer = answer_for(&cluster, "/site/page");
        let row = row(&answer, name);
        assert!(row["verdict"] == verdict && row["reason"].as_str().unwrap().contains(part), "{row}");
    };
    says("anybody", "only_if", "meets aws:Referer StringLike https://wiki/*");
    says(&key.id, "only_if", "does not meet aws:SecureTransport Bool false");

    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>\
                 </PublicAccessBlockConfiguration>";
    s3.ask(&key, "PUT /site?publicAccessBlock=", &["--data-binary", block]);
    says("anybody", "no", "public access block");
    cluster.connect().await.unwrap().hard_link("/site/page", "/other").await.unwrap();
    assert!(operate(&cluster, &["access", "who", "/site/page"]).contains("2 names"));
}
