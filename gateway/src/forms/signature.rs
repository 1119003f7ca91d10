//! The signature of a form, of version 2 or 4. It covers only the policy, whose conditions cover the fields.

use ring::hmac;
use s3s::{S3Result, s3_error};

use crate::auth::signature_v2::is_signed_v2;
use crate::forms::fields::Fields;

/// A form with any of these fields must have a whole signature.
const SIGNS: [&str; 5] = ["awsaccesskeyid", "policy", "signature", "x-amz-credential", "x-amz-signature"];

#[derive(Debug)]
pub(super) struct FormSignature<'a> {
    pub(super) key_id: &'a str,
    /// In base64.
    pub(super) policy: &'a str,
    signature: &'a str,
    /// `DATE/REGION/s3/aws4_request`; `None` in version 2.
    scope: Option<&'a str>,
}

impl<'a> FormSignature<'a> {
    /// `None` if the form is not signed.
    pub(super) fn of(fields: &'a Fields) -> S3Result<Option<Self>> {
        if SIGNS.iter().all(|name| fields.sent(name).is_none()) {
            return Ok(None);
        }
        let field = |name: &str| {
            let missing =
                || s3_error!(InvalidArgument, "a signed form needs the field {name}, before the file");
            fields.sent(name).ok_or_else(missing)
        };
        let policy = field("policy")?;
        let has = |name| fields.sent(name).is_some();
        // Some programs add the other fields of version 4 to a form that boto3 then signs with version 2.
        if !has("x-amz-signature") && (has("signature") || !has("x-amz-credential")) {
            let (key_id, signature) = (field("awsaccesskeyid")?, field("signature")?);
            return Ok(Some(Self { key_id, policy, signature, scope: None }));
        }
        if field("x-amz-algorithm")? != "AWS4-HMAC-SHA256" {
            return Err(s3_error!(InvalidArgument, "the field x-amz-algorithm must be AWS4-HMAC-SHA256"));
        }
        let day = field("x-amz-date")?.split('T').next();
        let is_scope = |scope: &str| matches!(scope.split('/').collect::<Vec<_>>()[..], [date, _, "s3", "aws4_request"] if Some(date) == day);
        let credential = field("x-amz-credential")?.split_once('/').filter(|(_, scope)| is_scope(scope));
        let (key_id, scope) = credential.ok_or_else(|| {
            s3_error!(
                InvalidArgument,
                "the field x-amz-credential must be KEY/DAY/REGION/s3/aws4_request, where DAY is the date in x-amz-date, as YYYYMMDD"
            )
        })?;
        Ok(Some(Self { key_id, policy, signature: field("x-amz-signature")?, scope: Some(scope) }))
    }

    /// Compares in constant time.
    pub(super) fn verify(&self, secret: &str) -> S3Result<()> {
        let is_valid = match self.scope {
            None => is_signed_v2(self.policy, self.signature, secret),
            Some(scope) => from_hex(self.signature).is_some_and(|tag| {
                hmac::verify(&signing_key(secret, scope), self.policy.as_bytes(), &tag).is_ok()
            }),
        };
        if is_valid { Ok(()) } else { Err(s3_error!(SignatureDoesNotMatch)) }
    }
}

pub(super) fn signing_key(secret: &str, scope: &str) -> hmac::Key {
    let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
    let first = key(format!("AWS4{secret}").as_bytes());
    scope.split('/').fold(first, |before, part| key(hmac::sign(&before, part.as_bytes()).as_ref()))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}
