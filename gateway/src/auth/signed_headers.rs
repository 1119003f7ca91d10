//! Which headers a signature covers. With an unsigned one, the holder of a presigned URL could turn an upload into a copy,
//! or replace its signed tags. s3s refuses only some of them.

use hyper::header::{AUTHORIZATION, HOST, HeaderName, HeaderValue};
use hyper::{HeaderMap, Request, Uri};
use s3s::{S3Error, S3Result, s3_error};

/// Longest life of a presigned URL in seconds, as in S3.
pub(crate) const PRESIGNED_SECONDS_MAX: u64 = 7 * 86_400;
/// Prefix of the headers that proxies add to a request after it was signed.
const PROXY_PREFIX: &str = "x-amz-cf-";
/// Pairs of headers in which the first makes the second ineffective (RFC 9110, section 13).
const OVERRIDES: [(&str, &str); 3] =
    [("if-match", "if-unmodified-since"), ("if-none-match", "if-modified-since"), ("if-range", "range")];

/// The names and values of a query, decoded as for its signature. Each can be encoded in many ways without
/// breaking the signature, so no decision may depend on the encoded text.
pub(crate) fn parameters_of(uri: &Uri) -> impl Iterator<Item = (String, String)> {
    let decode = |text: &str| {
        String::from_utf8_lossy(&urlencoding::decode_binary(text.replace('+', " ").as_bytes())).into_owned()
    };
    let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decode(name), decode(value))
    })
}

/// In the extensions of a form or a URL of version 2, whose signature the gateway has verified and removed before s3s.
#[derive(Clone, Debug)]
pub(crate) struct VerifiedSignature {
    pub(crate) key_id: String,
    pub(crate) signed: SignedHeaders,
}

/// The names of the signed headers, with semicolons between them.
#[derive(Clone, Debug)]
pub(crate) struct SignedHeaders(String);

impl SignedHeaders {
    /// Reads the names from the signature that s3s has verified: that of the URL, if there is one.
    pub(crate) fn of_request(uri: &Uri, headers: &HeaderMap) -> S3Result<Self> {
        let parameter = |wanted| parameters_of(uri).find(|(name, _)| name == wanted).map(|(_, value)| value);
        let names = match parameter("X-Amz-Signature") {
            Some(_) => parameter("X-Amz-SignedHeaders"),
            None => names_in_authorization(headers),
        };
        names.map(Self).ok_or_else(|| {
            s3_error!(
                AccessDenied,
                "the request must have exactly one signature, made with AWS Signature Version 4"
            )
        })
    }

    pub(crate) fn of_names<'a>(names: impl Iterator<Item = &'a str>) -> Self {
        Self(names.collect::<Vec<_>>().join(";"))
    }

    /// Whether this header is signed. The comparison is case-sensitive.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.split(';').any(|signed| signed == name)
    }

    /// Refuses headers that need a signature and have none. Gives each signed header the one value that was signed.
    pub(crate) fn enforce(&self, headers: &mut HeaderMap) -> S3Result<()> {
        let names: Vec<HeaderName> = headers.keys().cloned().collect();
        for name in names {
            if !self.contains(name.as_str()) {
                if self.is_needed_for(name.as_str()) {
                    return Err(unsigned_header_error(name.as_str()));
                }
                continue;
            }
            // The signature leaves out values that are not UTF-8, and joins the others with commas.
            let values =
                headers.get_all(&name).iter().map(|value| std::str::from_utf8(value.as_bytes()).ok());
            let values: Option<Vec<&str>> = values.collect();
            let value = values.and_then(|values| HeaderValue::from_bytes(values.join(",").as_bytes()).ok());
            let value = value.ok_or_else(|| unsigned_header_error(name.as_str()))?;
            headers.insert(name, value);
        }
        Ok(())
    }

    fn is_needed_for(&self, name: &str) -> bool {
        // The hash is a part of the signature by itself, or only a checksum.
        let is_exempt = name == "x-amz-content-sha256" || name.starts_with(PROXY_PREFIX);
        (name.starts_with("x-amz-") && !is_exempt)
            || name == HOST.as_str()
            || OVERRIDES.iter().any(|(stronger, weaker)| name == *stronger && self.contains(weaker))
    }
}

