//! Which events of a bucket go to which webhook: the rules, as they are stored and as S3 writes them.

use std::collections::BTreeSet;

use gfs_proto::limits::is_webhook_name;
use s3s::dto::{
    FilterRule, FilterRuleName, NotificationConfiguration, NotificationConfigurationFilter,
    QueueConfiguration, S3KeyFilter,
};
use s3s::{S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};

use crate::mapping::object_paths::check_prefix_of_rule;

pub(crate) const PUT: &str = "s3:ObjectCreated:Put";
pub(crate) const COMPLETE_UPLOAD: &str = "s3:ObjectCreated:CompleteMultipartUpload";
pub(crate) const PUT_TAGGING: &str = "s3:ObjectCreated:PutTagging";
pub(crate) const DELETE_TAGGING: &str = "s3:ObjectCreated:DeleteTagging";
pub(crate) const DELETE: &str = "s3:ObjectRemoved:Delete";
pub(crate) const DELETE_MARKER: &str = "s3:ObjectRemoved:DeleteMarkerCreated";
/// The names that a rule may have by themselves.
const NAMES: [&str; 8] = [
    "s3:ObjectCreated:*",
    "s3:ObjectRemoved:*",
    PUT,
    COMPLETE_UPLOAD,
    PUT_TAGGING,
    DELETE_TAGGING,
    DELETE,
    DELETE_MARKER,
];
/// The masters can't tell these from [`PUT`], so a rule may have them only beside it.
const SENT_AS_PUT: [&str; 2] = ["s3:ObjectCreated:Post", COPY];
/// A copy keeps the ETag of a multipart upload, so this name also selects [`COMPLETE_UPLOAD`].
const COPY: &str = "s3:ObjectCreated:Copy";
/// Maximum number of rules of a bucket. Each event is compared with all of them.
const RULES_MAX: usize = 32;
/// An error repeats at most so many characters of the request.
const SHOWN_CHARS_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Notifications {
    pub(crate) rules: Vec<NotificationRule>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NotificationRule {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) id: String,
    pub(crate) webhook: String,
    /// The region in the ARN means nothing, but clients compare the ARN that they get back.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    region: String,
    events: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    suffix: Option<String>,
}

fn shown(text: &str) -> String {
    format!("{:?}", text.chars().take(SHOWN_CHARS_MAX).collect::<String>())
}

/// The name by which buckets use a webhook.
pub fn arn_of(webhook: &str) -> String {
    format!("arn:minio:sqs::{webhook}:webhook")
}

impl Notifications {
    /// The XML check has refused topics, functions and EventBridge by name.
    pub(crate) fn parse(configuration: NotificationConfiguration) -> S3Result<Self> {
        let queues = configuration.queue_configurations.unwrap_or_default();
        if queues.len() > RULES_MAX {
            return Err(s3_error!(
                InvalidArgument,
                "a bucket can have at most {RULES_MAX} notification rules"
            ));
        }
        let mut rules = Vec::new();
        for queue in queues {
            let rule = NotificationRule::parse(queue)?;
            // Scripts run `mc event add` at each start, which would fill the bucket with copies of one rule.
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
        Ok(Self { rules })
    }

    pub(crate) fn to_s3(&self) -> Vec<QueueConfiguration> {
        self.rules.iter().map(NotificationRule::to_s3).collect()
    }

    pub(crate) fn webhooks(&self) -> BTreeSet<String> {
        self.rules.iter().map(|rule| rule.webhook.clone()).collect()
    }

    /// The first rule that sends this event to this webhook. It is sent once, even if several match.
    pub(crate) fn rule_for(&self, webhook: &str, event: &str, key: &str) -> Option<&NotificationRule> {
        let covers = |name: &String| match name.strip_suffix('*') {
            Some(start) => event.starts_with(start),
            None => name == event || (name == COPY && event == COMPLETE_UPLOAD),
        };
        self.rules.iter().find(|rule| {
            rule.webhook == webhook
                && rule.events.iter().any(covers)
                && rule.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix))
                && rule.suffix.as_ref().is_none_or(|suffix| key.ends_with(suffix))
        })
    }
}

