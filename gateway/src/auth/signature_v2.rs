//! Presigned URLs with a signature of version 2, which boto3 makes for AWS's older regions such as `us-east-1`.
//!
//! The library s3s would compare them in variable time, and accept any date. Such a signature also leaves out most
//! parameters, among them `retention` and the prefix of a list. So it is accepted only for objects, and only with
//! parameters that it covers.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue};
use hyper::{HeaderMap, Request, Uri};
use ring::hmac;
use s3s::{S3Error, S3Result, s3_error};

use crate::auth::bucket_domains::Target;
use crate::auth::signed_headers::{
    PRESIGNED_SECONDS_MAX, SignedHeaders, VerifiedSignature, parameters_of, unsigned_header_error,
};

/// By how much the clock of a signer may be ahead, as in S3.
const CLOCK_SKEW_SECONDS: u64 = 15 * 60;
/// The accepted parameters that a signature covers by name.
const COVERED: [&str; 11] = [
    "partNumber",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "tagging",
    "uploadId",
    "uploads",
    "versionId",
];
const CONTENT_MD5: &str = "content-md5";

/// A URL whose signature is not verified yet.
#[derive(Debug)]
pub(crate) struct UrlV2 {
    pub(crate) key_id: String,
    signature: String,
    /// The texts of which one must be signed.
    texts: Vec<String>,
    signed: SignedHeaders,
}

impl UrlV2 {
    /// Takes the signature out of the URL, and moves the parameters that stand for headers into the headers.
    pub(crate) fn take_from<B>(
        request: &mut Request<B>,
        target: Option<&Target>,
        now: SystemTime,
    ) -> S3Result<Self> {
        let target = target.filter(|target| target.is_object).ok_or_else(|| not_covered("this request"))?;
        let mut parameters = BTreeMap::new();
        for (name, value) in parameters_of(request.uri()) {
            if parameters.insert(name, value).is_some() {
                return Err(s3_error!(InvalidArgument, "the URL has the same query parameter twice"));
            }
        }
        if request.headers().contains_key(AUTHORIZATION) || parameters.contains_key("X-Amz-Signature") {
            return Err(s3_error!(InvalidArgument, "the request has two signatures: leave one out"));
        }
        let [Some(key_id), Some(signature), Some(expires)] =
            ["AWSAccessKeyId", "Signature", "Expires"].map(|name| parameters.remove(name))
        else {
            return Err(s3_error!(AccessDenied, "the URL needs AWSAccessKeyId, Signature and Expires"));
        };
        check_expiry(&expires, now)?;
        let covered = move_headers_out_of(parameters, request.headers_mut())?;

        let path = request.uri().path().to_owned();
        let bucket = if target.is_in_host { format!("/{}", target.bucket) } else { String::new() };
        let resource = format!("{bucket}{path}{}", query_of(&covered, str::to_owned));
        let rest = format!("{path}{}", query_of(&covered, |value| urlencoding::encode(value).into_owned()));
        *request.uri_mut() = Uri::try_from(rest).map_err(|error| s3_error!(error, InvalidURI))?;

        let headers = signed_values(request.headers())?;
        let value = |name: &str| headers.get(name).map_or("", String::as_str);
        // The gateway would store the framing of chunks as content, and verify no hash.
        if !matches!(value("x-amz-content-sha256"), "" | "UNSIGNED-PAYLOAD") {
            return Err(not_covered("the header x-amz-content-sha256"));
        }
        let own = headers.iter().filter(|(name, _)| name.starts_with("x-amz-"));
        let own: String = own.map(|(name, value)| format!("{name}:{value}\n")).collect();
        let (method, md5) = (request.method(), value(CONTENT_MD5));
        // Browsers send a type with each file. As with version 4, the holder chooses it unless it is signed.
        let texts = [value(CONTENT_TYPE.as_str()), ""]
            .map(|content_type| format!("{method}\n{md5}\n{content_type}\n{expires}\n{own}{resource}"));
        let names = headers.keys().map(String::as_str).chain([HOST.as_str()]);
        Ok(Self { key_id, signature, texts: texts.into(), signed: SignedHeaders::of_names(names) })
    }

