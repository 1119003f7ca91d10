//! Requests from the scripts of other websites (CORS): the answers to preflights, and the headers that let a script
//! read an answer.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, HeaderName, HeaderValue,
    ORIGIN, VARY,
};
use hyper::{HeaderMap, Method, Request, StatusCode};
use s3s::S3Result;

use crate::auth::bucket_domains::Target;
use crate::auth::signed_headers::parameters_of;
use crate::config::CorsDefault;
use crate::error::custom_error;
use crate::settings::cors_rules::{CorsRules, METHODS, names_in};

/// How long browsers may remember a preflight with `--cors all`.
const ALL_MAX_AGE_SECONDS: i32 = 600;

/// A request with the header `Origin`, or the one that a preflight announces.
#[derive(Clone, Debug)]
pub(crate) struct CrossOrigin {
    origin: String,
    method: String,
    /// The headers that a preflight announces.
    headers: String,
    is_preflight: bool,
    /// Whether the request has a signature. It is served only if that is valid.
    pub(crate) is_signed: bool,
}

/// What a website may do.
#[derive(Debug)]
pub(crate) struct Permission {
    origin: String,
    has_credentials: bool,
    methods: String,
    headers: String,
    exposed: Vec<String>,
    max_age_seconds: Option<i32>,
}

impl CrossOrigin {
    /// `target` matters only for preflights.
    pub(crate) fn of<B>(request: &Request<B>, target: Option<&Target>) -> Option<Self> {
        let text = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
        let origin = text(ORIGIN)?.to_owned();
        let is_preflight = request.method() == Method::OPTIONS;
        let method =
            text(ACCESS_CONTROL_REQUEST_METHOD).or((!is_preflight).then(|| request.method().as_str()))?;
        let headers = text(ACCESS_CONTROL_REQUEST_HEADERS).filter(|_| is_preflight).unwrap_or_default();
        let has_header = request.headers().contains_key(AUTHORIZATION)
            || names_in(headers).any(|name| name.eq_ignore_ascii_case(AUTHORIZATION.as_str()));
        let is_presigned =
            parameters_of(request.uri()).any(|(name, _)| matches!(&*name, "Signature" | "X-Amz-Signature"));
        // A form's signature is in its body. Any website can send a form without asking, so this allows nothing new.
        let may_be_form = is_preflight
            && method == "POST"
            && request.uri().query().is_none()
            && target.is_some_and(|target| !target.is_object);
        let is_signed = has_header || is_presigned || may_be_form;
        Some(Self { origin, method: method.to_owned(), headers: headers.to_owned(), is_preflight, is_signed })
    }

    /// `rules` are those of the request's bucket, if it exists and has any.
    pub(crate) fn permission(self, rules: Option<&CorsRules>, default: CorsDefault) -> Option<Permission> {
        let Self { origin, method, headers, is_preflight, is_signed } = self;
        if let Some(rules) = rules {
            let rule = rules.rule_for(&origin, &method, &headers)?;
            let is_public = rule.allows_all_origins();
            return Some(Permission {
                origin: if is_public { "*".to_owned() } else { origin },
                has_credentials: !is_public,
                methods: rule.methods.join(", "),
                headers,
                exposed: rule.exposed.clone(),
                max_age_seconds: rule.max_age_seconds,
            });
        }
        let is_all = default == CorsDefault::All;
        // Guard cors_of_strangers: any website could read a public bucket of an intranet through a visitor's browser.
        if !(is_all || is_signed) || !METHODS.contains(&&*method) {
            return None;
        }
        // A browser would use a remembered preflight also for a request without a signature.
        let max_age_seconds = is_preflight.then_some(if is_all { ALL_MAX_AGE_SECONDS } else { 0 });
        let exposed = vec!["*".to_owned()];
        Some(Permission {
            origin,
            has_credentials: is_all,
            methods: method,
            headers,
            exposed,
            max_age_seconds,
        })
    }

    pub(crate) fn check_preflight(
        self,
        rules: Option<&CorsRules>,
        default: CorsDefault,
    ) -> S3Result<Permission> {
        let text = match rules {
            Some(_) => {
                "no CORS rule of the bucket allows this origin with this method and these headers: `aws s3api \
                 get-bucket-cors` shows the rules"
            }
            None => {
                "the bucket has no CORS rules, so other websites can send only signed requests: `aws s3api \
                 put-bucket-cors` adds rules"
            }
        };
        self.permission(rules, default)
            .ok_or_else(|| custom_error("AccessForbidden", StatusCode::FORBIDDEN, text))
    }
}

