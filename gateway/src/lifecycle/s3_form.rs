//! Converts a lifecycle from and to the form of the S3 API, and refuses rules that make no sense.

use std::collections::BTreeSet;

use s3s::dto::{
    AbortIncompleteMultipartUpload, ExpirationStatus, LifecycleExpiration, LifecycleRule,
    LifecycleRuleAndOperator, LifecycleRuleFilter, NoncurrentVersionExpiration, Tag, Timestamp,
    TimestampFormat,
};
use s3s::{S3Result, s3_error};

use crate::lifecycle::rules::{
    DAY_SECONDS, Expiry, Filter, FilterForm, Lifecycle, Noncurrent, Rule, from_seconds,
};
use crate::mapping::object_paths::check_prefix_of_rule;
use crate::mapping::stored_metadata::{random_id, to_unix_seconds};

/// Limits as in S3. The stored size of all rules usually ends earlier.
const RULES_MAX: usize = 1000;
const ID_LETTERS_MAX: usize = 255;
const TRANSITION_MINIMUMS: [&str; 2] = ["all_storage_classes_128K", "varies_by_storage_class"];

pub(crate) fn parse(rules: Vec<LifecycleRule>, transition_minimum: Option<&str>) -> S3Result<Lifecycle> {
    if rules.is_empty() || rules.len() > RULES_MAX {
        return Err(s3_error!(MalformedXML, "a lifecycle configuration needs 1 to {RULES_MAX} rules"));
    }
    if transition_minimum.is_some_and(|sent| !TRANSITION_MINIMUMS.contains(&sent)) {
        return Err(s3_error!(InvalidArgument, "x-amz-transition-default-minimum-object-size is not valid"));
    }
    let rules: Vec<Rule> = rules.into_iter().map(parse_rule).collect::<S3Result<_>>()?;
    if rules.iter().map(|rule| &rule.id).collect::<BTreeSet<_>>().len() < rules.len() {
        return Err(s3_error!(InvalidArgument, "two rules have the same ID"));
    }
    let transition_minimum = transition_minimum.filter(|sent| *sent != TRANSITION_MINIMUMS[0]);
    Ok(Lifecycle { rules, transition_minimum: transition_minimum.map(str::to_owned), user: None })
}

fn parse_rule(sent: LifecycleRule) -> S3Result<Rule> {
    let id = sent.id.filter(|id| !id.is_empty()).unwrap_or_else(random_id);
    if id.chars().count() > ID_LETTERS_MAX {
        return Err(s3_error!(InvalidArgument, "a rule's ID can have at most {ID_LETTERS_MAX} characters"));
    }
    let disabled = match sent.status.as_str() {
        ExpirationStatus::ENABLED => false,
        ExpirationStatus::DISABLED => true,
        _ => return Err(s3_error!(MalformedXML, "the Status of a rule must be Enabled or Disabled")),
    };
    let upload_days = sent.abort_incomplete_multipart_upload.map(|abort| abort.days_after_initiation);
    let rule = Rule {
        id,
        disabled,
        filter: parse_filter(sent.filter, sent.prefix)?,
        expiry: sent.expiration.map(parse_expiry).transpose()?,
        noncurrent: sent.noncurrent_version_expiration.map(parse_noncurrent).transpose()?,
        upload_days: upload_days
            .map(|days| positive("DaysAfterInitiation", days.unwrap_or(0)))
            .transpose()?,
    };
    check_prefix_of_rule(rule.filter.prefix())?;
    if rule.expiry.is_none() && rule.noncurrent.is_none() && rule.upload_days.is_none() {
        return Err(s3_error!(InvalidRequest, "the rule {:?} has no action, such as Expiration", rule.id));
    }
    let is_about_no_object = rule.upload_days.is_some() || rule.expiry == Some(Expiry::Markers(true));
    if is_about_no_object && (rule.filter.has_size() || !rule.filter.tags.is_empty()) {
        return Err(s3_error!(
            InvalidRequest,
            "unfinished uploads and delete markers have no tags or size: put AbortIncompleteMultipartUpload and \
             ExpiredObjectDeleteMarker in a rule that filters only by Prefix"
        ));
    }
    Ok(rule)
}

