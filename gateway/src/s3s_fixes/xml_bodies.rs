//! Checks the XML of settings before s3s parses it. s3s skips unknown elements, CDATA and stray text, so a rule would be
//! accepted and then do something else: a filter without its prefix selects the whole bucket.

use hyper::{Method, Uri};
use quick_xml::Reader;
use quick_xml::events::Event;
use s3s::{S3Error, S3Result, s3_error};

use crate::auth::signed_headers::parameters_of;

/// Maximum size of a setting in XML. Its stored form is several times shorter.
pub(crate) const SETTING_XML_BYTES_MAX: usize = 256 << 10;
/// An error repeats at most so many characters of an element's name.
const SHOWN_NAME_MAX: usize = 64;

/// What the gateway supports in the body of one kind of `PUT`.
pub(crate) struct XmlBody {
    /// The parameter of the URL that selects the operation.
    parameter: &'static str,
    root: &'static str,
    /// The paths of the elements that contain text, below the root.
    leaves: &'static [&'static str],
}

/// The tags in a field of a form.
pub(crate) const FORM_TAGS: XmlBody =
    XmlBody { parameter: "tagging", root: "Tagging", leaves: &["TagSet/Tag/Key", "TagSet/Tag/Value"] };

/// The body of `CreateBucket`, which no parameter selects.
pub(crate) const NEW_BUCKET: XmlBody = XmlBody {
    parameter: "",
    root: "CreateBucketConfiguration",
    leaves: &["LocationConstraint", "Tags/Tag/Key", "Tags/Tag/Value"],
};

pub(crate) const BODIES: &[XmlBody] = &[
    XmlBody {
        parameter: "publicAccessBlock",
        root: "PublicAccessBlockConfiguration",
        leaves: &["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"],
    },
    XmlBody {
        parameter: "lifecycle",
        root: "LifecycleConfiguration",
        leaves: &[
            "Rule/ID",
            "Rule/Status",
            "Rule/Prefix",
            "Rule/Filter/Prefix",
            "Rule/Filter/Tag/Key",
            "Rule/Filter/Tag/Value",
            "Rule/Filter/ObjectSizeGreaterThan",
            "Rule/Filter/ObjectSizeLessThan",
            "Rule/Filter/And/Prefix",
            "Rule/Filter/And/Tag/Key",
            "Rule/Filter/And/Tag/Value",
            "Rule/Filter/And/ObjectSizeGreaterThan",
            "Rule/Filter/And/ObjectSizeLessThan",
            "Rule/Expiration/Days",
            "Rule/Expiration/Date",
            "Rule/Expiration/ExpiredObjectDeleteMarker",
            "Rule/NoncurrentVersionExpiration/NoncurrentDays",
            "Rule/NoncurrentVersionExpiration/NewerNoncurrentVersions",
            "Rule/AbortIncompleteMultipartUpload/DaysAfterInitiation",
        ],
    },
    XmlBody {
        parameter: "cors",
        root: "CORSConfiguration",
        leaves: &[
            "CORSRule/ID",
            "CORSRule/AllowedOrigin",
            "CORSRule/AllowedMethod",
            "CORSRule/AllowedHeader",
            "CORSRule/ExposeHeader",
            "CORSRule/MaxAgeSeconds",
        ],
    },
    XmlBody {
        parameter: "encryption",
        root: "ServerSideEncryptionConfiguration",
        leaves: &[
            "Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm",
            "Rule/ApplyServerSideEncryptionByDefault/KMSMasterKeyID",
            "Rule/BucketKeyEnabled",
        ],
    },
    XmlBody {
        parameter: "notification",
        root: "NotificationConfiguration",
        leaves: &[
            "QueueConfiguration/Id",
            "QueueConfiguration/Queue",
            "QueueConfiguration/Event",
            "QueueConfiguration/Filter/S3Key/FilterRule/Name",
            "QueueConfiguration/Filter/S3Key/FilterRule/Value",
        ],
    },
    XmlBody { parameter: "versioning", root: "VersioningConfiguration", leaves: &["Status", "MfaDelete"] },
    XmlBody {
        parameter: "object-lock",
        root: "ObjectLockConfiguration",
        leaves: &[
            "ObjectLockEnabled",
            "Rule/DefaultRetention/Mode",
            "Rule/DefaultRetention/Days",
            "Rule/DefaultRetention/Years",
        ],
    },
    XmlBody { parameter: "retention", root: "Retention", leaves: &["Mode", "RetainUntilDate"] },
    XmlBody { parameter: "legal-hold", root: "LegalHold", leaves: &["Status"] },
    // Each further setting with a body in XML has an entry here.
];

/// The bodies that a request must be. s3s picks one operation if a URL has several such parameters, so all are checked.
pub(crate) fn expected_bodies(method: &Method, uri: &Uri) -> Vec<&'static XmlBody> {
    if *method != Method::PUT || uri.query().is_none() {
        return Vec::new();
    }
    let names: Vec<String> = parameters_of(uri).map(|(name, _)| name).collect();
    BODIES.iter().filter(|body| names.iter().any(|name| name == body.parameter)).collect()
}

