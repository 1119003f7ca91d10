//! The patterns of `--exclude` and `--include`. Each means the same as for `rsync`, or is refused.

use std::path::Path;

use gfs_proto::pattern::Pattern;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    Include,
    Exclude,
}

/// The first rule that matches a path decides.
#[derive(Default)]
pub(crate) struct Filter(Vec<Rule>);

struct Rule {
    effect: Effect,
    /// `None` is `**`: one or more names.
    names: Vec<Option<Pattern>>,
    is_anchored: bool,
    only_directories: bool,
}

impl Filter {
    /// The error says what to write instead.
    pub(crate) fn add(&mut self, effect: Effect, text: &str) -> Result<(), String> {
        // This is the directory and all below it.
        if let Some(directory) = text.strip_suffix("/***") {
            self.0.extend([
                Rule::parse(effect, &format!("{directory}/"))?,
                Rule::parse(effect, &format!("{directory}/**"))?,
            ]);
        } else {
            self.0.push(Rule::parse(effect, text)?);
        }
        Ok(())
    }

    /// Adds a pattern from each line, except for empty lines and comments. A line may begin with `+ ` or `- `.
    pub(crate) fn add_list(&mut self, list: &str) -> Result<(), String> {
        for (number, line) in (1..).zip(list.replace("\r\n", "\n").split(['\n', '\r'])) {
            let added = match (line.strip_prefix("+ "), line.strip_prefix("- ")) {
                _ if line.trim().is_empty() || line.starts_with(['#', ';']) => Ok(()),
                (Some(pattern), _) => self.add(Effect::Include, pattern),
                (None, pattern) => self.add(Effect::Exclude, pattern.unwrap_or(line)),
            };
            added.map_err(|why| format!("line {number}, {line:?}: {why}"))?;
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `path` starts at the top of the tree.
    pub(crate) fn excludes(&self, path: &Path, is_directory: bool) -> bool {
        self.0
            .iter()
            .find(|rule| rule.matches(path, is_directory))
            .is_some_and(|rule| rule.effect == Effect::Exclude)
    }
}

impl Rule {
    fn parse(effect: Effect, text: &str) -> Result<Self, String> {
        if text.starts_with("+ ") || text.starts_with("- ") || text == "!" || text.contains("[:") {
            return Err("rsync's filter rules (`+ `, `- `, `!`) and classes such as [:alpha:] are not supported: use plain patterns with *, ? and [a-z]".to_owned());
        }
        // A backslash escapes only in a pattern that has wildcards.
        let backslash = if text.contains(['*', '?', '[']) { "\\" } else { "\\\\" };
        let parse_name = |name: &str| match name {
            "**" => Ok(None),
            "" | "." | ".." => {
                Err("a pattern can't be empty, or contain `//`, or have `.` or `..` as a name".to_owned())
            }
            _ if name.contains("**") => {
                Err("** must stand alone between slashes, as in logs/**/old".to_owned())
            }
            _ => Pattern::parse(&name.replace('\\', backslash)).map(Some).map_err(|error| error.to_string()),
        };
        let names = text.strip_prefix("**/").unwrap_or(text).trim_matches('/').split('/');
        let names = names.map(parse_name).collect::<Result<_, _>>()?;
        Ok(Self { effect, names, is_anchored: text.starts_with('/'), only_directories: text.ends_with('/') })
    }

    fn matches(&self, path: &Path, is_directory: bool) -> bool {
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

    fn excludes(filter: &Filter, path: &str) -> bool {
        filter.excludes(Path::new(path), path.ends_with('/'))
    }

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
            ("a/***", "a/", "a"),
            ("**/a", "a", "ba"),
            (r"CORP\ann", r"CORP\ann", "CORPann"),
            (r"a\*", "a*", "ab"),
        ] {
            let mut filter = Filter::default();
            filter.add(Effect::Exclude, pattern).unwrap();
            assert!(excludes(&filter, matching) && !excludes(&filter, other), "{pattern}");
        }
        for pattern in ["", "/", "./a", "**a", "aa**a", "***", "+ a", "!", "[[:digit:]]"] {
            assert!(Filter::default().add(Effect::Exclude, pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn first_line_of_a_list_that_matches_decides() {
        for end in ["\n", "\r\n", "\r"] {
            let mut filter = Filter::default();
            filter.add_list(&["# a", "", "+ keep.tmp", "; b", "*.tmp", "- uploads/", ""].join(end)).unwrap();
            let paths = ["# a", "keep.tmp", "x.tmp", "uploads/", "uploads"];
            assert_eq!(paths.map(|path| excludes(&filter, path)), [false, false, true, true, false]);
            assert!(filter.add_list(&["a", "./b"].join(end)).unwrap_err().starts_with("line 2"));
        }
    }
}