fn positive(element: &str, number: i32) -> S3Result<u32> {
    let number = u32::try_from(number).ok().filter(|number| *number > 0);
    number.ok_or_else(|| s3_error!(InvalidArgument, "{element} must be a positive integer"))
}

fn parse_expiry(sent: LifecycleExpiration) -> S3Result<Expiry> {
    match (sent.days, sent.date, sent.expired_object_delete_marker) {
        (Some(days), None, None | Some(false)) => Ok(Expiry::Days(positive("Days", days)?)),
        (None, Some(date), None | Some(false)) => {
            let seconds = u64::try_from(to_unix_seconds(date)).ok();
            let midnight = seconds.filter(|seconds| seconds.is_multiple_of(DAY_SECONDS)).map(Expiry::Date);
            midnight.ok_or_else(|| s3_error!(InvalidArgument, "Date must be at midnight UTC"))
        }
        (None, None, Some(removes)) => Ok(Expiry::Markers(removes)),
        _ => Err(s3_error!(
            MalformedXML,
            "Expiration must have exactly one of Days, Date and ExpiredObjectDeleteMarker"
        )),
    }
}

fn parse_noncurrent(sent: NoncurrentVersionExpiration) -> S3Result<Noncurrent> {
    let days = sent.noncurrent_days.map(|days| positive("NoncurrentDays", days)).transpose()?;
    let kept = sent.newer_noncurrent_versions.filter(|kept| *kept != 0);
    let kept = kept.map(|kept| positive("NewerNoncurrentVersions", kept)).transpose()?;
    if days.or(kept).is_none() {
        return Err(s3_error!(MalformedXML, "NoncurrentVersionExpiration needs NoncurrentDays"));
    }
    Ok(Noncurrent { days, kept })
}

/// S3 wants several conditions inside of `And`. Other stores also take them side by side, which can only mean the same.
fn parse_filter(sent: Option<LifecycleRuleFilter>, legacy_prefix: Option<String>) -> S3Result<Filter> {
    let has_filter = sent.is_some();
    let sent = sent.unwrap_or_default();
    let mut filter = Filter::default();
    filter.narrow(LifecycleRuleAndOperator {
        object_size_greater_than: sent.object_size_greater_than,
        object_size_less_than: sent.object_size_less_than,
        prefix: sent.prefix,
        tags: sent.tag.map(|tag| vec![tag]),
    })?;
    if let Some(and) = sent.and {
        filter.form = FilterForm::And;
        filter.narrow(and)?;
    }
    // mc sends an empty filter beside the prefix of a rule that it has read.
    if let Some(prefix) = legacy_prefix.filter(|prefix| !has_filter || !prefix.is_empty()) {
        if !filter.prefix().is_empty() || filter.has_size() || !filter.tags.is_empty() {
            return Err(s3_error!(MalformedXML, "a rule can have a Filter or a Prefix, not both"));
        }
        return Ok(Filter { form: FilterForm::Legacy, prefix: Some(prefix), ..Filter::default() });
    }
    if filter.below_bytes.is_some_and(|below| below <= filter.above_bytes.unwrap_or(0)) {
        return Err(s3_error!(
            InvalidArgument,
            "ObjectSizeLessThan must be above 0, and above ObjectSizeGreaterThan"
        ));
    }
    let sizes = filter.above_bytes.iter().chain(&filter.below_bytes).count();
    if sizes + filter.tags.len() + usize::from(filter.prefix.is_some()) > 1 {
        filter.form = FilterForm::And;
    }
    Ok(filter)
}

