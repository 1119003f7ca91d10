//! What policies accept, refuse and decide.

use super::actions::Action::{self, DeleteObjectVersion, GetObject, ListBucket, PutBucketPolicy, PutObject};
use super::condition::{ConditionKey, Fact, Facts};
use super::document::{self, Refusal, Subject};
use super::network::Network;
use super::statement::{Policy, Question, Statement};
use super::stored::{BucketPolicy, PublicAccessBlock};
use super::written::{is_deny, statements_of};

/// A policy of the bucket `b` with one statement. `'` stands for `"`, and `@` for the beginning of a resource.
fn parsed(fields: &str) -> Result<Policy, Refusal> {
    let text = format!("{{'Statement':{{{fields}}}}}").replace('\'', "\"").replace('@', "arn:aws:s3:::");
    document::parse(&text, Subject::Bucket("b"))
}

fn on_all(effect: &str, condition: &str) -> Policy {
    parsed(&format!(
        "'Effect':'{effect}','Principal':'*','Action':'*','Resource':'*','Condition':{{{condition}}}"
    ))
    .unwrap()
}

fn question<'a>(action: Action, resource: &'a str, facts: &'a Facts) -> Question<'a> {
    Question { allowed_by: action.into(), denied_by: action.into(), resource, facts }
}

fn text(value: &str) -> Fact {
    Fact::Text(value.to_owned())
}

/// Any text is refused or can be asked. So are statements of valid parts, with the input as their resource and value.
pub(crate) fn fuzz_policies(data: &[u8]) {
    let mut dice = gfs_fuzz::Dice::new(data);
    let effect = ["Allow", "Deny"][dice.index(2)];
    let action = ["*", "s3:Get*", "s3:ListBucket", "s3:PutObject"][dice.index(4)];
    let operator = ["StringLike", "StringNotEquals", "StringLikeIfExists", "NotIpAddress", "Null", "Bool"]
        [dice.index(6)];
    let (key, name) = ConditionKey::NAMES[dice.index(ConditionKey::NAMES.len())];
    let rest = String::from_utf8_lossy(dice.rest());
    let (value, object) = rest.split_once(' ').unwrap_or((&rest, &rest));
    let built = serde_json::json!({"Statement": {
        "Effect": effect, "Principal": "*", "Action": action, "Condition": {operator: {name: value}},
        "Resource": ["arn:aws:s3:::b", format!("arn:aws:s3:::b/{value}")],
    }});
    let facts = Facts::of_caller(Some("KEY".to_owned()), None).with(key, text(object));
    for written in [String::from_utf8_lossy(data).into_owned(), built.to_string()] {
        for policy in
            [Subject::Bucket("b"), Subject::Key].into_iter().flat_map(|of| document::parse(&written, of))
        {
            let denies = policy.statements.iter().map(Statement::is_deny);
            assert!(denies.eq(statements_of(&written).iter().map(is_deny)), "the two readers disagree");
            for (action, resource) in [(GetObject, &*format!("b/{object}")), (ListBucket, "b")] {
                let asked = question(action, resource, &facts);
                let is_allowed = policy.permissions(asked).next().is_some();
                assert!(!is_allowed || policy.allows_something_in("b", &facts) || object.is_empty());
                assert!(
                    policy.has_deny()
                        || (policy.denial(asked).is_none() && !policy.hides_from_list(asked, value))
                );
            }
        }
    }
}

