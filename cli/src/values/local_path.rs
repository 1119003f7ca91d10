//! Local paths as people type them. Shells replace `~` and `$HOME`, but not in a settings file, and not
//! everywhere in a flag: `--data=~/gfs`. A server would otherwise store its data in a directory called `~`
//! below the directory where it was started.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::exit::usage_error;

/// Expands `~` and variables. If the unexpanded path exists, uses that one: an earlier release, which did not
/// expand paths, may have stored data there.
pub(crate) fn resolve(typed: &Path) -> Result<PathBuf> {
    // A path that is not UTF-8 can only come from a shell, which has already expanded `~` and variables.
    let Some(text) = typed.to_str() else { return Ok(typed.to_owned()) };
    let meant = expand_variables(text, environment_variable).map(PathBuf::from);
    if meant.as_deref() == Ok(typed) {
        return Ok(typed.to_owned());
    }
    if !typed.exists() {
        return meant.map_err(usage_error);
    }
    if let Ok(meant) = meant {
        let path = std::path::absolute(typed)?;
        tracing::warn!(
            path = %path.display(), usual = %meant.display(),
            "using this path literally, because it exists as written: to use the expanded one instead, stop the server and move the \
             directory there"
        );
    }
    Ok(typed.to_owned())
}

/// As [`resolve`], for the directory of a server, which may not exist yet. Fails if a file is in its place.
pub(crate) fn resolve_directory(typed: &Path) -> Result<PathBuf> {
    let path = resolve(typed)?;
    match path.ancestors().find(|above| above.exists() && !above.is_dir()) {
        Some(file) => Err(usage_error(format!("{} is not a directory: choose another path", file.display()))),
        None => Ok(path),
    }
}

fn environment_variable(name: &str) -> Option<String> {
    let value = if name == "HOME" { env::home_dir()?.into_os_string() } else { env::var_os(name)? };
    value.into_string().ok().filter(|value| !value.is_empty())
}

/// Replaces `~`, `$NAME` and `${NAME}` as a shell does, and leaves out spaces around the path.
fn expand_variables(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let value = |name: &str| {
        let unset = || format!("{text}: ${name} is not set here: write the whole path");
        variable(name).ok_or_else(unset)
    };
    let mut path = String::new();
    let mut rest = text.trim();
    if let Some(below) = rest.strip_prefix('~') {
        if !below.is_empty() && !below.starts_with('/') {
            let home = rest.split('/').next().unwrap_or(rest);
            return Err(format!("{text}: write the whole path instead of {home}, which gfs can't expand"));
        }
        (path, rest) = (value("HOME")?, below);
    }
    while let Some((before, after)) = rest.split_once('$') {
        path.push_str(before);
        let is_in_braces = after.starts_with('{');
        let name = after.strip_prefix('{').unwrap_or(after);
        let is_part = |letter: char| letter == '_' || letter.is_ascii_alphanumeric();
        let (name, after_name) = name.split_at(name.find(|letter| !is_part(letter)).unwrap_or(name.len()));
        if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
            // A dollar sign without a name stands for itself, as in a shell.
            path.push('$');
            rest = after;
            continue;
        }
        path.push_str(&value(name)?);
        rest = if is_in_braces { after_name.strip_prefix('}').unwrap_or(after_name) } else { after_name };
    }
    path.push_str(rest);
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(text: &str) -> Result<String, String> {
        expand_variables(text, |name| match name {
            "HOME" => Some("/home/ann".to_owned()),
            "DISK" => Some("disk1".to_owned()),
            _ => None,
        })
    }

    #[test]
    fn paths_mean_what_they_mean_in_a_shell() {
        for (typed, meant) in [
            ("/srv/gfs", "/srv/gfs"),
            ("gfs", "gfs"),
            ("~", "/home/ann"),
            ("~/gfs", "/home/ann/gfs"),
            ("$HOME/gfs", "/home/ann/gfs"),
            ("${HOME}/gfs ", "/home/ann/gfs"),
            ("/mnt/${DISK}/gfs", "/mnt/disk1/gfs"),
            ("/mnt/$DISK-a", "/mnt/disk1-a"),
            (" /my files/a ", "/my files/a"),
            ("/mnt/c$/~", "/mnt/c$/~"),
            ("/a$1/${", "/a$1/${"),
        ] {
            assert_eq!(expanded(typed), Ok(meant.to_owned()), "{typed}");
        }
        assert!(expanded("~bob/gfs").unwrap_err().contains("whole path instead of ~bob"));
        assert!(expanded("/mnt/$DIKS/gfs").unwrap_err().contains("$DIKS is not set"));
    }

    #[test]
    fn file_in_the_place_of_a_directory_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        std::fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below")] {
            let error = resolve_directory(&path).unwrap_err().to_string();
            assert!(error.contains("/file is not a directory"), "{error}");
        }
        let new = directory.path().join("a/b");
        assert_eq!(resolve_directory(&new).unwrap(), new);
    }

    #[test]
    fn directory_that_exists_under_the_typed_name_is_used() {
        let directory = tempfile::tempdir().unwrap();
        let typed = directory.path().join("${HOME} ");
        let home = env::home_dir().unwrap();
        assert_eq!(resolve(&typed).unwrap(), directory.path().join(home.strip_prefix("/").unwrap()));
        std::fs::create_dir(&typed).unwrap();
        assert_eq!(resolve(&typed).unwrap(), typed);
    }
}
