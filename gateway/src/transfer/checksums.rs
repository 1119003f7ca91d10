//! Computes checksums of bodies while they are transferred, and compares them with those that the client has sent.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use fast_md5::Md5;
use hyper::HeaderMap;
use s3s::checksum::ChecksumHasher;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Sha1, Sha256};
use s3s::{S3Result, TrailingHeaders, dto, s3_error};
use serde::{Deserialize, Serialize};

/// The checksum algorithms of S3 except MD5. The names of these variants are stored, so they must not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64nvme,
    Sha1,
    Sha256,
}

impl Algorithm {
    const ALL: [Self; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64nvme, Self::Sha1, Self::Sha256];

    /// The algorithm's name in requests.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Crc32 => dto::ChecksumAlgorithm::CRC32,
            Self::Crc32c => dto::ChecksumAlgorithm::CRC32C,
            Self::Crc64nvme => dto::ChecksumAlgorithm::CRC64NVME,
            Self::Sha1 => dto::ChecksumAlgorithm::SHA1,
            Self::Sha256 => dto::ChecksumAlgorithm::SHA256,
        }
    }
    pub(crate) fn parse(name: &str) -> S3Result<Self> {
        let found = Self::ALL.into_iter().find(|one| one.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            s3_error!(
                InvalidRequest,
                "unknown checksum algorithm: use CRC32, CRC32C, CRC64NVME, SHA1 or SHA256"
            )
        })
    }
    fn header_name(self) -> String {
        format!("x-amz-checksum-{}", self.name().to_ascii_lowercase())
    }
    fn new_hasher(self) -> ChecksumHasher {
        let mut hasher = ChecksumHasher::default();
        match self {
            Self::Crc32 => hasher.crc32 = Some(Crc32::new()),
            Self::Crc32c => hasher.crc32c = Some(Crc32c::new()),
            Self::Crc64nvme => hasher.crc64nvme = Some(Crc64Nvme::new()),
            Self::Sha1 => hasher.sha1 = Some(Sha1::new()),
            Self::Sha256 => hasher.sha256 = Some(Sha256::new()),
        }
        hasher
    }
    fn checksum_of(self, bytes: &[u8]) -> S3Checksum {
        let mut hasher = self.new_hasher();
        hasher.update(bytes);
        S3Checksum {
            algorithm: self,
            value: self.pick_value(hasher.finalize()).unwrap_or_default(),
            parts: 0,
        }
    }
    fn pick_value(self, sums: dto::Checksum) -> Option<String> {
        match self {
            Self::Crc32 => sums.checksum_crc32,
            Self::Crc32c => sums.checksum_crc32c,
            Self::Crc64nvme => sums.checksum_crc64nvme,
            Self::Sha1 => sums.checksum_sha1,
            Self::Sha256 => sums.checksum_sha256,
        }
    }
    /// The CRC and its width in bytes, if the checksums of parts can be combined into that of the whole object.
    fn combinable_crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Self::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Self::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Self::Crc64nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            Self::Sha1 | Self::Sha256 => None,
        }
    }
}

/// A checksum as S3 shows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct S3Checksum {
    pub(crate) algorithm: Algorithm,
    /// The checksum in base64.
    pub(crate) value: String,
    /// Number of parts if this is a checksum of their checksums; 0 if it is a checksum of the bytes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) parts: usize,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl S3Checksum {
    /// The checksum as headers and XML show it.
    pub(crate) fn to_header_value(&self) -> String {
        if self.parts == 0 { self.value.clone() } else { format!("{}-{}", self.value, self.parts) }
    }
    /// Whether this is a checksum of the object's bytes, or of the checksums of its parts.
    pub(crate) fn checksum_type(&self) -> dto::ChecksumType {
        let kind =
            if self.parts == 0 { dto::ChecksumType::FULL_OBJECT } else { dto::ChecksumType::COMPOSITE };
        dto::ChecksumType::from_static(kind)
    }

    /// Computes the checksum of an object from the checksums and lengths of its parts. `None` if a part has
    /// no such checksum.
    pub(crate) fn combine_parts<'a>(
        parts: impl ExactSizeIterator<Item = (Option<&'a Self>, u64)>,
        algorithm: Algorithm,
        is_whole: bool,
    ) -> Option<Self> {
        let count = parts.len();
        let parts = parts.map(|(sum, length)| {
            let sum = sum.filter(|sum| sum.algorithm == algorithm)?;
            Some((BASE64.decode(&sum.value).ok()?, length))
        });
        if !is_whole {
            let all: Vec<u8> =
                parts.map(|part| part.map(|(value, _)| value)).collect::<Option<Vec<_>>>()?.concat();
            return Some(Self { parts: count, ..algorithm.checksum_of(&all) });
        }
        let (crc, width) = algorithm.combinable_crc()?;
        let mut whole = 0_u64;
        for part in parts {
            let (value, length) = part?;
            let value = value.iter().fold(0_u64, |all, byte| all << 8 | u64::from(*byte));
            whole = crc_fast::checksum_combine(crc, whole, value, length);
        }
        let value = BASE64.encode(&whole.to_be_bytes()[8 - width..]);
        Some(Self { algorithm, value, parts: 0 })
    }
}

