//! Tests of the access file's format, and of the order of a plan's steps.

use gfs_client::fs::{User, UserKind};

use super::cluster::{Cluster, PresentBucket, PresentKey};
use super::format::{AccessFile, Secrets, render};
use super::plan::{LeftOut, Plan};

const MANUAL: &str = include_str!("../../../../../docs/run/access-file.md");

/// The first example of the manual, with values in the place of its files and variables.
pub(super) fn example() -> String {
    let text = MANUAL.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    text.replace("secret-file", "secret").replace("secret-env", "secret")
}

fn parse(text: &str) -> AccessFile {
    AccessFile::parse("f".to_owned(), text.as_bytes(), "/", None).unwrap()
}

#[test]
fn written_file_is_read_as_the_same_description() {
    let odd = r#"
        users."a.b@c" = { uid = 5, directory = "/", expires = 2030-01-02T03:04:05.678+01:00, groups = [] }
        policies.p.json = "{\"Id\": \"'''\u007f\", \"Statement\": {\"Effect\": \"Deny\", \"Action\": \"s3:*\", \"Resource\": \"arn:aws:s3:::*\"}}"
        keys.abc = { secret = "\"quoted\" \\ é", policy = "p", user = "", expires = "never" }
        [buckets."a.b"]
        tags = { "a b\n" = "" }
        public-access-block = ["BlockPublicPolicy"]
        cors = []
        lock = true
        retention = "governance:365d"
        code = "none"
        max-bytes = 1025"#;
    for text in [example().as_str(), odd] {
        let description = parse(text).description;
        assert_eq!(parse(&render(&description, "/", Secrets::Include)).description, description);
    }
}

#[test]
fn rights_are_taken_before_others_are_given() {
    let describe = |groups: &str, right: &str, mode: &str| {
        parse(&format!(
            "users.ann = {{ uid = 5, groups = [{groups}] }}
             keys.app = {{ user = 'ann', {right} = 'data' }}
             buckets.data = {{ owner = 0, mode = '{mode}' }}"
        ))
        .description
    };
    let old = describe("", "write", "770");
    let cluster = Cluster {
        has_root: true,
        has_team_version: true,
        users: [("ann".to_owned(), User::new("ann", UserKind::User, 5, 5))].into(),
        keys: [("app".to_owned(), PresentKey { entry: old.keys["app"].clone(), uid: Some(5) })].into(),
        buckets: [(
            "data".to_owned(),
            PresentBucket { entry: old.buckets["data"].clone(), ..Default::default() },
        )]
        .into(),
        ..Cluster::default()
    };
    for (wanted, steps) in [
        (describe("", "write", "770"), ""),
        (describe("", "read", "770"), "StoreKey"),
        (describe("", "write", "755"), "FinishBucket"),
        (describe("0", "read", "770"), "StoreKey AwaitGateways ChangeUser StoreKey"),
        (describe("0", "write", "755"), "NarrowBucket AwaitGateways ChangeUser AwaitGateways FinishBucket"),
    ] {
        let plan = Plan::new(&wanted, &cluster, LeftOut::Keep).unwrap();
        let name = |step| format!("{step:?}").split(['(', ' ']).next().unwrap().to_owned();
        assert_eq!(plan.steps.iter().map(name).collect::<Vec<_>>().join(" "), steps);
    }
}
