//! Which bucket a request is for: the subdomain of its host, or else the first name in its path.

use std::net::{IpAddr, SocketAddr};

use hyper::header::HOST;
use hyper::{HeaderMap, Request, Uri};
use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};

use crate::mapping::object_paths::is_bucket_name;

/// Domains whose subdomains are buckets. For all other hosts, the bucket is part of the path.
#[derive(Clone, Debug)]
pub(crate) struct BucketDomains(Vec<String>);

/// What the URL of a request names, for the steps before the library s3s.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Target {
    pub(crate) bucket: String,
    pub(crate) is_in_host: bool,
    pub(crate) is_object: bool,
}

impl BucketDomains {
    pub(crate) fn new(domains: &[String]) -> Self {
        Self(domains.iter().map(|domain| domain.to_ascii_lowercase()).collect())
    }

    /// `None` if the request names no valid bucket. It reads the URL as s3s does.
    pub(crate) fn target_of<B>(&self, request: &Request<B>) -> Option<Target> {
        self.target_in(request.uri(), request.headers())
    }

    pub(crate) fn target_in(&self, uri: &Uri, headers: &HeaderMap) -> Option<Target> {
        let path = urlencoding::decode(uri.path()).ok()?;
        let path = path.strip_prefix('/')?;
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        let host = host.filter(|host| host.parse::<SocketAddr>().is_err() && host.parse::<IpAddr>().is_err());
        let target = match host.and_then(|host| self.bucket_in(&name_of_host(host))) {
            Some(bucket) => Target { bucket, is_in_host: true, is_object: !path.is_empty() },
            None => {
                let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
                Target { bucket: bucket.to_owned(), is_in_host: false, is_object: !key.is_empty() }
            }
        };
        is_bucket_name(&target.bucket).then_some(target)
    }

    /// Whether this value of `Host` is the subdomain of a bucket.
    pub(crate) fn is_host_of_bucket(&self, host: &str) -> bool {
        self.bucket_in(&name_of_host(host)).is_some()
    }

    fn bucket_in(&self, name: &str) -> Option<String> {
        let bucket = self.0.iter().find_map(|domain| name.strip_suffix(domain.as_str())?.strip_suffix('.'));
        bucket.filter(|bucket| !bucket.is_empty()).map(str::to_owned)
    }
}

fn name_of_host(host: &str) -> String {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name.to_ascii_lowercase(),
        _ => host.to_ascii_lowercase(),
    }
}

impl S3Host for BucketDomains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let name = name_of_host(host);
        Ok(match self.bucket_in(&name) {
            Some(bucket) => VirtualHost::new(name).with_bucket(bucket),
            None => VirtualHost::new(name),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_taken_from_the_host_only_for_subdomains() {
        let hosts = BucketDomains::new(&["S3.example.com".into()]);
        let bucket = |host: &str| hosts.parse_host_header(host).unwrap().bucket().map(str::to_owned);
        assert_eq!(bucket("a.b.S3.example.com:9000"), Some("a.b".into()));
        for host in ["s3.example.com", "localhost:9000", "as3.example.com", "gateway", ".s3.example.com"] {
            assert_eq!(bucket(host), None, "{host}");
        }
    }

    #[test]
    fn targets_are_valid_buckets_in_the_host_or_path() {
        let target = |host: &str, path: &str| {
            let request = Request::get(path).header(HOST, host).body(()).unwrap();
            let target = BucketDomains::new(&["s3.test".into()]).target_of(&request)?;
            Some((target.bucket, target.is_object))
        };
        assert_eq!(target("photos.s3.test", "/"), Some(("photos".into(), false)));
        assert_eq!(target("photos.s3.test", "/other"), Some(("photos".into(), true)));
        assert_eq!(target("s3.test", "/photos/"), Some(("photos".into(), false)));
        assert_eq!(target("s3.test", "/ph%6ftos%2Fa"), Some(("photos".into(), true)));
        for path in ["/", "/..", "/.gfs/keys", "/%ff"] {
            assert_eq!(target("s3.test", path), None, "{path}");
        }
    }
}