impl Permission {
    pub(crate) fn add_to(self, answer: &mut HeaderMap) {
        // Browsers take `*` literally if a request has credentials. For others it also covers what a browser adds from
        // its cache, such as `Content-Range`.
        let mut exposed: Vec<&str> = self.exposed.iter().map(String::as_str).collect();
        if exposed.contains(&"*") {
            exposed.extend(answer.keys().map(HeaderName::as_str));
        }
        let exposed = exposed.join(", ");
        for (name, value) in [
            (ACCESS_CONTROL_ALLOW_ORIGIN, self.origin),
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, if self.has_credentials { "true" } else { "" }.to_owned()),
            (ACCESS_CONTROL_ALLOW_METHODS, self.methods),
            (ACCESS_CONTROL_ALLOW_HEADERS, self.headers),
            (ACCESS_CONTROL_EXPOSE_HEADERS, exposed),
            (ACCESS_CONTROL_MAX_AGE, self.max_age_seconds.map(|age| age.to_string()).unwrap_or_default()),
        ] {
            if let Some(value) =
                HeaderValue::from_bytes(value.as_bytes()).ok().filter(|value| !value.is_empty())
            {
                answer.insert(name, value);
            }
        }
    }
}

/// Every answer gets this, also without `Origin`: a cache would give the answer for an `<img>` to a later script.
pub(crate) fn add_vary(answer: &mut HeaderMap, is_preflight: bool) {
    let names = if is_preflight {
        "Origin, Access-Control-Request-Method, Access-Control-Request-Headers"
    } else {
        "Origin"
    };
    answer.insert(VARY, HeaderValue::from_static(names));
}

#[cfg(test)]
mod tests {
    use super::*;

    const APP: &str = "https://app.test";

    /// The headers of the answer to a request of `APP`, which has an ETag.
    fn answer(
        request: &str,
        sent: &[(&str, &str)],
        rules: Option<&str>,
        default: CorsDefault,
    ) -> Option<HeaderMap> {
        let (method, uri) = request.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(uri).header(ORIGIN, APP);
        let request = sent.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let target = Target { bucket: "b".into(), is_in_host: false, is_object: uri.starts_with("/b/") };
        let rules: Option<CorsRules> = rules.map(|rules| serde_json::from_str(rules).unwrap());
        let mut headers = HeaderMap::from_iter([(hyper::header::ETAG, HeaderValue::from_static("1"))]);
        let cross_origin = CrossOrigin::of(&request.body(()).unwrap(), Some(&target))?;
        cross_origin.permission(rules.as_ref(), default)?.add_to(&mut headers);
        Some(headers)
    }

    #[test]
    fn bucket_without_rules_allows_only_signed_requests() {
        let asks = |method| ("access-control-request-method", method);
        let signs = ("access-control-request-headers", "content-type,authorization");
        for (request, sent, is_allowed) in [
            ("GET /b/k", &[][..], false),
            ("GET /b/k?X-Amz-Signature=0", &[], true),
            ("GET /b/k", &[("authorization", "x")], true),
            ("OPTIONS /b/k", &[asks("PUT")], false),
            ("OPTIONS /b/k?Signature=0", &[asks("PUT")], true),
            ("OPTIONS /b/k", &[asks("PUT"), signs], true),
            ("OPTIONS /b", &[asks("POST")], true),
            ("OPTIONS /b?delete", &[asks("POST")], false),
        ] {
            let signed = answer(request, sent, None, CorsDefault::Signed);
            assert_eq!(signed.is_some(), is_allowed, "{request} {sent:?}");
            assert!(signed.is_none_or(|headers| !headers.contains_key(ACCESS_CONTROL_ALLOW_CREDENTIALS)));
            let all = answer(request, sent, None, CorsDefault::All).unwrap();
            assert_eq!(
                [&all[ACCESS_CONTROL_ALLOW_ORIGIN], &all[ACCESS_CONTROL_EXPOSE_HEADERS]],
                [APP, "*, etag"]
            );
        }
    }

    #[test]
    fn rules_replace_the_default() {
        let rules = Some(
            r#"[{"origins":["https://app.test"],"methods":["PUT"]},{"origins":["*"],"methods":["GET"]}]"#,
        );
        assert!(answer("DELETE /b/k?Signature=0", &[], rules, CorsDefault::All).is_none());
        let named = answer("PUT /b/k", &[], rules, CorsDefault::Signed).unwrap();
        assert_eq!(
            [&named[ACCESS_CONTROL_ALLOW_ORIGIN], &named[ACCESS_CONTROL_ALLOW_CREDENTIALS]],
            [APP, "true"]
        );
        assert!(!named.contains_key(ACCESS_CONTROL_EXPOSE_HEADERS));
        let public = answer("GET /b/k", &[], rules, CorsDefault::Signed).unwrap();
        assert!(
            public[ACCESS_CONTROL_ALLOW_ORIGIN] == "*"
                && !public.contains_key(ACCESS_CONTROL_ALLOW_CREDENTIALS)
        );
    }
}
