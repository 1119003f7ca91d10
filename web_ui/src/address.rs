//! The fields of a query or a form, and links that carry them. Names of files are never a part of a link's path, so
//! no character of theirs can change its meaning.

use std::fmt::Display;
use std::str::FromStr;

use crate::shell::Failure;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
    }

    pub(crate) fn of_query(uri: &hyper::Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default().as_bytes())
    }

    pub(crate) fn with(mut self, name: &str, value: impl Display) -> Self {
        self.0.push((name.to_owned(), value.to_string()));
        self
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The value of a field; empty if it is missing.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    pub(crate) fn parsed<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name).parse().ok()
    }

    /// A field that the web UI itself has put into a link or a form.
    pub(crate) fn required<T: FromStr>(&self, name: &str) -> Result<T, Failure> {
        self.parsed(name)
            .ok_or_else(|| Failure::new(format!("The field {name} is missing or wrong: reload the page.")))
    }
}

/// An address relative to the page. All screens are in one directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Link(String);

impl Link {
    pub(crate) fn to(path: &str) -> Self {
        Self(path.to_owned())
    }

    /// The dialog of an action.
    pub(crate) fn ask(action: &str) -> Self {
        Self::to("ask").with("do", action)
    }

    /// Adds a field, unless its value is empty.
    pub(crate) fn with(self, name: &str, value: impl Display) -> Self {
        let value: String = form_urlencoded::byte_serialize(value.to_string().as_bytes()).collect();
        let separator = if self.0.contains('?') { '&' } else { '?' };
        if value.is_empty() { self } else { Self(format!("{}{separator}{name}={value}", self.0)) }
    }
}

impl maud::ToHtml for Link {
    fn append_html_to(&self, output: &mut maud::Output) {
        output.push(&self.0);
    }
}

pub(crate) fn join_path(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

/// The directory that contains this path; the root for the root.
pub(crate) fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map(|(directory, _)| directory).filter(|above| !above.is_empty()).unwrap_or("/")
}

pub(crate) fn last_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_survives_a_link() {
        let name = "/a+b c%25#?&id=1\\\"\n\u{4e0a}";
        let Link(link) = Link::to("files").with("path", name).with("after", "").with("id", 7);
        let fields = Fields::of_query(&format!("/{link}").parse().unwrap());
        assert_eq!((fields.text("path"), fields.find("after"), fields.parsed("id")), (name, None, Some(7)));
    }
}