impl NotificationRule {
    fn parse(queue: QueueConfiguration) -> S3Result<Self> {
        let (region, webhook) = parse_arn(&queue.queue_arn)?;
        let events: Vec<String> = queue.events.into_iter().map(String::from).collect();
        let has_put = events.iter().any(|name| name == PUT || name == NAMES[0]);
        let is_sent = |name: &str| NAMES.contains(&name) || (has_put && SENT_AS_PUT.contains(&name));
        if let Some(name) = events.iter().find(|name| !is_sent(name)) {
            return Err(refuse_event(name));
        }
        let mut rule = Self { id: queue.id.unwrap_or_default(), webhook, region, events, ..Self::default() };
        for FilterRule { name, value } in
            queue.filter.and_then(|filter| filter.key?.filter_rules).unwrap_or_default()
        {
            let name = name.as_ref().map(FilterRuleName::as_str).unwrap_or_default();
            let place = match name.to_ascii_lowercase().as_str() {
                "prefix" => &mut rule.prefix,
                "suffix" => &mut rule.suffix,
                _ => {
                    return Err(s3_error!(
                        InvalidArgument,
                        "the name of a filter must be prefix or suffix, not {}",
                        shown(name)
                    ));
                }
            };
            let value = value.unwrap_or_default();
            if value.contains('*') {
                return Err(s3_error!(
                    NotImplemented,
                    "filters must not contain wildcards: leave out the * in {}",
                    shown(&value)
                ));
            }
            if place.replace(value).is_some() {
                return Err(s3_error!(
                    InvalidArgument,
                    "a rule can have only one {name}: add a separate rule for each {name}"
                ));
            }
        }
        check_prefix_of_rule(rule.prefix.as_deref().unwrap_or_default())?;
        Ok(rule)
    }

    fn to_s3(&self) -> QueueConfiguration {
        let filters = [(FilterRuleName::PREFIX, &self.prefix), (FilterRuleName::SUFFIX, &self.suffix)];
        let filters = filters.into_iter().filter(|(_, value)| value.is_some()).map(|(name, value)| {
            FilterRule { name: Some(FilterRuleName::from_static(name)), value: value.clone() }
        });
        let filters = Some(filters.collect::<Vec<_>>()).filter(|filters| !filters.is_empty());
        QueueConfiguration {
            id: Some(self.id.clone()).filter(|id| !id.is_empty()),
            queue_arn: format!("arn:minio:sqs:{}:{}:webhook", self.region, self.webhook),
            events: self.events.iter().cloned().map(Into::into).collect(),
            filter: filters.map(|rules| NotificationConfigurationFilter {
                key: Some(S3KeyFilter { filter_rules: Some(rules) }),
            }),
        }
    }
}

/// The region and the name of the webhook.
fn parse_arn(arn: &str) -> S3Result<(String, String)> {
    let fields: Vec<&str> = arn.splitn(7, ':').collect();
    match fields[..] {
        ["arn", "minio", "sqs", region, name, "webhook"] if is_webhook_name(name) => {
            Ok((region.to_owned(), name.to_owned()))
        }
        _ => Err(s3_error!(
            NotImplemented,
            "the destination {} is not supported: events go only to {}, where NAME is a webhook that an administrator has added with `gfs webhook add`",
            shown(arn),
            arn_of("NAME")
        )),
    }
}