#[test]
fn rules_that_would_do_nothing_are_refused_by_name() {
    let deny = "'Effect':'Deny','Principal':'*'";
    let all = "'Action':'s3:*','Resource':'*'";
    for (is_unsupported, name, fields) in [
        (false, "\"Effect\" twice", format!("{deny},{all},'Effect':'Allow'")),
        (
            false,
            "twice",
            format!("{deny},{all},'Condition':{{'Null':{{'aws:Referer':true,'aws:referer':true}}}}"),
        ),
        (false, "Conditions", format!("{deny},{all},'Conditions':{{}}")),
        (false, "Principal is missing", format!("'Effect':'Deny',{all}")),
        (false, "s3:GetObjects", format!("{deny},'Action':'s3:GetObjects','Resource':'*'")),
        (false, "at least one", format!("{deny},'Action':[],'Resource':'*'")),
        (false, "BUCKET/*", format!("{deny},'Action':['s3:ListBucket','s3:GetObject'],'Resource':'@b'")),
        (false, "s3:ListBucket", format!("{deny},'Action':'s3:ListBucket','Resource':'@b/secret/*'")),
        (
            false,
            "Allow of",
            "'Effect':'Allow','Principal':'*','Action':'s3:GetObject','Resource':'@b'".into(),
        ),
        (false, "policy of a key", format!("{deny},'Action':'s3:ListAllMyBuckets','Resource':'*'")),
        (false, "not in this bucket", format!("{deny},'Action':'s3:*','Resource':'@bb/*'")),
        (false, "can't have empty", format!("{deny},'Action':'s3:*','Resource':'@b//x'")),
        (
            false,
            "no condition key s3:prefix",
            format!(
                "{deny},'Action':'s3:GetObject','Resource':'*','Condition':{{'StringLike':{{'s3:prefix':'a'}}}}"
            ),
        ),
        (
            false,
            "10.0.0.0/33",
            format!("{deny},{all},'Condition':{{'IpAddress':{{'aws:SourceIp':'10.0.0.0/33'}}}}"),
        ),
        (false, "true", format!("{deny},{all},'Condition':{{'Bool':{{'aws:SecureTransport':'no'}}}}")),
        (false, "more than 256", format!("{deny},'Action':'s3:*','Resource':'@b/*{}*'", "?".repeat(257))),
        (false, "20480", format!("{deny},{all},'Sid':'{}'", "x".repeat(20 << 10))),
        (true, "NotAction", format!("{deny},'NotAction':'s3:GetObject','Resource':'*'")),
        (true, "NotPrincipal", format!("'Effect':'Deny','NotPrincipal':'ann',{all}")),
        (true, "Service", format!("'Effect':'Deny','Principal':{{'AWS':'ann','Service':'x'}},{all}")),
        (true, "1:root", format!("'Effect':'Deny','Principal':{{'AWS':'arn:aws:iam::1:root'}},{all}")),
        (true, "admin:*", format!("{deny},'Action':'admin:*','Resource':'*'")),
        (true, "kms:*", format!("{deny},'Action':'kms:*'")),
        (true, "${jwt:sub}", format!("{deny},'Action':'s3:*','Resource':'@b/${{jwt:sub}}'")),
        (
            true,
            "aws:SourceVpc",
            format!("{deny},{all},'Condition':{{'StringEquals':{{'aws:SourceVpc':'a'}}}}"),
        ),
        (true, "StringLike", format!("{deny},{all},'Condition':{{'StringLike':{{'aws:SourceIp':'10.*'}}}}")),
        (
            true,
            "--manage",
            "'Effect':'Allow','Principal':'*','Action':'s3:PutBucketPolicy','Resource':'*'".into(),
        ),
    ] {
        let refusal = parsed(&fields).unwrap_err();
        assert!(refusal.to_string().contains(name), "{name}: {refusal}");
        assert_eq!(matches!(refusal, Refusal::Unsupported(_)), is_unsupported, "{refusal}");
    }
}

#[test]
fn deny_of_the_list_of_buckets_needs_all_resources() {
    let is_accepted = |resource: &str| {
        let statement =
            serde_json::json!({"Effect": "Deny", "Action": "s3:ListAllMyBuckets", "Resource": resource});
        document::parse(&format!("{{\"Statement\":{statement}}}"), Subject::Key).is_ok()
    };
    assert_eq!(["*", "arn:aws:s3:::*", "arn:aws:s3:::b"].map(is_accepted), [true, true, false]);
}

#[test]
fn spelling_of_a_policy_changes_nothing() {
    let plain = "'Effect':'Deny','Principal':'*','Action':'s3:GetObject','Resource':'@b/*',\
                 'Condition':{'Bool':{'aws:SecureTransport':'false'}}";
    let other = "'Sid':'','NotAction':[],'effect':'Deny','Principal':{'AWS':['*']},'Action':['S3:getobject'],'Resource':['@b\\/*'],\r\n\
                 'Condition':{'Bool':{'AWS:securetransport':[false]}}";
    assert_eq!(parsed(plain).unwrap(), parsed(other).unwrap());
    let of_key =
        "\u{feff}{\"Statement\":[{\"Effect\":\"Allow\",\"Action\":\"s3:*\",\"Resource\":\"*\"}]}\r\n";
    assert!(document::parse(of_key, Subject::Key).unwrap().has_allow());
}