fn malformed(reason: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedXML, "the XML is not valid: {reason}")
}

impl XmlBody {
    /// Refuses an element that the gateway does not support, and names it.
    pub(crate) fn check(&self, xml: &[u8]) -> S3Result<()> {
        let mut reader = Reader::from_reader(xml);
        reader.config_mut().expand_empty_elements = true;
        // The path of the open element below the root; `None` outside of the root. Only known elements are entered.
        let mut open: Option<String> = None;
        loop {
            let is_in_leaf = open.as_deref().is_some_and(|path| self.leaves.contains(&path));
            match reader.read_event().map_err(|_| malformed("it is not well-formed"))? {
                Event::Start(element) => open = Some(self.enter(open.as_deref(), element.name().as_ref())?),
                Event::End(_) => {
                    let parent =
                        |path: String| path.rsplit_once('/').map_or("", |(above, _)| above).to_owned();
                    open = open.filter(|path| !path.is_empty()).map(parent);
                }
                Event::Text(text) if text.trim_ascii().is_empty() => {}
                Event::Text(_) | Event::GeneralRef(_) if is_in_leaf => {}
                Event::Text(_) | Event::GeneralRef(_) => {
                    let place = open.as_deref().filter(|path| !path.is_empty()).unwrap_or(self.root);
                    return Err(malformed(format_args!("{place} has text where only elements are allowed")));
                }
                Event::CData(_) => return Err(malformed("CDATA is not supported: escape the text instead")),
                Event::DocType(_) => return Err(malformed("DOCTYPE is not supported")),
                Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) => {}
                Event::Eof if open.is_some() => return Err(malformed("it ends too early")),
                Event::Eof => return Ok(()),
            }
        }
    }

    /// The path of an element with this name inside of `open`.
    fn enter(&self, open: Option<&str>, name: &str) -> S3Result<String> {
        let name: String = name.chars().take(SHOWN_NAME_MAX).collect();
        let path = match open {
            None if name == self.root => return Ok(String::new()),
            None => return Err(malformed(format_args!("its root element must be {}", self.root))),
            Some("") => name.clone(),
            Some(open) => format!("{open}/{name}"),
        };
        let leads_to = |leaf: &&str| {
            leaf.strip_prefix(&path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        if name.is_empty() || name.contains('/') || !self.leaves.iter().any(leads_to) {
            let path = path.escape_debug();
            return Err(s3_error!(NotImplemented, "the element {path} of {} is not supported", self.root));
        }
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(xml: &str) -> Result<(), String> {
        let bodies = expected_bodies(&Method::PUT, &"/b?lifecycle".parse().unwrap());
        let text = |error: S3Error| format!("{}: {}", error.code().as_str(), error.message().unwrap());
        bodies[0].check(xml.as_bytes()).map_err(text)
    }

    fn checked_rule(rule: &str) -> Result<(), String> {
        checked(&format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>"))
    }

    #[test]
    fn unknown_elements_are_refused_by_name() {
        let refusal =
            |path| format!("NotImplemented: the element {path} of LifecycleConfiguration is not supported");
        assert_eq!(checked_rule("<Transition><Days>1</Days></Transition>"), Err(refusal("Rule/Transition")));
        assert_eq!(checked_rule("<ID>a</ID><Filter><Pre/></Filter>"), Err(refusal("Rule/Filter/Pre")));
        assert_eq!(checked_rule("<ID><ID/></ID>"), Err(refusal("Rule/ID/ID")));
        assert_eq!(
            checked("<LifecycleConfiguration><Rules/></LifecycleConfiguration>"),
            Err(refusal("Rules"))
        );
    }

    #[test]
    fn text_that_s3s_would_drop_is_refused() {
        for rule in ["<Filter>logs/</Filter>", "<Prefix><![CDATA[logs/]]></Prefix>", "&amp;", "<ID>"] {
            assert!(checked_rule(rule).unwrap_err().starts_with("MalformedXML"), "{rule}");
        }
        for xml in ["<Other/>", "<!DOCTYPE a><LifecycleConfiguration/>", "<LifecycleConfiguration>"] {
            assert!(checked(xml).unwrap_err().starts_with("MalformedXML"), "{xml}");
        }
    }

    #[test]
    fn files_of_windows_and_escaped_text_pass() {
        let xml = "\u{feff}<?xml version=\"1.0\"?>\r\n<LifecycleConfiguration xmlns=\"x\">\r\n<!-- logs -->\
                   <Rule><Filter/><ID>a &amp; b</ID></Rule>\r\n</LifecycleConfiguration>\r\n";
        assert_eq!(checked(xml), Ok(()));
    }

    #[test]
    fn only_changes_of_settings_are_checked() {
        let count = |method, uri: &str| expected_bodies(&method, &uri.parse().unwrap()).len();
        assert_eq!(count(Method::PUT, "/b?x&lifecycl%65="), 1);
        assert_eq!(count(Method::GET, "/b?lifecycle") + count(Method::PUT, "/b/lifecycle?partNumber=1"), 0);
    }
}
