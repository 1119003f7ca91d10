//! Parses the directories of a chunkserver in `--data`. A path may contain any bytes, also commas.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};

/// The directories in one value of `--data`, separated by commas. `\,` stands for a comma in a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Directories(pub(crate) Vec<PathBuf>);

impl Directories {
    /// Formats one directory as a value of `--data`.
    pub(crate) fn escape(directory: &std::path::Path) -> OsString {
        let bytes = directory.as_os_str().as_bytes().iter();
        OsString::from_vec(
            bytes
                .flat_map(|byte| if *byte == b',' { &b"\\,"[..] } else { std::slice::from_ref(byte) })
                .copied()
                .collect(),
        )
    }

    pub(crate) fn parse(text: &OsStr) -> Result<Self, &'static str> {
        let mut directories = Vec::new();
        let mut name = Vec::new();
        let mut rest = text.as_bytes();
        while let [first, after @ ..] = rest {
            rest = after;
            match (first, after) {
                (b'\\', [b',', after @ ..]) => {
                    rest = after;
                    name.push(b',');
                }
                (b',', _) => directories.push(std::mem::take(&mut name)),
                (byte, _) => name.push(*byte),
            }
        }
        directories.push(name);
        if directories.iter().any(Vec::is_empty) {
            return Err("a directory is missing from the list: write DIR,DIR without spaces");
        }
        Ok(Self(directories.into_iter().map(|name| OsString::from_vec(name).into()).collect()))
    }
}

pub(crate) fn directories_parser() -> impl TypedValueParser<Value = Directories> {
    OsStringValueParser::new().try_map(|text| Directories::parse(&text))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn directory_names_may_contain_commas() {
        let parse = |text: &str| Directories::parse(OsStr::new(text)).map(|parsed| parsed.0);
        assert_eq!(parse("/a,b c"), Ok(vec!["/a".into(), "b c".into()]));
        let odd = Path::new("/x,y\\z");
        assert_eq!(Directories::parse(&Directories::escape(odd)), Ok(Directories(vec![odd.into()])));
        assert!(parse("/a,").is_err() && parse("").is_err());
    }
}
