//! The policy of a form: until when it is valid, and the conditions for its fields and its file.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::{S3Error, S3Result, s3_error};
use serde::Deserialize;
use serde_json::Value;

use crate::forms::fields::Fields;
use crate::s3s_fixes::responses::to_xml_safe;

/// Fields that need no condition. A checksum needs none either: it can only make the upload fail.
const EXEMPT: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];
const BUCKET: &str = "bucket";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    expiration: String,
    conditions: Vec<Value>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operator {
    Equals,
    StartsWith,
}

#[derive(Debug)]
struct Condition {
    operator: Operator,
    /// In lower case.
    field: String,
    value: String,
}

#[derive(Debug)]
pub(super) struct FormPolicy {
    expiration: Timestamp,
    conditions: Vec<Condition>,
    /// The allowed lengths of the file.
    pub(super) lengths: RangeInclusive<u64>,
}

impl FormPolicy {
    pub(super) fn parse(base64: &str) -> S3Result<Self> {
        let json = BASE64.decode(base64.split_ascii_whitespace().collect::<String>());
        let json = json.map_err(|_| invalid("it is not base64"))?;
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&json);
        let document: Document = serde_json::from_slice(json).map_err(|error| invalid(&error.to_string()))?;
        let expiration = Timestamp::parse(TimestampFormat::DateTime, &document.expiration).ok();
        let expiration = expiration.filter(|_| document.expiration.contains('T'));
        let expiration =
            expiration.ok_or_else(|| invalid("its expiration must look like 2030-12-01T12:00:00Z"))?;
        let mut policy = Self { expiration, conditions: Vec::new(), lengths: 0..=u64::MAX };
        for condition in &document.conditions {
            policy.add_condition(condition).ok_or_else(|| {
                invalid(&format!(
                    "{condition} is not a valid condition: use eq, starts-with or content-length-range"
                ))
            })?;
        }
        Ok(policy)
    }

    fn add_condition(&mut self, condition: &Value) -> Option<()> {
        if let Some(pairs) = condition.as_object().filter(|pairs| !pairs.is_empty()) {
            return pairs
                .iter()
                .try_for_each(|(field, value)| self.add_comparison(Operator::Equals, field, value));
        }
        let [operator, first, second] = &condition.as_array()?[..] else { return None };
        let field = || first.as_str()?.strip_prefix('$');
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            "eq" => self.add_comparison(Operator::Equals, field()?, second),
            "starts-with" => self.add_comparison(Operator::StartsWith, field()?, second),
            "content-length-range" => {
                let number = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
                self.lengths =
                    number(first)?.max(*self.lengths.start())..=number(second)?.min(*self.lengths.end());
                Some(())
            }
            _ => None,
        }
    }

    fn add_comparison(&mut self, operator: Operator, field: &str, value: &Value) -> Option<()> {
        let value =
            value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string))?;
        self.conditions.push(Condition { operator, field: field.to_ascii_lowercase(), value });
        Some(())
    }

    /// Checks all but the length of the file. `bucket` is that of the URL.
    pub(super) fn check(&self, fields: &Fields, bucket: &str, now: SystemTime) -> S3Result<()> {
        if Timestamp::from(now) >= self.expiration {
            return Err(denied("Policy expired: the application must sign a new form"));
        }
        if let Some(failed) = self.conditions.iter().find(|condition| !condition.holds(fields, bucket)) {
            let Condition { operator, field, value } = failed;
            let verb = if *operator == Operator::Equals { "be" } else { "begin with" };
            return Err(denied(&format!("Policy Condition failed: the field {field} must {verb} {value:?}")));
        }
        let is_covered = |name: &&str| {
            EXEMPT.contains(name)
                || name.starts_with("x-amz-checksum-")
                || self.conditions.iter().any(|condition| condition.field == *name)
        };
        match fields.names().chain([BUCKET]).find(|name| !is_covered(name)) {
            Some(name) => Err(denied(&format!("Extra input fields: {name} needs a condition in the policy"))),
            None => Ok(()),
        }
    }
}

impl Condition {
    /// A missing field counts as empty.
    fn holds(&self, fields: &Fields, bucket: &str) -> bool {
        let found = if self.field == BUCKET { bucket } else { fields.value(&self.field).unwrap_or_default() };
        match self.operator {
            // Programs sign a value with `${filename}` in it as it is.
            Operator::Equals => {
                found == self.value || (self.field != BUCKET && fields.sent(&self.field) == Some(&self.value))
            }
            // Browsers take the last of several types, so `image/png, text/html` must not pass for an image.
            Operator::StartsWith if self.field == "content-type" => {
                found.split(',').all(|one| one.trim_start().starts_with(&self.value))
            }
            Operator::StartsWith => found.starts_with(&self.value),
        }
    }
}

fn invalid(why: &str) -> S3Error {
    s3_error!(InvalidPolicyDocument, "the policy of the form is invalid: {}", to_xml_safe(why))
}

fn denied(why: &str) -> S3Error {
    s3_error!(AccessDenied, "Invalid according to Policy: {}", to_xml_safe(why))
}
