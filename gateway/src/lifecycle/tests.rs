//! Tests of rules as clients write them in XML.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use s3s::dto::BucketLifecycleConfiguration;
use s3s::xml::{Deserialize, Deserializer};

use super::*;
use crate::mapping::stored_metadata::{Tags, encode_record};

const DAY: u64 = 86_400;
const IN_A_DAY: &str = "<Expiration><Days>1</Days></Expiration>";

fn at(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

/// Each rule gets its index as its id, and is enabled unless it has a status.
fn parsed(rules: &[&str]) -> Result<Lifecycle, String> {
    let rule = |(id, rule): (usize, &&str)| {
        let status = if rule.contains("<Status>") { "" } else { "<Status>Enabled</Status>" };
        format!("<Rule><ID>{id}</ID>{status}{rule}</Rule>")
    };
    let rules: String = rules.iter().enumerate().map(rule).collect();
    let xml = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
    let sent = BucketLifecycleConfiguration::deserialize(&mut Deserializer::new(xml.as_bytes())).unwrap();
    s3_form::parse(sent.rules, None).map_err(|error| error.code().as_str().to_owned())
}

fn selects(filter: &str, key: &str, length: u64, tags: &[(&str, &str)]) -> bool {
    let tags: Tags = tags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let object = Object { key, length: Some(length), tags: &tags, since: at(0) };
    parsed(&[&format!("{filter}{IN_A_DAY}")]).unwrap().expiry_of(&object, Calendar::UTC).is_some()
}

#[test]
fn prefix_is_a_beginning_in_all_its_forms() {
    for filter in [
        "<Prefix>log</Prefix>",
        "<Filter><Prefix>log</Prefix></Filter>",
        "<Filter><And><Prefix>log</Prefix></And></Filter>",
        "<Filter><Prefix/></Filter><Prefix>log</Prefix>",
        "<Filter><Prefix>log</Prefix></Filter><Prefix/>",
    ] {
        let found = ["log", "logs/a", "log/a", "lo", "a/log"].map(|key| selects(filter, key, 0, &[]));
        assert_eq!(found, [true, true, true, false, false], "{filter}");
    }
    for filter in ["", "<Filter/>", "<Prefix/>", "<Filter><Prefix/></Filter>"] {
        assert!(selects(filter, "any/key", 0, &[]), "{filter}");
    }
}

#[test]
fn object_must_meet_all_conditions_of_a_filter() {
    let filter = "<Filter><And><Prefix>a</Prefix><Tag><Key>k</Key><Value>1</Value></Tag><Tag><Key>l</Key><Value/></Tag>\
                  <ObjectSizeGreaterThan>10</ObjectSizeGreaterThan><ObjectSizeLessThan>12</ObjectSizeLessThan></And></Filter>";
    let tags = [("k", "1"), ("l", ""), ("m", "x")];
    assert!(selects(filter, "a", 11, &tags));
    assert!(
        !selects(filter, "b", 11, &tags)
            && !selects(filter, "a", 10, &tags)
            && !selects(filter, "a", 12, &tags)
    );
    assert!(!selects(filter, "a", 11, &tags[..1]) && !selects(filter, "a", 11, &[("k", "2"), ("l", "")]));
}

#[test]
fn earliest_enabled_rule_wins_at_the_next_midnight() {
    let rules = [
        "<Expiration><Days>9</Days></Expiration>",
        "<Expiration><Days>3</Days></Expiration>",
        "<Status>Disabled</Status><Expiration><Days>1</Days></Expiration>",
        "<Prefix>old</Prefix><Expiration><Date>1970-01-02T00:00:00Z</Date></Expiration>",
    ];
    let lifecycle = parsed(&rules).unwrap();
    let header = |key, since| {
        let object = Object { key, length: None, tags: &Tags::new(), since };
        let (date, rule) = lifecycle.expiry_of(&object, Calendar::UTC).unwrap();
        rule.expiration_header(date.into()).unwrap()
    };
    assert_eq!(header("a", at(1)), r#"expiry-date="Mon, 05 Jan 1970 00:00:00 GMT", rule-id="1""#);
    assert_eq!(header("a", at(DAY)), header("a", at(1)));
    assert!(header("a", at(DAY) + Duration::from_millis(1)).contains("06 Jan"));
    assert_eq!(header("old", at(9 * DAY)), r#"expiry-date="Fri, 02 Jan 1970 00:00:00 GMT", rule-id="3""#);
    let longest = parsed(&["<Expiration><Days>2147483647</Days></Expiration>"]).unwrap();
    let object = Object { key: "a", length: None, tags: &Tags::new(), since: at(0) };
    let (date, rule) = longest.expiry_of(&object, Calendar::UTC).unwrap();
    assert!(rule.expiration_header(date.into()).unwrap().contains("9999"));
}

#[test]
fn older_version_must_be_past_both_limits() {
    let lifecycle = parsed(&["<NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays>\
                              <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>"]);
    let (lifecycle, tags) = (lifecycle.unwrap(), Tags::new());
    let version = Object { key: "a", length: Some(1), tags: &tags, since: at(0) };
    let has_expired =
        |newer, days| lifecycle.has_version_expired(&version, newer, at(days * DAY), Calendar::UTC);
    assert!(has_expired(3, 2) && !has_expired(2, 2) && !has_expired(3, 1));
    assert!(lifecycle.expiry_of(&version, Calendar::UTC).is_none(), "the current version stays");
}

#[test]
fn lone_marker_expires_by_its_own_rule_or_by_age() {
    let has_expired = |rule: &str, days| {
        parsed(&[rule]).unwrap().has_lone_marker_expired("a", at(0), at(days * DAY), Calendar::UTC)
    };
    let markers = |value| {
        format!("<Expiration><ExpiredObjectDeleteMarker>{value}</ExpiredObjectDeleteMarker></Expiration>")
    };
    assert!(has_expired(&markers(true), 0) && !has_expired(&markers(false), 9));
    assert!(!has_expired(&format!("<Prefix>b</Prefix>{}", markers(true)), 9));
    assert!(has_expired(IN_A_DAY, 1) && !has_expired(IN_A_DAY, 0));
}

#[test]
fn rules_that_make_no_sense_are_refused() {
    let tag = "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>";
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    for (rule, code) in [
        ("<Prefix>a</Prefix>", "InvalidRequest"),
        ("<Expiration/>", "MalformedXML"),
        ("<Expiration><Days>0</Days></Expiration>", "InvalidArgument"),
        ("<Expiration><Days>-1</Days></Expiration>", "InvalidArgument"),
        ("<Expiration><Date>2030-01-01T12:00:00Z</Date></Expiration>", "InvalidArgument"),
        ("<Expiration><Days>1</Days><Date>2030-01-01T00:00:00Z</Date></Expiration>", "MalformedXML"),
        ("<NoncurrentVersionExpiration/>", "MalformedXML"),
        (&format!("<Status>enabled</Status>{IN_A_DAY}"), "MalformedXML"),
        (&format!("<Prefix>a</Prefix>{tag}{IN_A_DAY}"), "MalformedXML"),
        (&format!("{tag}{abort}"), "InvalidRequest"),
        (&format!("<Prefix>/tmp/</Prefix>{IN_A_DAY}"), "InvalidArgument"),
        (&format!("<Filter><Prefix>tmp/*</Prefix></Filter>{IN_A_DAY}"), "NotImplemented"),
        (
            &format!("<Filter><ObjectSizeLessThan>0</ObjectSizeLessThan></Filter>{IN_A_DAY}"),
            "InvalidArgument",
        ),
    ] {
        assert_eq!(parsed(&[rule]).unwrap_err(), code, "{rule}");
    }
    assert_eq!(s3_form::parse(Vec::new(), None).unwrap_err().code().as_str(), "MalformedXML");
}

#[test]
fn rules_keep_their_stored_form_and_read_as_words() {
    let lifecycle = parsed(&[
        "<Status>Disabled</Status><Filter><And><Prefix>a\n</Prefix><Tag><Key>k</Key><Value>v</Value></Tag>\
         <ObjectSizeGreaterThan>1024</ObjectSizeGreaterThan></And></Filter><NoncurrentVersionExpiration>\
         <NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>",
        "<Prefix/><Expiration><Date>1970-01-02T00:00:00Z</Date></Expiration>\
         <AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
    ]);
    let lifecycle = lifecycle.unwrap();
    let stored = r#"{"rules":[{"id":"0","disabled":true,"filter":{"form":"and","prefix":"a\n","tags":{"k":"v"},"above_bytes":1024},"noncurrent":{"days":1,"kept":2}},{"id":"1","filter":{"form":"legacy","prefix":""},"expiry":{"date":86400},"upload_days":7}]}"#;
    assert_eq!(encode_record(&lifecycle), stored);
    assert_eq!(serde_json::from_str::<Lifecycle>(stored).unwrap(), lifecycle);
    let words = [
        r#"prefix "a\n", tag "k"="v", above 1.0 KiB: older versions beyond the newest 2 expire after 1 day (disabled)"#,
        "all keys: objects expire from 1970-01-02 on; unfinished uploads expire after 7 days",
    ];
    assert_eq!(lifecycle.rules.iter().map(Rule::to_string).collect::<Vec<_>>(), words);
}

#[test]
fn simple_rule_leaves_the_others_alone() {
    let others = parsed(&[IN_A_DAY]).unwrap();
    let both = others.clone().with_simple_days(Some(7)).unwrap().with_simple_days(Some(30)).unwrap();
    assert_eq!((others.simple_days(), both.simple_days(), both.rules.len()), (None, Some(30), 2));
    assert_eq!(both.with_simple_days(None), Some(others));
    assert_eq!(Lifecycle::default().with_simple_days(Some(1)).unwrap().with_simple_days(None), None);
}

#[test]
fn simple_rule_is_a_users_only_beside_rules_of_that_user() {
    let user = Some(crate::access_keys::KeyUser { name: "ann".to_owned(), uid: 1501 });
    let user_after =
        |stored| Lifecycle { user: user.clone(), ..stored }.with_simple_days(Some(7)).unwrap().user;
    assert_eq!(user_after(parsed(&[IN_A_DAY]).unwrap()), user);
    assert_eq!(user_after(Lifecycle::default().with_simple_days(Some(1)).unwrap()), None);
}
