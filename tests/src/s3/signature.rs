//! AWS Signature Version 4. It shares no code with the gateway, which checks it.

use ring::{digest, hmac};

use super::{Key, Request};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// Validity of a presigned URL.
const VALIDITY_SECONDS: &str = "3600";

pub(super) struct Signer<'a> {
    key: &'a Key,
    timestamp: String,
    scope: String,
}

impl<'a> Signer<'a> {
    pub(super) fn new(key: &'a Key, region: &str) -> Self {
        let now = time::OffsetDateTime::now_utc();
        let day = format!("{}{:02}{:02}", now.year(), u8::from(now.month()), now.day());
        let timestamp = format!("{day}T{:02}{:02}{:02}Z", now.hour(), now.minute(), now.second());
        Self { key, timestamp, scope: format!("{day}/{region}/s3/aws4_request") }
    }

    /// The time goes into the header `Date` if the request has that, and otherwise into `x-amz-date`.
    pub(super) fn sign_in_header<'r>(&self, request: Request<'r>) -> Request<'r> {
        let mut request = request.header("x-amz-content-sha256", PAYLOAD);
        match request.headers.iter_mut().find(|(name, _)| name == "date") {
            Some((_, date)) => date.clone_from(&self.timestamp),
            None => request = request.header("x-amz-date", &self.timestamp),
        }
        let names = sort_headers(&mut request);
        let (id, scope, signature) = (&self.key.id, &self.scope, self.signature(&request, &names));
        let value =
            format!("{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
        request.header("authorization", &value)
    }

    pub(super) fn sign_in_query<'r>(&self, mut request: Request<'r>) -> Request<'r> {
        let names = sort_headers(&mut request);
        let request = request
            .query("X-Amz-Algorithm", ALGORITHM)
            .query("X-Amz-Credential", &format!("{}/{}", self.key.id, self.scope))
            .query("X-Amz-Date", &self.timestamp)
            .query("X-Amz-Expires", VALIDITY_SECONDS)
            .query("X-Amz-SignedHeaders", &names);
        let signature = self.signature(&request, &names);
        request.query("X-Amz-Signature", &signature)
    }

    fn signature(&self, request: &Request<'_>, header_names: &str) -> String {
        let hash = digest::digest(&digest::SHA256, canonical_form(request, header_names).as_bytes());
        let text = [ALGORITHM, &self.timestamp, &self.scope, &hex(hash.as_ref())].join("\n");
        let mut key = hmac::Key::new(hmac::HMAC_SHA256, format!("AWS4{}", self.key.secret).as_bytes());
        for part in self.scope.split('/') {
            key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }
        hex(hmac::sign(&key, text.as_bytes()).as_ref())
    }
}

/// Returns the list of their names.
fn sort_headers(request: &mut Request<'_>) -> String {
    request.headers.sort_unstable();
    request.headers.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(";")
}

fn canonical_form(request: &Request<'_>, header_names: &str) -> String {
    let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
    let mut parameters: Vec<_> =
        query.split_terminator('&').map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
    parameters.sort_unstable();
    let query: String =
        parameters.into_iter().flat_map(|(name, value)| ["&", name, "=", value]).skip(1).collect();
    let headers: String =
        request.headers.iter().flat_map(|(name, value)| [name.as_str(), ":", value, "\n"]).collect();
    [request.method, path, &query, &headers, header_names, PAYLOAD].join("\n")
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}
