//! The paths that a request may read and write.

use crate::access_keys::{Grant, is_at_or_above};

type Filter = Box<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Default)]
pub(crate) struct Rights {
    grants: Vec<Grant>,
    /// Says which paths a policy takes out of a list.
    is_hidden: Option<Filter>,
}

impl Rights {
    pub(crate) fn new(grants: Vec<Grant>) -> Self {
        Self { grants, is_hidden: None }
    }
    pub(crate) fn hiding(self, is_hidden: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { is_hidden: Some(Box::new(is_hidden)), ..self }
    }

    fn hides(&self, path: &str) -> bool {
        self.is_hidden.as_ref().is_some_and(|is_hidden| is_hidden(path))
    }
    /// Whether a policy hides all keys below this directory.
    pub(crate) fn hides_directory(&self, path: &str) -> bool {
        self.is_hidden.is_some() && self.hides(&format!("{path}/"))
    }
    pub(crate) fn may_read(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| is_at_or_above(&grant.path, path)) && !self.hides(path)
    }
    pub(crate) fn may_write(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| grant.write && is_at_or_above(&grant.path, path))
    }
    /// Whether there is any right at this path, below it or above it.
    pub(crate) fn has_rights_above_or_below(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| is_at_or_above(&grant.path, path) || is_at_or_above(path, &grant.path))
            && !self.hides(path)
    }
    /// The names in `directory` that lie on the way to a deeper path with a grant.
    pub(crate) fn granted_names_in(&self, directory: &str) -> Vec<String> {
        let below = |grant: &Grant| {
            let rest = grant.path.strip_prefix(directory.trim_end_matches('/'))?.strip_prefix('/')?;
            rest.split('/').next().map(str::to_owned)
        };
        let mut names: Vec<String> = self.grants.iter().filter_map(below).collect();
        names.sort();
        names.dedup();
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(grants: &[(&str, bool)]) -> Rights {
        Rights::new(grants.iter().map(|&(path, write)| Grant { path: path.to_owned(), write }).collect())
    }

    #[test]
    fn rights_cover_a_path_and_everything_below() {
        let some = rights(&[("/a/b", false), ("/c", true)]);
        assert!(some.may_read("/a/b") && some.may_read("/a/b/x") && some.may_read("/c/x"));
        assert!(
            !some.may_read("/a")
                && !some.may_read("/a/bc")
                && !some.may_write("/a/b")
                && some.may_write("/c/x")
        );
        assert!(
            some.has_rights_above_or_below("/a")
                && some.has_rights_above_or_below("/a/b/x")
                && !some.has_rights_above_or_below("/d")
        );
        let all = rights(&[("/", true)]);
        assert!(all.may_write("/") && all.may_write("/x/y") && all.has_rights_above_or_below("/x"));
    }
}
