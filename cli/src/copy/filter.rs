//! The patterns of `--exclude`. Each means the same as for `rsync`, or is refused.

use std::path::Path;

use anyhow::Result;
use gfs_proto::pattern::Pattern;

use crate::exit::usage_error;

pub(crate) struct Exclusion {
    /// `None` is `**`: one or more names.
    names: Vec<Option<Pattern>>,
    is_anchored: bool,
    only_directories: bool,
}

impl Exclusion {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let refuse = |why: &str| usage_error(format!("--exclude {text:?}: {why}"));
        if text.starts_with("+ ") || text.starts_with("- ") || text.contains("[:") {
            return Err(refuse("filter rules and named classes are not supported: use *, ? and [a-z]"));
        }
        let parse_name = |name: &str| match name {
            "**" => Ok(None),
            "" | "." | ".." => Err(refuse("write a name, or /PATH for a path from the top of the source")),
            _ if name.contains("**") => Err(refuse("** must stand alone between slashes, as in logs/**/old")),
            _ => Pattern::parse(name).map(Some).map_err(usage_error),
        };
        let names = text.strip_prefix("**/").unwrap_or(text).trim_matches('/').split('/');
        Ok(Self {
            names: names.map(parse_name).collect::<Result<_>>()?,
            is_anchored: text.starts_with('/'),
            only_directories: text.ends_with('/'),
        })
    }

    /// `path` starts at the top of the tree.
    pub(crate) fn matches(&self, path: &Path, is_directory: bool) -> bool {
        // For each count: whether so many names of the pattern match the path up to here.
        let mut matched = vec![false; self.names.len() + 1];
        matched[0] = true;
        for name in path {
            for (index, pattern) in self.names.iter().enumerate().rev() {
                matched[index + 1] = match pattern {
                    Some(pattern) => matched[index] && pattern.matches(&name.to_string_lossy()),
                    None => matched[index] || matched[index + 1],
                };
            }
            matched[0] = !self.is_anchored;
        }
        matched[self.names.len()] && (is_directory || !self.only_directories)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_for_rsync_or_are_refused() {
        for (pattern, matching, other) in [
            ("*.tmp", "a/.b.tmp", "a.tmpx"),
            ("/a", "a", "b/a"),
            ("a/b", "x/a/b", "xa/b"),
            ("a/", "x/a/", "x/a"),
            ("a/*/b", "a/x/b", "a/x/y/b"),
            ("a/**/b", "a/x/y/b", "a/b"),
            ("a/**", "a/x", "a/"),
            ("**/a", "a", "ba"),
        ] {
            let matches =
                |path: &str| Exclusion::parse(pattern).unwrap().matches(Path::new(path), path.ends_with('/'));
            assert!(matches(matching) && !matches(other), "{pattern}");
        }
        for pattern in ["", "/", "./a", "**a", "aa**a", "**/***", "+ a", "[[:digit:]]"] {
            assert!(Exclusion::parse(pattern).is_err(), "{pattern}");
        }
    }
}
