//! The CORS rules of a bucket: which websites may send which requests, and read the answers.

use hyper::header::HeaderName;
use s3s::dto::CORSRule;
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};

/// Maximum number of rules, as in S3.
const RULES_MAX: usize = 100;
/// Maximum length of a rule's id, as in S3.
const ID_LETTERS_MAX: usize = 255;
pub(crate) const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/// This is stored (docs/develop/formats.md).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CorsRules(pub(crate) Vec<CorsRule>);

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CorsRule {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Each may have one `*`, and so may each of `headers`.
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    /// The headers that a request may have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// The headers of an answer that scripts may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<String>,
    /// How long browsers may remember the answer to a preflight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<i32>,
}

impl CorsRules {
    pub(crate) fn from_s3(rules: Vec<CORSRule>) -> S3Result<Self> {
        if !(1..=RULES_MAX).contains(&rules.len()) {
            return Err(s3_error!(MalformedXML, "a bucket can have 1 to {RULES_MAX} CORS rules"));
        }
        rules.into_iter().map(CorsRule::from_s3).collect::<S3Result<_>>().map(Self)
    }

    pub(crate) fn into_s3(self) -> Vec<CORSRule> {
        let unless_empty = |texts: Vec<String>| Some(texts).filter(|texts| !texts.is_empty());
        let convert = |rule: CorsRule| CORSRule {
            allowed_headers: unless_empty(rule.headers),
            allowed_methods: rule.methods,
            allowed_origins: rule.origins,
            expose_headers: unless_empty(rule.exposed),
            id: rule.id,
            max_age_seconds: rule.max_age_seconds,
        };
        self.0.into_iter().map(convert).collect()
    }

    /// The first rule that allows a request. `headers` has names with commas between them.
    pub(crate) fn rule_for(&self, origin: &str, method: &str, headers: &str) -> Option<&CorsRule> {
        self.0.iter().find(|rule| {
            // People copy an origin from the address bar, with a slash at its end.
            rule.origins.iter().any(|pattern| is_match(pattern.trim_end_matches('/'), origin))
                && rule.methods.iter().any(|allowed| allowed == method)
                && names_in(headers).all(|name| rule.headers.iter().any(|pattern| is_match(pattern, name)))
        })
    }
}

impl CorsRule {
    fn from_s3(rule: CORSRule) -> S3Result<Self> {
        let trimmed = |texts: Vec<String>| texts.iter().map(|text| text.trim().to_owned()).collect();
        let rule = Self {
            id: rule.id,
            origins: trimmed(rule.allowed_origins),
            methods: trimmed(rule.allowed_methods),
            headers: trimmed(rule.allowed_headers.unwrap_or_default()),
            exposed: trimmed(rule.expose_headers.unwrap_or_default()),
            max_age_seconds: rule.max_age_seconds,
        };
        let is_pattern = |text: &str| text.matches('*').count() <= 1;
        let is_header = |text: &str| HeaderName::from_bytes(text.as_bytes()).is_ok();
        check_each(
            "AllowedOrigin",
            &rule.origins,
            "one origin such as https://*.example.com, with at most one *",
            |text| {
                let host = text.split_once("://").map_or(text, |(_, host)| host).trim_end_matches('/');
                let is_letter = |byte: u8| byte.is_ascii_graphic() && !b"/,".contains(&byte);
                is_pattern(text) && !host.is_empty() && host.bytes().all(is_letter)
            },
        )?;
        check_each(
            "AllowedOrigin",
            &rule.origins,
            "it as browsers do: with its scheme, and without the port 80 of http or 443 of https",
            |text| {
                let text = text.trim_end_matches('/').to_ascii_lowercase();
                let has = |scheme, port| text.starts_with(scheme) && text.ends_with(port);
                let has_scheme = text.contains("://") || text.contains('*') || text == "null";
                has_scheme && !has("http:", ":80") && !has("https:", ":443")
            },
        )?;
        check_each("AllowedMethod", &rule.methods, "GET, HEAD, PUT, POST or DELETE", |text| {
            METHODS.contains(&text)
        })?;
        check_each("AllowedHeader", &rule.headers, "one name of a header, with at most one *", |text| {
            is_header(text) && is_pattern(text)
        })?;
        check_each("ExposeHeader", &rule.exposed, "one name of a header, or only *", |text| {
            is_header(text) && (text == "*" || !text.contains('*'))
        })?;
        if rule.id.as_ref().is_some_and(|id| id.chars().count() > ID_LETTERS_MAX) {
            return Err(s3_error!(
                InvalidArgument,
                "a rule's ID can have at most {ID_LETTERS_MAX} characters"
            ));
        }
        if rule.max_age_seconds.is_some_and(i32::is_negative) {
            return Err(s3_error!(InvalidArgument, "MaxAgeSeconds can't be negative"));
        }
        Ok(rule)
    }