#[test]
fn conditions_treat_missing_and_unknown_values_safely() {
    use ConditionKey::{Acl, Prefix, Referer, SourceIp};
    let address = |text: &str| Fact::Address(text.parse().unwrap());
    let inside = "'IpAddress':{'aws:SourceIp':['10.0.0.0/8','fd00::/64']}";
    let outside = "'NotIpAddress':{'aws:SourceIp':'10.0.0.0/8'}";
    // The last two say whether an `Allow` and a `Deny` apply.
    for (condition, action, key, fact, expected) in [
        (inside, GetObject, SourceIp, address("::ffff:10.1.2.3"), [true, true]),
        (inside, GetObject, SourceIp, address("fd00::7"), [true, true]),
        (inside, GetObject, SourceIp, address("11.0.0.0"), [false, false]),
        (inside, GetObject, SourceIp, Fact::Unknown, [false, true]),
        (outside, GetObject, SourceIp, Fact::Unknown, [false, true]),
        (outside, GetObject, SourceIp, address("fd00::7"), [true, true]),
        ("'StringLike':{'aws:Referer':'*'}", GetObject, Referer, Fact::Missing, [false, false]),
        ("'StringNotLike':{'aws:Referer':'a*'}", GetObject, Referer, Fact::Missing, [true, true]),
        ("'StringLikeIfExists':{'aws:Referer':'a*'}", GetObject, Referer, Fact::Missing, [true, true]),
        ("'StringLikeIfExists':{'aws:Referer':'a*'}", GetObject, Referer, text("b"), [false, false]),
        ("'StringEquals':{'s3:prefix':'a*'}", ListBucket, Prefix, text("ab"), [false, false]),
        ("'StringEquals':{'s3:prefix':['','a']}", ListBucket, Prefix, text(""), [true, true]),
        ("'StringEquals':{'s3:prefix':'a'}", GetObject, Prefix, text("a"), [false, false]),
        ("'Null':{'s3:prefix':true}", ListBucket, Prefix, text(""), [true, true]),
        ("'StringNotEquals':{'s3:x-amz-acl':'private'}", PutObject, Acl, Fact::TestedBefore, [true, false]),
    ] {
        let facts = Facts::default().with(key, fact);
        let asked = question(action, "b", &facts);
        let allows = on_all("Allow", condition).permissions(asked).next().is_some();
        assert_eq!(
            [allows, on_all("Deny", condition).denial(asked).is_some()],
            expected,
            "{condition} {facts:?}"
        );
    }
}

#[test]
fn wildcard_lends_neither_settings_nor_versions() {
    let (all, facts) = (on_all("Allow", ""), Facts::default());
    let allows =
        |policy: &Policy, action| policy.permissions(question(action, "b/k", &facts)).next().is_some();
    assert!(allows(&all, PutObject) && !allows(&all, PutBucketPolicy) && !allows(&all, DeleteObjectVersion));
    let named = parsed("'Effect':'Allow','Principal':'*','Action':'s3:DeleteObjectVersion','Resource':'*'");
    assert!(allows(&named.unwrap(), DeleteObjectVersion));
}

#[test]
fn later_user_of_a_name_gets_its_deny_but_not_its_allow() {
    let policy = |effect| {
        let fields = "'Principal':{'AWS':['arn:aws:iam:::user/ann','KEY']},'Action':'*','Resource':'*'";
        Policy {
            users: [("ann".to_owned(), 7)].into(),
            ..parsed(&format!("'Effect':'{effect}',{fields}")).unwrap()
        }
    };
    for (key, user, expected) in [
        (Some("K"), Some(("ann", 7)), [true, true]),
        (Some("K"), Some(("ann", 8)), [false, true]),
        (Some("ann"), None, [false, true]),
        (Some("KEY"), None, [true, true]),
        (Some("K"), Some(("KEY", 9)), [false, true]),
        (None, None, [false, false]),
    ] {
        let facts = Facts::of_caller(key.map(str::to_owned), user.map(|(name, uid)| (name.to_owned(), uid)));
        let asked = question(GetObject, "b/k", &facts);
        let allows = policy("Allow").permissions(asked).next().is_some();
        assert_eq!([allows, policy("Deny").denial(asked).is_some()], expected, "{facts:?}");
    }
}