fn refuse_event(name: &str) -> S3Error {
    let why = if name.starts_with("s3:ObjectAccessed:") {
        "reads cause no events, because they change nothing. With mc, add `--event put,delete`".to_owned()
    } else if SENT_AS_PUT.contains(&name) {
        format!("copies and form uploads are sent as {PUT}, so add that event too")
    } else {
        format!("use {}", NAMES.join(", "))
    };
    s3_error!(NotImplemented, "the event {} is not supported: {why}", shown(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(arn: &str, events: &[&str], filters: &[(&str, &str)]) -> QueueConfiguration {
        let filter = |(name, value): &(&str, &str)| FilterRule {
            name: Some((*name).to_owned().into()),
            value: Some((*value).to_owned()),
        };
        let key = Some(S3KeyFilter { filter_rules: Some(filters.iter().map(filter).collect()) });
        QueueConfiguration {
            id: Some("r".to_owned()),
            queue_arn: arn.to_owned(),
            events: events.iter().map(|name| (*name).to_owned().into()).collect(),
            filter: Some(NotificationConfigurationFilter { key }),
        }
    }

    fn parse(queues: Vec<QueueConfiguration>) -> Result<Notifications, String> {
        let configuration =
            NotificationConfiguration { queue_configurations: Some(queues), ..Default::default() };
        Notifications::parse(configuration)
            .map_err(|error| format!("{}: {}", error.code().as_str(), error.message().unwrap()))
    }

    #[test]
    fn rules_are_stored_and_returned_as_they_came() {
        let sent =
            vec![queue("arn:minio:sqs:eu:a:webhook", &[PUT], &[("prefix", "in/"), ("suffix", ".jpg")])];
        let rules = parse(sent.clone()).unwrap();
        assert_eq!(rules.to_s3(), sent);
        assert_eq!(
            serde_json::to_string(&rules).unwrap(),
            r#"{"rules":[{"id":"r","webhook":"a","region":"eu","events":["s3:ObjectCreated:Put"],"prefix":"in/","suffix":".jpg"}]}"#
        );
    }

    #[test]
    fn rule_that_is_added_again_is_stored_once() {
        let [put, delete] = [PUT, DELETE].map(|event| queue(&arn_of("a"), &[event], &[("prefix", "in/")]));
        assert_eq!(parse(vec![put.clone(), delete.clone(), put.clone()]).unwrap().to_s3(), [put, delete]);
    }

    #[test]
    fn rule_needs_its_webhook_event_prefix_and_suffix() {
        let filters = [("Prefix", "in/"), ("Suffix", ".jpg")];
        let rules = parse(vec![queue(&arn_of("a"), &["s3:ObjectCreated:*", DELETE], &filters)]).unwrap();
        for (webhook, event, key, is_sent) in [
            ("a", COMPLETE_UPLOAD, "in/x.jpg", true),
            ("a", DELETE, "in/x.jpg", true),
            ("a", DELETE_MARKER, "in/x.jpg", false),
            ("b", PUT, "in/x.jpg", false),
            ("a", PUT, "out/in/x.jpg", false),
            ("a", PUT, "in/x.jpg.txt", false),
        ] {
            assert_eq!(rules.rule_for(webhook, event, key).is_some(), is_sent, "{webhook} {event} {key}");
        }
    }

    #[test]
    fn rule_for_copies_gets_those_of_multipart_uploads() {
        for (events, is_sent) in [(&[PUT, COPY][..], true), (&[PUT][..], false)] {
            let rules = parse(vec![queue(&arn_of("a"), events, &[])]).unwrap();
            assert_eq!(rules.rule_for("a", COMPLETE_UPLOAD, "k").is_some(), is_sent);
        }
    }

    #[test]
    fn rules_that_would_do_nothing_are_refused_by_name() {
        let arn = arn_of("a");
        for (queue, said) in [
            (
                queue(&arn, &[PUT, "s3:ObjectAccessed:*"], &[]),
                "NotImplemented: the event \"s3:ObjectAccessed:*\"",
            ),
            (queue(&arn, &["s3:ObjectAccessed:Get"], &[]), "--event put,delete"),
            (queue(&arn, &[SENT_AS_PUT[1]], &[]), "add that event too"),
            (queue(&arn, &["s3:*"], &[]), "\"s3:*\" is not supported"),
            (queue("arn:minio:sqs::a:kafka", &[PUT], &[]), "arn:minio:sqs::a:kafka"),
            (queue("arn:minio:sqs::../a:webhook", &[PUT], &[]), "destination"),
            (queue(&arn, &[PUT], &[("suffix", "*.jpg")]), "must not contain wildcards"),
            (queue(&arn, &[PUT], &[("prefix", "/in/")]), "can never match a key"),
            (queue(&arn, &[PUT], &[("regex", "a")]), "not \"regex\""),
            (queue(&arn, &[PUT], &[("prefix", "a"), ("prefix", "b")]), "only one prefix"),
        ] {
            let error = parse(vec![queue]).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
        assert!(parse(vec![queue(&arn, &[PUT, SENT_AS_PUT[1]], &[])]).is_ok());
        assert!(parse(vec![queue(&arn, &[PUT], &[]); RULES_MAX + 1]).unwrap_err().contains("at most 32"));
    }
}
