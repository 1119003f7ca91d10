//! The fields of a form, and the headers of an upload that they stand for.

use std::collections::BTreeMap;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use s3s::dto::Tagging;
use s3s::xml::{Deserialize, Deserializer};
use s3s::{S3Result, s3_error};

use crate::forms::reader::{FIELDS_BYTES_MAX, FormHead, too_many_fields};
use crate::s3s_fixes::xml_bodies::FORM_TAGS;

/// Stands for the name of the file, in any field.
const FILE_NAME: &str = "${filename}";
/// Fields that mean the same as the header of their name. So do most `x-amz-..`.
const HEADERS: [&str; 9] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
    "if-match",
    "if-none-match",
];
const SIGNATURE_FIELDS: [&str; 4] = ["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-signature"];
/// Beginnings of headers that would give the object another content than the file.
const REFUSED: [&str; 4] =
    ["x-amz-content-sha256", "x-amz-copy-source", "x-amz-decoded-content-length", "x-amz-trailer"];

#[derive(Debug)]
struct Field {
    sent: String,
    /// With the name of the file in it.
    value: String,
}

/// The fields by their names, which are in lower case.
#[derive(Debug)]
pub(super) struct Fields(BTreeMap<String, Field>);

impl Fields {
    pub(super) fn new(head: FormHead) -> S3Result<Self> {
        let uses: usize = head.fields.iter().map(|(_, value)| value.matches(FILE_NAME).count()).sum();
        if uses.saturating_mul(head.file_name.len()) > FIELDS_BYTES_MAX {
            return Err(too_many_fields());
        }
        let mut fields = BTreeMap::<String, Field>::new();
        for (name, sent) in head.fields.into_iter().filter(|(name, _)| !name.starts_with("x-ignore-")) {
            if fields.get(&name).is_some_and(|earlier| earlier.sent != sent) {
                let name = urlencoding::encode(&name);
                return Err(s3_error!(InvalidArgument, "the form has two different fields named {name}"));
            }
            fields.insert(name, Field { value: sent.replace(FILE_NAME, &head.file_name), sent });
        }
        Ok(Self(fields))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|field| field.value.as_str())
    }
    /// The value before `${filename}` was replaced.
    pub(super) fn sent(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|field| field.sent.as_str())
    }

    pub(super) fn to_headers(&self) -> S3Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        // Pages send their empty inputs too.
        for (name, Field { value, .. }) in self.0.iter().filter(|(_, field)| !field.value.is_empty()) {
            let shown = urlencoding::encode(name);
            let (header, value) = match name.as_str() {
                "acl" => ("x-amz-acl", value.clone()),
                "tagging" => ("x-amz-tagging", tags_as_header(value)?),
                "x-amz-checksum-algorithm" => ("x-amz-sdk-checksum-algorithm", value.clone()),
                name if REFUSED.iter().any(|refused| name.starts_with(refused)) => {
                    return Err(s3_error!(
                        InvalidArgument,
                        "a form can't have the field {shown}: leave it out"
                    ));
                }
                name if SIGNATURE_FIELDS.contains(&name) => continue,
                name if HEADERS.contains(&name) || name.starts_with("x-amz-") => (name, value.clone()),
                _ => continue,
            };
            let header = HeaderName::from_bytes(header.as_bytes()).ok();
            let (header, value) =
                header.zip(HeaderValue::from_bytes(value.as_bytes()).ok()).ok_or_else(|| {
                    s3_error!(
                        InvalidArgument,
                        "the form field {shown} can't be used, because it has a character that is not allowed in an HTTP header"
                    )
                })?;
            if headers.insert(header, value).is_some() {
                return Err(s3_error!(
                    InvalidArgument,
                    "the form field {shown} sets the same header as another field: leave one out"
                ));
            }
        }
        Ok(headers)
    }
}

/// Converts tags from XML to the form of a query.
fn tags_as_header(xml: &str) -> S3Result<String> {
    FORM_TAGS.check(xml.as_bytes())?;
    let mut reader = Deserializer::new(xml.as_bytes());
    let tagging = Tagging::deserialize(&mut reader).and_then(|tagging| reader.expect_eof().map(|()| tagging));
    let tagging =
        tagging.map_err(|_| s3_error!(MalformedXML, "form field `tagging` is not valid Tagging XML"))?;
    let encode = |text: Option<String>| urlencoding::encode(&text.unwrap_or_default()).into_owned();
    let pairs = tagging.tag_set.into_iter().map(|tag| format!("{}={}", encode(tag.key), encode(tag.value)));
    Ok(pairs.collect::<Vec<_>>().join("&"))
}