#[test]
fn list_with_a_shorter_prefix_hides_denied_prefixes() {
    for (condition, prefix, key, is_hidden) in [
        ("'StringLike':{'s3:prefix':'secret/*'}", "", "secret/a", true),
        ("'StringLike':{'s3:prefix':'secret/*'}", "sec", "secret/", true),
        ("'StringLike':{'s3:prefix':'secret/*'}", "", "secrets", false),
        ("'StringLike':{'s3:prefix':'*/own/'}", "a/", "a/own/b", true),
        ("'StringEquals':{'s3:prefix':'secret/'}", "", "secret/a", true),
        ("'StringEquals':{'s3:prefix':['','home/']}", "home/ann/", "home/ann/a", false),
        ("'StringNotEquals':{'s3:prefix':'home/'}", "home/", "home/a", false),
    ] {
        let facts = Facts::default().with(ConditionKey::Prefix, text(prefix));
        let (policy, list) = (on_all("Deny", condition), question(ListBucket, "b", &facts));
        assert!(policy.denial(list).is_none());
        assert_eq!(policy.hides_from_list(list, key), is_hidden, "{condition} {prefix} {key}");
    }
}

#[test]
fn only_networks_and_users_make_a_policy_private() {
    for (condition, is_public) in [
        ("", true),
        ("'StringLike':{'aws:Referer':'https://example.com/*'}", true),
        ("'IpAddress':{'aws:SourceIp':['10.0.0.0/8','0.0.0.0/1']}", true),
        ("'NotIpAddress':{'aws:SourceIp':'10.0.0.1'}", true),
        ("'StringEqualsIfExists':{'aws:username':'ann'}", true),
        ("'StringEquals':{'aws:username':'ann'}", false),
        ("'IpAddress':{'aws:SourceIp':'10.0.0.0/8'}", false),
    ] {
        assert_eq!(on_all("Allow", condition).is_public(), is_public, "{condition}");
    }
    assert_eq!("::ffff:10.0.0.0/104".parse::<Network>(), "10.0.0.0/8".parse());
}

#[test]
fn stored_policies_keep_their_format() {
    let stored = r#"{"text":"{\"Statement\":{\"Effect\":\"Deny\",\"Principal\":\"ann\",\"Action\":\"*\",\"Resource\":\"arn:aws:s3:::old/*\"}}","bucket":"old","owner":7,"lender":"bo","users":{"ann":8}}"#;
    let policy: BucketPolicy = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&policy).unwrap(), stored);
    assert!(document::parse(&policy.text_for("new"), Subject::Bucket("new")).unwrap().has_deny());
    let block = serde_json::to_string(&PublicAccessBlock { restrict: true, ..PublicAccessBlock::default() });
    assert_eq!(
        block.unwrap(),
        r#"{"block_acls":false,"ignore_acls":false,"block_policy":false,"restrict":true}"#
    );
}

#[test]
fn lone_deny_of_force_delete_is_refused_but_stays_readable() {
    let denying = |actions: &[&str]| {
        serde_json::json!({"Statement": {"Effect": "Deny", "Action": actions, "Resource": "*"}}).to_string()
    };
    let lone = denying(&["s3:DeleteBucket", "s3:ForceDeleteBucket"]);
    let refusal = document::parse_new(&lone, Subject::Key).unwrap_err().to_string();
    assert!(refusal.contains("s3:ForceDeleteBucket") && refusal.contains("s3:DeleteObject"), "{refusal}");
    document::parse(&lone, Subject::Key).unwrap();
    for actions in [&["s3:ForceDeleteBucket", "s3:DeleteObject"][..], &["s3:*"], &["s3:*Bucket"]] {
        document::parse_new(&denying(actions), Subject::Key).unwrap();
    }
}
