//! The default encryption of a bucket. The gateway encrypts nothing: the setting only repeats what the operator has
//! declared with `--disks-encrypted`, for programs that insist on it.

use s3s::dto::{
    ServerSideEncryption, ServerSideEncryptionByDefault, ServerSideEncryptionConfiguration,
    ServerSideEncryptionRule,
};
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};

/// The algorithm is always `AES256`. This is stored (docs/develop/formats.md).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DefaultEncryption {
    /// Means nothing without KMS, as in S3. It is kept because Terraform compares it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bucket_key: Option<bool>,
}

impl DefaultEncryption {
    pub(crate) fn from_s3(sent: &ServerSideEncryptionConfiguration) -> S3Result<Self> {
        let [rule] = &sent.rules[..] else {
            return Err(s3_error!(MalformedXML, "the encryption configuration needs exactly one Rule"));
        };
        let Some(default) = &rule.apply_server_side_encryption_by_default else {
            return Err(s3_error!(MalformedXML, "the Rule needs ApplyServerSideEncryptionByDefault"));
        };
        let has_key = default.kms_master_key_id.as_ref().is_some_and(|id| !id.is_empty());
        if default.sse_algorithm.as_str() != ServerSideEncryption::AES256 || has_key {
            return Err(s3_error!(
                NotImplemented,
                "the gateway has no KMS: use the SSEAlgorithm AES256, without a KMSMasterKeyID"
            ));
        }
        Ok(Self { bucket_key: rule.bucket_key_enabled })
    }

    pub(crate) fn to_s3(self) -> ServerSideEncryptionConfiguration {
        let sse_algorithm = ServerSideEncryption::from_static(ServerSideEncryption::AES256);
        let default = ServerSideEncryptionByDefault { kms_master_key_id: None, sse_algorithm };
        let rule = ServerSideEncryptionRule {
            apply_server_side_encryption_by_default: Some(default),
            blocked_encryption_types: None,
            bucket_key_enabled: self.bucket_key,
        };
        ServerSideEncryptionConfiguration { rules: vec![rule] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_encryption_keeps_its_golden_bytes() {
        for stored in ["{}", r#"{"bucket_key":false}"#] {
            let sent = serde_json::from_str::<DefaultEncryption>(stored).unwrap().to_s3();
            assert_eq!(serde_json::to_string(&DefaultEncryption::from_s3(&sent).unwrap()).unwrap(), stored);
        }
    }
}
