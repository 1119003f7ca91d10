//! Where a request comes from, and the other facts that the conditions of policies test.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use s3s::dto::CopySource;

use crate::auth::operations::Operation;
use crate::mapping::object_paths::normalize_key;
use crate::policy::condition::{ConditionKey, Fact, Facts};
use crate::policy::network::Network;

/// A longer header counts as unknown, so that it can't make a policy slow.
const HEADER_BYTES_MAX: usize = 4096;
/// The headers by which proxies name a client. Only the first is read.
const FORWARDING: [&str; 3] = ["x-forwarded-for", "forwarded", "x-real-ip"];
const FORWARDED_SCHEME: &str = "x-forwarded-proto";

/// The other end of a request's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) has_tls: bool,
}

impl Peer {
    fn is_in(self, proxies: &[Network]) -> bool {
        proxies.iter().any(|proxy| proxy.contains(self.address))
    }

    /// The client's address; `None` if a proxy does not tell it, or is not one of `proxies`.
    pub(crate) fn client(self, proxies: &[Network], headers: &HeaderMap) -> Option<IpAddr> {
        if !self.is_in(proxies) {
            return (!FORWARDING.iter().any(|name| headers.contains_key(*name)))
                .then_some(self.address.to_canonical());
        }
        // Guard forged_address: each proxy adds its peer at the end. What stands before that, the client has written.
        let mut client = None;
        for entry in entries_from_last(headers, FORWARDING[0]) {
            let entry = std::str::from_utf8(entry).ok()?;
            let address =
                entry.parse().or_else(|_| entry.parse().map(|with_port: SocketAddr| with_port.ip())).ok()?;
            client = Some(address);
            if !(Self { address, ..self }).is_in(proxies) {
                break;
            }
        }
        client
    }

    /// Whether the client uses TLS; `None` if that is not known.
    fn client_has_tls(self, proxies: &[Network], headers: &HeaderMap) -> Option<bool> {
        let mut schemes = entries_from_last(headers, FORWARDED_SCHEME).peekable();
        if self.is_in(proxies) {
            schemes.peek()?;
            return Some(schemes.all(|scheme| scheme.eq_ignore_ascii_case(b"https")));
        }
        self.client(proxies, headers).and(schemes.peek().is_none().then_some(self.has_tls))
    }

    /// Adds what the connection and the headers say to the facts of a request.
    pub(crate) fn add_facts(self, facts: Facts, proxies: &[Network], headers: &HeaderMap) -> Facts {
        let has_tls = self.client_has_tls(proxies, headers);
        facts
            .with(ConditionKey::SourceIp, self.client(proxies, headers).map_or(Fact::Unknown, Fact::Address))
            .with(
                ConditionKey::SecureTransport,
                has_tls.map_or(Fact::Unknown, |has| Fact::Text(has.to_string())),
            )
            .with(ConditionKey::Referer, header_fact(headers, "referer"))
    }
}

/// The address of a request's client, as far as `proxies` tell it; else `peer`.
pub fn client_address(peer: IpAddr, proxies: &[Network], headers: &HeaderMap) -> IpAddr {
    Peer { address: peer, has_tls: false }.client(proxies, headers).unwrap_or(peer)
}

fn entries_from_last<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let values = headers.get_all(name).into_iter().rev();
    values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Adds the facts of the headers with which an object is stored.
pub(crate) fn add_upload_facts(facts: Facts, operation: Operation, headers: &HeaderMap) -> Facts {
    let of_upload =
        |name| if operation.continues_upload() { Fact::TestedBefore } else { header_fact(headers, name) };
    let source = match header_fact(headers, "x-amz-copy-source") {
        Fact::Text(text) => match CopySource::parse(&text) {
            // A plus stands for itself or for a space, whichever exists.
            Ok(CopySource::Bucket { bucket, key, .. }) if !text.contains('+') => {
                Fact::Text(format!("{bucket}/{}", normalize_key(&key)))
            }
            Ok(_) | Err(_) => Fact::Unknown,
        },
        other @ (Fact::Missing | Fact::Unknown | Fact::TestedBefore | Fact::Address(_)) => other,
    };
    // Guard idle_header: on another operation these headers would meet a condition, and mean nothing.
    let of_copy = |fact| if operation.name.contains("Copy") { fact } else { Fact::Missing };
    facts
        .with(ConditionKey::Acl, of_upload("x-amz-acl"))
        .with(ConditionKey::Encryption, of_upload("x-amz-server-side-encryption"))
        .with(ConditionKey::MetadataDirective, of_copy(header_fact(headers, "x-amz-metadata-directive")))
        .with(ConditionKey::CopySource, of_copy(source))
}

fn header_fact(headers: &HeaderMap, name: &str) -> Fact {
    let mut values = headers.get_all(name).iter();
    let Some(first) = values.next() else { return Fact::Missing };
    match std::str::from_utf8(first.as_bytes()).map(str::trim) {
        _ if values.next().is_some() || first.len() > HEADER_BYTES_MAX => Fact::Unknown,
        Ok("") => Fact::Missing,
        Ok(text) => Fact::Text(text.to_owned()),
        Err(_) => Fact::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_proxies_tell_the_address_and_scheme() {
        let proxies = ["10.0.0.0/24".parse().unwrap()];
        let (from, scheme) = (FORWARDING[0], FORWARDED_SCHEME);
        let cases: [(&str, &[(&str, &str)], _, _); 9] = [
            ("192.0.2.1", &[], Some("192.0.2.1"), Some(false)),
            ("192.0.2.1", &[(from, "10.9.9.9")], None, None),
            ("192.0.2.1", &[("forwarded", "for=10.9.9.9")], None, None),
            ("192.0.2.1", &[(scheme, "https")], Some("192.0.2.1"), None),
            ("10.0.0.1", &[], None, None),
            ("10.0.0.1", &[(from, "10.9.9.9, 192.0.2.1"), (scheme, "HTTPS")], Some("192.0.2.1"), Some(true)),
            ("::ffff:10.0.0.1", &[(from, "junk"), (from, "192.0.2.1:80, 10.0.0.2")], Some("192.0.2.1"), None),
            ("10.0.0.1", &[(from, "10.0.0.3"), (scheme, "https, http")], Some("10.0.0.3"), Some(false)),
            ("10.0.0.1", &[(from, "192.0.2.1, unknown")], None, None),
        ];
        for (address, sent, client, has_tls) in cases {
            let peer = Peer { address: address.parse().unwrap(), has_tls: false };
            let headers: HeaderMap =
                sent.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(peer.client(&proxies, &headers), client.map(|text| text.parse().unwrap()), "{sent:?}");
            assert_eq!(peer.client_has_tls(&proxies, &headers), has_tls, "{sent:?}");
        }
    }

    #[test]
    fn source_of_a_copy_has_one_spelling() {
        let source = |operation, text: &str| {
            let headers =
                HeaderMap::from_iter([("x-amz-copy-source".parse().unwrap(), text.parse().unwrap())]);
            let facts = add_upload_facts(Facts::default(), Operation::named(operation).unwrap(), &headers);
            facts.value(ConditionKey::CopySource).clone()
        };
        assert_eq!(source("CopyObject", "/pics/%61%20b?versionId=1"), Fact::Text("pics/a b".to_owned()));
        assert_eq!(source("UploadPartCopy", "pics/a+b"), Fact::Unknown);
        assert_eq!(source("CreateMultipartUpload", "pics/a"), Fact::Missing);
    }
}