/// Removes the unsigned `x-amz-..` headers of proxies, and fails on other ones that need a signature.
/// Call this before s3s, which rejects both kinds, and does not name the header in its error.
pub(crate) fn check_amz_headers<B>(request: &mut Request<B>) -> S3Result<()> {
    let Ok(signed) = SignedHeaders::of_request(request.uri(), request.headers()) else { return Ok(()) };
    let is_unsigned =
        |name: &&HeaderName| name.as_str().starts_with("x-amz-") && !signed.contains(name.as_str());
    let unsigned: Vec<HeaderName> = request.headers().keys().filter(is_unsigned).cloned().collect();
    for name in unsigned {
        if signed.is_needed_for(name.as_str()) {
            return Err(unsigned_header_error(name.as_str()));
        }
        if name.as_str().starts_with(PROXY_PREFIX) {
            request.headers_mut().remove(name);
        }
    }
    Ok(())
}

/// Reads from the end, so that no text at the beginning can pass for the names.
fn names_in_authorization(headers: &HeaderMap) -> Option<String> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    let field = only.to_str().ok()?.rsplit(',').nth(1)?;
    field.trim_start().strip_prefix("SignedHeaders=").map(str::to_owned)
}

pub(crate) fn unsigned_header_error(name: &str) -> S3Error {
    s3_error!(AccessDenied, "the header {name} is not signed: sign it, or leave it out")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: &str = "/b/k?X-Amz-SignedHeaders=host%3Brange%3Bx-amz-tagging&X-Amz-Signature=0";

    fn enforced(uri: &str, sent: &[(&str, &[u8])]) -> S3Result<HeaderMap> {
        let header =
            |(name, value): &(&str, &[u8])| (name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap());
        let mut headers: HeaderMap = sent.iter().map(header).collect();
        SignedHeaders::of_request(&uri.parse().unwrap(), &headers)?.enforce(&mut headers)?;
        Ok(headers)
    }

    fn authorization(algorithm: &str, names: &str) -> String {
        format!("{algorithm} Credential=K/20260101/gfs/s3/aws4_request, SignedHeaders={names}, Signature=0")
    }

    #[test]
    fn headers_that_change_a_request_need_a_signature() {
        for name in ["x-amz-copy-source", "x-amz-meta-a", "x-amz-acl", "x-amz-unknown", "if-range"] {
            let error = enforced(LINK, &[(name, b"x")]).unwrap_err();
            assert!(error.code().as_str() == "AccessDenied" && error.message().unwrap().contains(name));
        }
        for name in
            ["host", "x-amz-tagging", "x-amz-content-sha256", "x-amz-cf-id", "content-type", "if-match"]
        {
            assert!(enforced(LINK, &[(name, b"x")]).is_ok(), "{name}");
        }
        assert!(enforced("/k?X-Amz-SignedHeaders=date&X-Amz-Signature=0", &[("host", b"other.s3")]).is_err());
    }

    #[test]
    fn only_the_verified_signature_names_the_headers() {
        let copy = |uri: &str, text: &str| {
            enforced(uri, &[("authorization", text.as_bytes()), ("x-amz-acl", b"x")]).is_ok()
        };
        let signed = authorization("AWS4-HMAC-SHA256", "host;x-amz-acl");
        assert!(copy("/b/k", &signed));
        assert!(!copy(LINK, &signed) && !copy(&LINK.replace("Signature", "Signatur%65"), &signed));
        assert!(!copy("/b/k?X-Amz-SignedHeaders=x-amz-acl", &authorization("AWS4-HMAC-SHA256", "host")));
        assert!(!copy("/b/k", &authorization("A,SignedHeaders=x-amz-acl,B", "host")));
        assert!(!copy("/b/k", &authorization("AWS4-HMAC-SHA256", "host;X-Amz-Acl; x-amz-acl")));
        assert!(
            enforced("/b/k", &[("authorization", signed.as_bytes()), ("authorization", b"\xff")]).is_err()
        );
    }

    #[test]
    fn signed_header_has_only_the_signed_value() {
        assert!(enforced(LINK, &[("x-amz-tagging", b"\xff"), ("x-amz-tagging", b"a=1")]).is_err());
        let headers = enforced(LINK, &[("x-amz-tagging", b"a=1"), ("x-amz-tagging", b"2")]).unwrap();
        assert_eq!(headers.get_all("x-amz-tagging").iter().collect::<Vec<_>>(), ["a=1,2"]);
    }
}
