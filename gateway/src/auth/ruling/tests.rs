//! The table of callers and operations. `UPDATE_EXPECT=1` writes it.

use std::fmt::Write as _;
use std::time::UNIX_EPOCH;

use super::*;
use crate::access_keys::{Grant, Key, KeyUser};
use crate::policy::stored::{PolicyRecord, PublicAccessBlock};

const OF_BUCKET: &str = r#"{"Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::old/open/*"},
    {"Effect": "Allow", "Principal": {"AWS": "ann"}, "Action": "s3:*", "Resource": "arn:aws:s3:::old*"},
    {"Effect": "Deny", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
     "Resource": "arn:aws:s3:::old/shut/*"},
    {"Effect": "Deny", "Principal": "*", "Action": ["s3:*BucketPolicy", "s3:PutBucketCors"], "Resource": "*"}
]}"#;
const OF_KEY: &str = r#"{"Statement": [
    {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::b*"},
    {"Effect": "Deny", "Action": "s3:PutObjectTagging", "Resource": "*"}
]}"#;
const HEADING: &str = "\
# What callers may do in the bucket /b, without a policy and with that of tests.rs. It was stored for /old.
# y: by the key's own right   l: lent   D: a Deny refuses   .: no right
# Callers: unsigned, --read /b, --write /b, --manage /b, --write /, ann with --read /other, --policy
";

fn callers() -> Vec<Option<KnownKey>> {
    let key = |grants: &[(&str, bool)], managed: &[&str], user: Option<&str>, policy: Option<&str>| {
        let grants = grants.iter().map(|&(path, write)| Grant { path: path.to_owned(), write }).collect();
        let user = user.map(|name| KeyUser { name: name.to_owned(), uid: 7 });
        let key = Key { id: "KEY".to_owned(), secret: String::new(), grants, user, created: UNIX_EPOCH };
        let managed = managed.iter().map(|path| (*path).to_owned()).collect();
        Some(
            KnownKey::new(FullKey {
                key,
                managed,
                policy: policy.map(str::to_owned),
                expires: None,
                ends_with_user: false,
                is_hidden: true,
            })
            .unwrap(),
        )
    };
    vec![
        None,
        key(&[("/b", false)], &[], None, None),
        key(&[("/b", true)], &[], None, None),
        key(&[("/b", true)], &["/b"], None, None),
        key(&[("/", true)], &[], None, None),
        key(&[("/other", false)], &[], Some("ann"), None),
        key(&[], &[], None, Some(OF_KEY)),
    ]
}

fn with_policy() -> Settings {
    let (text, bucket, users) = (OF_BUCKET.to_owned(), "old".to_owned(), [("ann".to_owned(), 7)].into());
    let policy = PolicyRecord { text, bucket, owner: 0, lender: None, users }.try_into().unwrap();
    Settings { policy: Some(policy), ..Settings::default() }
}

/// A letter for each caller.
fn row(settings: Option<&Settings>, letter: impl Fn(Case<'_>, &Facts) -> char) -> String {
    let of_caller = |key: &Option<KnownKey>| {
        let user = key.as_ref().and_then(|key| key.full.key.user.clone()).map(|user| (user.name, user.uid));
        let case = Case {
            key: key.as_ref(),
            bucket: "b",
            bucket_path: "/b",
            settings,
            is_owner: user.is_none(),
            has_new_owner: false,
        };
        letter(case, &Facts::of_caller(key.as_ref().map(|key| key.full.key.id.clone()), user))
    };
    callers().iter().map(of_caller).collect()
}

fn rulings(settings: Option<&Settings>, operation: Operation, object: Option<&str>) -> String {
    row(settings, |case, facts| match case.rule(operation, object, facts) {
        Ruling::DeniedByKey(_) | Ruling::DeniedByBucket(_) => 'D',
        Ruling::Open { has_right: true, .. } => 'y',
        Ruling::Open { lent_by: Some(_), .. } => 'l',
        Ruling::Open { .. } => '.',
    })
}

#[test]
fn callers_may_do_what_the_table_says() {
    let (mut table, settings) = (HEADING.to_owned(), with_policy());
    writeln!(table, "{:36}{:9}{:9}shut/k", "", "none", "open/k").unwrap();
    for plain in Operation::all() {
        let of_version =
            Some(plain.of_version(Some("null"))).filter(|one| *one != plain && one.need != Need::EachKey);
        for (operation, mark) in [(plain, "")].into_iter().chain(of_version.map(|one| (one, "?versionId"))) {
            let is_of_object =
                matches!(operation.need, Need::Read | Need::ReadUpload | Need::Write | Need::WriteAttributes);
            let [open, shut] = ["open/k", "shut/k"].map(|key| is_of_object.then_some(key));
            let columns = [(None, open), (Some(&settings), open), (Some(&settings), shut)];
            let columns = columns.map(|(settings, object)| rulings(settings, operation, object));
            let shown = &columns[..if is_of_object { 3 } else { 2 }];
            writeln!(table, "{:36}{}", format!("{}{mark}", operation.name), shown.join("  ")).unwrap();
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/auth/ruling/table.txt");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, &table).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), table);
}

#[test]
fn grant_to_write_removes_no_version_and_bypasses_no_lock() {
    let settings = with_policy();
    for action in [Action::DeleteObjectVersion, Action::BypassGovernanceRetention] {
        let letter = |case: Case<'_>, facts: &Facts| {
            if case.may_as_manager(action, Some("k"), facts) { 'y' } else { '.' }
        };
        assert_eq!([row(None, letter), row(Some(&settings), letter)], ["...yy.y"; 2]);
    }
}

#[test]
fn restricted_bucket_lends_only_to_named_callers() {
    let block = PublicAccessBlock { restrict: true, ..PublicAccessBlock::default() };
    let settings = Settings { public_access_block: Some(block), ..with_policy() };
    assert_eq!(rulings(Some(&settings), Operation::named("GetObject").unwrap(), Some("open/k")), ".yyyyly");
}

#[test]
fn key_with_all_objects_may_list_the_bucket_but_not_change_it() {
    let text = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::b/*"}}"#;
    let full = callers().pop().flatten().unwrap().full;
    let key = KnownKey::new(FullKey { policy: Some(text.to_owned()), ..full }).unwrap();
    let case = Case {
        key: Some(&key),
        bucket: "b",
        bucket_path: "/b",
        settings: None,
        is_owner: true,
        has_new_owner: false,
    };
    let may = |name| {
        let ruling = case.rule(Operation::named(name).unwrap(), None, &Facts::default());
        matches!(ruling, Ruling::Open { has_right: true, .. })
    };
    assert!(
        may("ListObjectsV2") && may("GetBucketLocation") && !may("DeleteBucket") && !may("PutBucketPolicy")
    );
}