    pub(crate) fn verify(self, secret: &str) -> S3Result<VerifiedSignature> {
        if !self.texts.iter().any(|text| is_signed_v2(text, &self.signature, secret)) {
            return Err(s3_error!(SignatureDoesNotMatch));
        }
        Ok(VerifiedSignature { key_id: self.key_id, signed: self.signed })
    }
}

/// Compares in constant time.
pub(crate) fn is_signed_v2(text: &str, signature: &str, secret: &str) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    BASE64.decode(signature.trim()).is_ok_and(|tag| hmac::verify(&key, text.as_bytes(), &tag).is_ok())
}

fn check_expiry(expires: &str, now: SystemTime) -> S3Result<()> {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    match expires.parse::<u64>() {
        Err(_) => Err(s3_error!(AccessDenied, "Expires must be a number of seconds since 1970")),
        Ok(end) if end <= now => Err(s3_error!(AccessDenied, "Request has expired")),
        Ok(end) if end - now > PRESIGNED_SECONDS_MAX + CLOCK_SKEW_SECONDS => Err(s3_error!(
            AccessDenied,
            "a presigned URL can be valid for a week at most: sign it with an expiry of {PRESIGNED_SECONDS_MAX} seconds or less"
        )),
        Ok(_) => Ok(()),
    }
}

/// Returns the parameters that stay. A header that was sent wins over its parameter: the signature decides about it.
fn move_headers_out_of(
    parameters: BTreeMap<String, String>,
    headers: &mut HeaderMap,
) -> S3Result<BTreeMap<String, String>> {
    let mut covered = BTreeMap::new();
    for (name, value) in parameters {
        let shown = urlencoding::encode(&name).into_owned();
        let bad = || s3_error!(InvalidArgument, "the parameter {shown} is invalid");
        let header = name.to_ascii_lowercase();
        if header.starts_with("x-amz-") || header == CONTENT_MD5 || header == CONTENT_TYPE.as_str() {
            let header = HeaderName::from_bytes(header.as_bytes()).map_err(|_| bad())?;
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad())?;
            headers.try_entry(header).map_err(|_| bad())?.or_try_insert(value).map_err(|_| bad())?;
        } else if !COVERED.contains(&name.as_str()) {
            return Err(not_covered(&format!("the parameter {shown}")));
        } else if value.split('&').skip(1).any(|rest| COVERED.iter().any(|known| rest.starts_with(known))) {
            // Values are signed without their encoding, so this one could hide the parameter after it.
            return Err(bad());
        } else {
            covered.insert(name, value);
        }
    }
    Ok(covered)
}