/// Sets the checksum of an answer. This is a macro, because answers have the same fields, but different types.
macro_rules! set_checksum {
    ($output:expr, $sum:expr) => {
        if let Some(sum) = $sum {
            let value = Some($crate::transfer::checksums::S3Checksum::to_header_value(sum));
            match sum.algorithm {
                $crate::transfer::checksums::Algorithm::Crc32 => $output.checksum_crc32 = value,
                $crate::transfer::checksums::Algorithm::Crc32c => $output.checksum_crc32c = value,
                $crate::transfer::checksums::Algorithm::Crc64nvme => $output.checksum_crc64nvme = value,
                $crate::transfer::checksums::Algorithm::Sha1 => $output.checksum_sha1 = value,
                $crate::transfer::checksums::Algorithm::Sha256 => $output.checksum_sha256 = value,
            }
        }
    };
}
pub(crate) use set_checksum;

pub(crate) struct BodyHasher {
    length: u64,
    md5: Md5,
    other: Option<(Algorithm, ChecksumHasher)>,
    expected: ExpectedChecksums,
}

/// The checksums that the client has announced for a body.
#[derive(Default)]
struct ExpectedChecksums {
    md5: Option<Vec<u8>>,
    sum: Option<String>,
    /// Headers that the client sends after the body. They may contain the checksum.
    trailers: Option<TrailingHeaders>,
}

/// The length and checksums of a body that has arrived undamaged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BodyDigest {
    pub(crate) length: u64,
    pub(crate) md5: [u8; 16],
    pub(crate) sum: Option<S3Checksum>,
}

impl BodyHasher {
    /// Computes MD5, and also the checksum `other` if it is set.
    pub(crate) fn new(other: Option<Algorithm>) -> Self {
        let other = other.map(|algorithm| (algorithm, algorithm.new_hasher()));
        Self { length: 0, md5: Md5::new(), other, expected: ExpectedChecksums::default() }
    }