    pub(crate) fn allows_all_origins(&self) -> bool {
        self.origins.iter().any(|origin| origin.trim_end_matches('/') == "*")
    }
}

fn check_each(
    element: &str,
    texts: &[String],
    wanted: &str,
    is_valid: impl Fn(&str) -> bool,
) -> S3Result<()> {
    match texts.iter().find(|text| !is_valid(text)) {
        Some(text) => Err(s3_error!(InvalidRequest, "{element} {text:?} is not supported: write {wanted}")),
        None => Ok(()),
    }
}

pub(crate) fn names_in(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// Ignores case.
fn is_match(pattern: &str, text: &str) -> bool {
    let Some((beginning, end)) = pattern.split_once('*') else { return pattern.eq_ignore_ascii_case(text) };
    let Some((first, rest)) = text.split_at_checked(beginning.len()) else { return false };
    let last = rest.len().checked_sub(end.len()).and_then(|at| rest.get(at..));
    first.eq_ignore_ascii_case(beginning) && last.is_some_and(|last| last.eq_ignore_ascii_case(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(origin: &str, method: &str) -> CORSRule {
        CORSRule {
            allowed_origins: vec![origin.into()],
            allowed_methods: vec![method.into()],
            ..CORSRule::default()
        }
    }

    #[test]
    fn origins_match_as_a_whole() {
        for (pattern, origin, is_allowed) in [
            ("https://*.example.com", "https://app.example.com", true),
            ("https://*.example.com", "https://example.com", false),
            ("https://*.example.com", "https://app.example.com.evil.test", false),
            ("https://Example.com/", "https://example.com", true),
            ("https://example.com", "https://example.com:8443", false),
            ("ab*ba", "aba", false),
            ("*", "null", true),
        ] {
            let rules = CorsRules::from_s3(vec![rule(pattern, "GET")]).unwrap();
            assert_eq!(rules.rule_for(origin, "GET", "").is_some(), is_allowed, "{pattern} {origin}");
        }
    }

    #[test]
    fn one_rule_must_allow_the_method_and_all_headers() {
        let own = CORSRule { allowed_headers: Some(vec!["X-Amz-*".into()]), ..rule("*", "PUT") };
        let typed = CORSRule { allowed_headers: Some(vec!["content-type".into()]), ..rule("*", "PUT") };
        let rules = CorsRules::from_s3(vec![own, typed]).unwrap();
        let is_allowed = |method, headers| rules.rule_for("a", method, headers).is_some();
        assert!(is_allowed("PUT", "x-amz-acl, x-amz-date") && is_allowed("PUT", "content-type"));
        assert!(!is_allowed("PUT", "x-amz-acl,content-type") && !is_allowed("GET", ""));
    }

    #[test]
    fn rules_that_could_never_match_are_refused() {
        for wrong in [
            rule("*", "OPTIONS"),
            rule("*", "get"),
            rule("https://*.*.com", "GET"),
            rule("https://example.com/app", "GET"),
            rule("https://a.test,https://b.test", "GET"),
            rule("", "GET"),
            rule("a.test", "GET"),
            rule("https://a.test:443/", "GET"),
            rule("http://a.test:80", "GET"),
            CORSRule { allowed_headers: Some(vec!["a, b".into()]), ..rule("*", "GET") },
            CORSRule { expose_headers: Some(vec!["x-amz-*".into()]), ..rule("*", "GET") },
            CORSRule { max_age_seconds: Some(-1), ..rule("*", "GET") },
        ] {
            assert!(CorsRules::from_s3(vec![wrong.clone()]).is_err(), "{wrong:?}");
        }
        assert!(CorsRules::from_s3(vec![rule("*", "GET"); RULES_MAX + 1]).is_err());
    }

    #[test]
    fn stored_rules_keep_their_golden_bytes() {
        let full = CORSRule {
            allowed_headers: Some(vec!["*".into()]),
            expose_headers: Some(vec!["ETag".into()]),
            id: Some("app".into()),
            max_age_seconds: Some(60),
            ..rule("https://a.test", "PUT")
        };
        let sent = vec![full, rule("*", "GET")];
        let stored = r#"[{"id":"app","origins":["https://a.test"],"methods":["PUT"],"headers":["*"],"exposed":["ETag"],"max_age_seconds":60},{"origins":["*"],"methods":["GET"]}]"#;
        assert_eq!(serde_json::to_string(&CorsRules::from_s3(sent.clone()).unwrap()).unwrap(), stored);
        assert_eq!(serde_json::from_str::<CorsRules>(stored).unwrap().into_s3(), sent);
    }
}