fn query_of(parameters: &BTreeMap<String, String>, encode: impl Fn(&str) -> String) -> String {
    let pair = |(name, value): (&String, &String)| match value.is_empty() {
        true => name.clone(),
        false => format!("{name}={}", encode(value)),
    };
    let pairs: Vec<String> = parameters.iter().map(pair).collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

/// The headers that belong to a signature, each with its values joined. Proxies add `x-amz-cf-..`.
fn signed_values(headers: &HeaderMap) -> S3Result<BTreeMap<String, String>> {
    let is_signed = |name: &&str| {
        (name.starts_with("x-amz-") && !name.starts_with("x-amz-cf-"))
            || [CONTENT_MD5, CONTENT_TYPE.as_str()].contains(name)
    };
    let joined = |name: &str| {
        let values = headers.get_all(name).iter();
        let values: Option<Vec<&str>> =
            values.map(|value| std::str::from_utf8(value.as_bytes().trim_ascii()).ok()).collect();
        Ok((name.to_owned(), values.ok_or_else(|| unsigned_header_error(name))?.join(",")))
    };
    headers.keys().map(HeaderName::as_str).filter(is_signed).map(joined).collect()
}

pub(crate) fn not_covered(what: &str) -> S3Error {
    s3_error!(
        InvalidRequest,
        "a request with {what} can't be signed with signature version 2. Please use AWS4-HMAC-SHA256 (version 4): in boto3, set \
         Config(signature_version=\"s3v4\"), or set another region, such as AWS_DEFAULT_REGION=gfs"
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    /// A URL that ends in a minute, with a signature of these lines after the date.
    fn url(path_and_query: &str, beginning: &str, end: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"secret");
        let tag = BASE64.encode(hmac::sign(&key, format!("{beginning}\n{}\n{end}", NOW + 60).as_bytes()));
        format!(
            "{path_and_query}&AWSAccessKeyId=K&Expires={}&Signature={}",
            NOW + 60,
            urlencoding::encode(&tag)
        )
    }

    fn verified(method: &str, url: &str, headers: &[(&str, &str)]) -> Result<Request<()>, String> {
        let request = Request::builder().method(method).uri(url);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let mut request = request.body(()).unwrap();
        let target = Target { bucket: "b".into(), is_in_host: false, is_object: !url.starts_with("/b?") };
        let now = UNIX_EPOCH + Duration::from_secs(NOW);
        let verified =
            UrlV2::take_from(&mut request, Some(&target), now).and_then(|url| url.verify("secret"));
        verified.map(|_| request).map_err(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn parameters_for_headers_are_signed_like_headers() {
        let signed =
            url("/b/k?x-amz-meta-a=b%20c&content-type=a%2Fb", "PUT\n\na/b", "x-amz-meta-a:b c\n/b/k");
        let request = verified("PUT", &signed, &[("x-amz-cf-id", "1")]).unwrap();
        assert_eq!(request.uri(), "/b/k");
        assert_eq!([&request.headers()["x-amz-meta-a"], &request.headers()["content-type"]], ["b c", "a/b"]);
        for (method, url, headers) in [
            ("DELETE", signed.clone(), &[][..]),
            ("PUT", signed.replace("/b/k", "/b/l"), &[]),
            ("PUT", signed.replace("&content-type=a%2Fb", ""), &[]),
            ("PUT", format!("{signed}&X-Amz-Copy-Source=b/private"), &[]),
            ("PUT", format!("{signed}&tagging"), &[]),
            ("PUT", signed.clone(), &[("x-amz-copy-source", "b/private")]),
            ("PUT", signed.clone(), &[("x-amz-meta-a", "other")]),
            ("PUT", signed.clone(), &[("content-type", "text/html")]),
        ] {
            assert_eq!(
                verified(method, &url, headers).unwrap_err(),
                "SignatureDoesNotMatch",
                "{url} {headers:?}"
            );
        }
    }

    #[test]
    fn holder_chooses_a_type_that_is_not_signed() {
        assert!(verified("PUT", &url("/b/k?", "PUT\n\n", "/b/k"), &[("content-type", "image/png")]).is_ok());
    }

    #[test]
    fn what_the_signature_leaves_out_is_refused() {
        let signed = url("/b/k?", "PUT\n\n", "/b/k");
        for parameter in ["retention", "legal-hold=1", "attributes", "acl"] {
            assert_eq!(verified("PUT", &format!("{signed}&{parameter}"), &[]).unwrap_err(), "InvalidRequest");
        }
        assert_eq!(verified("GET", &url("/b?", "GET\n\n", "/b"), &[]).unwrap_err(), "InvalidRequest");
        assert_eq!(verified("PUT", &signed, &[("authorization", "x")]).unwrap_err(), "InvalidArgument");
    }

    #[test]
    fn no_value_swallows_the_next_parameter() {
        let end = "/b/k?response-expires=0&versionId=1";
        let signed = url("/b/k?versionId=1&response-expires=0", "GET\n\n", end);
        assert_eq!(verified("GET", &signed, &[]).unwrap().uri(), end);
        let merged = url("/b/k?response-expires=0%26versionId%3D1", "GET\n\n", end);
        assert_eq!(verified("GET", &merged, &[]).unwrap_err(), "InvalidArgument");
    }

    #[test]
    fn urls_end_at_their_date_and_within_a_week() {
        let is_valid =
            |end: u64| check_expiry(&end.to_string(), UNIX_EPOCH + Duration::from_secs(NOW)).is_ok();
        let ends = [NOW, NOW + 1, NOW + 7 * 86_400, NOW + 8 * 86_400];
        assert_eq!(ends.map(is_valid), [false, true, true, false]);
    }
}