impl Filter {
    /// Adds conditions.
    fn narrow(&mut self, and: LifecycleRuleAndOperator) -> S3Result<()> {
        let bytes = |sent: Option<i64>| {
            let bytes = sent.map(u64::try_from).transpose();
            bytes.map_err(|_| s3_error!(InvalidArgument, "the size in a filter must not be negative"))
        };
        self.above_bytes = self.above_bytes.max(bytes(and.object_size_greater_than)?);
        self.below_bytes = self.below_bytes.into_iter().chain(bytes(and.object_size_less_than)?).min();
        match and.prefix {
            Some(prefix) if prefix.starts_with(self.prefix()) => self.prefix = Some(prefix),
            Some(prefix) if !self.prefix().starts_with(&prefix) => {
                return Err(s3_error!(
                    MalformedXML,
                    "a rule's filter has two prefixes that no key can match at the same time"
                ));
            }
            Some(_) | None => {}
        }
        for tag in and.tags.into_iter().flatten() {
            let name = tag.key.filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| s3_error!(InvalidTag, "the tag of a filter needs a Key"))?;
            let value = tag.value.unwrap_or_default();
            if self.tags.insert(name, value.clone()).is_some_and(|other| other != value) {
                return Err(s3_error!(InvalidRequest, "a filter has two tags with the same Key"));
            }
        }
        Ok(())
    }

    fn to_s3_form(&self) -> Option<LifecycleRuleFilter> {
        let tag =
            |(key, value): (&String, &String)| Tag { key: Some(key.clone()), value: Some(value.clone()) };
        let all = LifecycleRuleAndOperator {
            object_size_greater_than: self.above_bytes.and_then(|bytes| bytes.try_into().ok()),
            object_size_less_than: self.below_bytes.and_then(|bytes| bytes.try_into().ok()),
            prefix: self.prefix.clone(),
            tags: (!self.tags.is_empty()).then(|| self.tags.iter().map(tag).collect()),
        };
        match self.form {
            FilterForm::Legacy => None,
            FilterForm::And => Some(LifecycleRuleFilter { and: Some(all), ..LifecycleRuleFilter::default() }),
            FilterForm::Single => Some(LifecycleRuleFilter {
                and: None,
                object_size_greater_than: all.object_size_greater_than,
                object_size_less_than: all.object_size_less_than,
                prefix: all.prefix,
                tag: all.tags.into_iter().flatten().next(),
            }),
        }
    }
}

impl Lifecycle {
    pub(crate) fn transition_minimum(&self) -> String {
        self.transition_minimum.as_deref().unwrap_or(TRANSITION_MINIMUMS[0]).to_owned()
    }
}

impl Rule {
    pub(crate) fn to_s3_form(&self) -> LifecycleRule {
        let number = |number: Option<u32>| number.and_then(|number| i32::try_from(number).ok());
        let none = LifecycleExpiration::default();
        let status = if self.disabled { ExpirationStatus::DISABLED } else { ExpirationStatus::ENABLED };
        LifecycleRule {
            id: Some(self.id.clone()),
            status: ExpirationStatus::from_static(status),
            filter: self.filter.to_s3_form(),
            prefix: self.filter.prefix.clone().filter(|_| self.filter.form == FilterForm::Legacy),
            expiration: self.expiry.map(|expiry| match expiry {
                Expiry::Days(days) => LifecycleExpiration { days: number(Some(days)), ..none },
                Expiry::Date(date) => LifecycleExpiration { date: Some(from_seconds(date).into()), ..none },
                Expiry::Markers(removes) => {
                    LifecycleExpiration { expired_object_delete_marker: Some(removes), ..none }
                }
            }),
            noncurrent_version_expiration: self.noncurrent.map(|older| NoncurrentVersionExpiration {
                newer_noncurrent_versions: number(older.kept),
                noncurrent_days: number(older.days),
            }),
            abort_incomplete_multipart_upload: number(self.upload_days)
                .map(|days| AbortIncompleteMultipartUpload { days_after_initiation: Some(days) }),
            noncurrent_version_transitions: None,
            transitions: None,
        }
    }

    /// The header `x-amz-expiration` of an object that this rule removes at this date.
    pub(crate) fn expiration_header(&self, date: Timestamp) -> Option<String> {
        let mut text = Vec::new();
        date.format(TimestampFormat::HttpDate, &mut text).ok()?;
        let date = String::from_utf8(text).ok()?;
        Some(format!("expiry-date=\"{date}\", rule-id=\"{}\"", urlencoding::encode(&self.id)))
    }
}