    /// How many bytes have been hashed.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Computes MD5, and the checksum that the request's headers announce. If they announce none, computes `default`.
    pub(crate) fn for_request(
        headers: &HeaderMap,
        trailers: Option<TrailingHeaders>,
        default: Option<Algorithm>,
    ) -> S3Result<Self> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let decode_md5 = |value| {
            let digest = BASE64.decode(value).ok().filter(|digest| digest.len() == 16);
            digest.ok_or_else(|| s3_error!(InvalidDigest, "The Content-MD5 you specified was invalid."))
        };
        let md5 = text("content-md5").map(decode_md5).transpose()?;
        let later = text("x-amz-trailer").unwrap_or_default().to_ascii_lowercase();
        let is_known = |name: &str| Algorithm::ALL.iter().any(|algorithm| algorithm.header_name() == name);
        let mut checksums =
            later.split(',').map(str::trim).filter(|name| name.starts_with("x-amz-checksum-"));
        if let Some(unknown) = checksums.find(|name| !is_known(name)) {
            return Err(s3_error!(NotImplemented, "the gateway does not know the checksum {unknown}"));
        }
        let mut named = Algorithm::ALL.into_iter().filter_map(|algorithm| {
            let header = algorithm.header_name();
            let value = text(&header).map(str::to_owned);
            (value.is_some() || later.split(',').any(|name| name.trim() == header))
                .then_some((algorithm, value))
        });
        let (first, second) = (named.next(), named.next());
        if second.is_some() {
            return Err(s3_error!(InvalidRequest, "Expecting a single x-amz-checksum- header"));
        }
        let (algorithm, sum) = match (first, text("x-amz-sdk-checksum-algorithm")) {
            (Some((algorithm, sum)), _) => (Some(algorithm), sum),
            (None, Some(name)) => (Some(Algorithm::parse(name)?), None),
            (None, None) => (default, None),
        };
        Ok(Self { expected: ExpectedChecksums { md5, sum, trailers }, ..Self::new(algorithm) })
    }

    pub(crate) fn update(&mut self, bytes: &Bytes) {
        self.length += bytes.len() as u64;
        self.md5.update(bytes);
        if let Some((_, hasher)) = &mut self.other {
            hasher.update(bytes);
        }
    }

    /// Returns the checksums after the end of the body.
    /// Fails if one differs from the checksum that the client has sent.
    pub(crate) fn finish_and_verify(self) -> S3Result<BodyDigest> {
        let md5 = self.md5.finalize();
        if self.expected.md5.is_some_and(|expected| expected != md5) {
            return Err(s3_error!(
                BadDigest,
                "The Content-MD5 you specified did not match what we received."
            ));
        }
        let sum = self.other.and_then(|(algorithm, hasher)| {
            Some(S3Checksum { algorithm, value: algorithm.pick_value(hasher.finalize())?, parts: 0 })
        });
        if let Some(S3Checksum { algorithm, value, .. }) = &sum {
            let trailers = self.expected.trailers.and_then(|trailers| trailers.take()).unwrap_or_default();
            let late = trailers
                .get(algorithm.header_name())
                .and_then(|value| value.to_str().ok())
                .map(str::to_owned);
            if self.expected.sum.or(late).is_some_and(|expected| expected != *value) {
                let name = algorithm.name();
                return Err(s3_error!(
                    BadDigest,
                    "The {name} you specified did not match the calculated checksum."
                ));
            }
        }
        Ok(BodyDigest { length: self.length, md5, sum })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &[u8] = b"The quick brown fox jumps over the lazy dog";

    fn hashed(headers: &[(&'static str, &str)]) -> S3Result<BodyDigest> {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let mut hasher = BodyHasher::for_request(&headers.collect(), None, None)?;
        hasher.update(&Bytes::from_static(TEXT));
        hasher.finish_and_verify()
    }

    #[test]
    fn md5_equals_that_of_another_library_for_each_length_and_split() {
        let content: Bytes = (0..=u8::MAX).map(|byte| byte.wrapping_mul(151)).collect();
        for length in 0..=content.len() {
            let mut other = s3s::crypto::Md5::new();
            other.update(&content[..length]);
            let expected = other.finalize();
            for split in 0..=length {
                let mut hasher = BodyHasher::new(None);
                hasher.update(&content.slice(..split));
                hasher.update(&content.slice(split..length));
                assert_eq!(hasher.finish_and_verify().unwrap().md5, expected, "{split} of {length}");
            }
        }
    }

    #[test]
    fn wrong_checksums_in_a_request_are_refused() {
        let right =
            hashed(&[("content-md5", "nhB9nTcrtoJr2B01QqQZ1g=="), ("x-amz-checksum-crc32", "QU+jOQ==")]);
        let sum = right.unwrap().sum.unwrap();
        assert_eq!((sum.algorithm, &*sum.value), (Algorithm::Crc32, "QU+jOQ=="));
        for wrong in [
            ("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="),
            ("x-amz-checksum-crc32", "AAAAAA=="),
            ("x-amz-checksum-crc32c", "AAAAAA=="),
            ("x-amz-checksum-crc64nvme", "AAAAAAAAAAA="),
            ("x-amz-checksum-sha1", "AAAA"),
            ("x-amz-checksum-sha256", "AAAA"),
        ] {
            assert_eq!(hashed(&[wrong]).unwrap_err().code().as_str(), "BadDigest", "{wrong:?}");
        }
        assert_eq!(hashed(&[("content-md5", "x")]).unwrap_err().code().as_str(), "InvalidDigest");
        assert!(hashed(&[("x-amz-checksum-crc32", "QU+jOQ=="), ("x-amz-checksum-sha1", "AAAA")]).is_err());
        let unknown = hashed(&[("x-amz-trailer", "x-amz-checksum-xxhash3")]).unwrap_err();
        assert_eq!(unknown.code().as_str(), "NotImplemented", "the content would not be checked");
    }

    #[test]
    fn object_checksum_is_computed_from_those_of_its_parts() {
        let (first, second) = TEXT.split_at(17);
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64nvme] {
            let sums = [algorithm.checksum_of(first), algorithm.checksum_of(second)];
            let parts =
                || sums.iter().zip([17, TEXT.len() as u64 - 17]).map(|(sum, length)| (Some(sum), length));
            assert_eq!(
                S3Checksum::combine_parts(parts(), algorithm, true),
                Some(algorithm.checksum_of(TEXT))
            );
            let composite = S3Checksum::combine_parts(parts(), algorithm, false).unwrap();
            assert!(
                composite.to_header_value().ends_with("-2")
                    && composite.value != algorithm.checksum_of(TEXT).value
            );
            assert_eq!(
                S3Checksum::combine_parts(parts(), Algorithm::Sha256, false),
                None,
                "the parts have no SHA-256"
            );
        }
    }
}
