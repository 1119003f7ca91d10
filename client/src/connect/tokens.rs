//! Token files: where a client finds its token, and how it saves one.
//!
//! A file has tokens for any number of clusters, each beginning on a new line. Empty lines and everything behind `#` are
//! ignored.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gfs_transport::files::replace_private_file;
use gfs_transport::net::Net;
use gfs_transport::tls::{TokenNet, token_net};
use gfs_types::access::{SavedPart, Token, decode_saved_text, split_saved_text};
use gfs_types::{Error, Result};

/// The variable that names a token file.
pub const FILE_VARIABLE: &str = "GFS_TOKEN_FILE";
/// The token file of all users of a machine.
const MACHINE_FILE: &str = "/etc/gfs/token";
/// A larger file is no token file: this is enough for thousands of clusters.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where a client looks for its token.
#[derive(Clone, Debug)]
pub enum TokenSource {
    /// Nowhere.
    None,
    /// The program passed the token directly.
    Given(Token),
    /// In this file. Its tokens are used even if the master addresses saved in them differ from the given ones.
    File(PathBuf),
    /// In the files of the user and of the machine.
    Saved(Vec<PathBuf>),
}

/// A token, and the file that it is from.
#[derive(Clone, Debug)]
pub struct FoundToken {
    /// The token.
    pub token: Token,
    /// `None` if the program gave the token.
    pub file: Option<PathBuf>,
}

/// The tokens that a client can show to some masters.
#[derive(Clone, Debug, Default)]
pub struct Candidates {
    /// The tokens, the preferred one first.
    pub tokens: Vec<FoundToken>,
    /// Whether the tokens were given explicitly, or name one of these masters. If so, the client insists on TLS.
    pub are_required: bool,
    /// Why default token files could not be used.
    pub problems: Vec<String>,
}

impl Candidates {
    /// Wraps `inner` so that connections use TLS, and log in with the token that belongs to the master's cluster.
    ///
    /// # Errors
    /// TLS can't be set up.
    pub fn net(&self, inner: Arc<dyn Net>, acting_for: Option<&str>) -> Result<Arc<TokenNet>> {
        token_net(inner, self.tokens.iter().map(|found| found.token.clone()).collect(), acting_for)
    }
}

/// The token file of the user, if the user has a home directory.
pub fn user_file() -> Option<PathBuf> {
    std::env::home_dir().filter(|home| home.is_absolute()).map(|home| home.join(".config/gfs/token"))
}

impl TokenSource {
    /// The file that `GFS_TOKEN_FILE` names, or else `~/.config/gfs/token` and `/etc/gfs/token`.
    pub fn of_this_machine() -> Self {
        match std::env::var_os(FILE_VARIABLE).filter(|path| !path.is_empty()) {
            Some(path) => Self::File(path.into()),
            None => Self::Saved(user_file().into_iter().chain([MACHINE_FILE.into()]).collect()),
        }
    }

    /// The tokens to try for these masters, first those that name one of them. The others are included, as a
    /// master may have several addresses. That is safe: a token is sent only to a master that its own CA
    /// has certified.
    ///
    /// # Errors
    /// A file that was named can't be read, or has no token.
    pub fn candidates(&self, masters: &[String]) -> Result<Candidates> {
        let mut problems = Vec::new();
        let mut tokens = match self {
            Self::None => Vec::new(),
            Self::Given(token) => vec![FoundToken { token: token.clone(), file: None }],
            Self::File(path) => read_named_file(path)?,
            Self::Saved(paths) => {
                paths.iter().flat_map(|path| read_usual_file(path, &mut problems)).collect()
            }
        };
        let names_them = |found: &FoundToken| found.token.masters.iter().any(|name| masters.contains(name));
        let are_required = match self {
            Self::Given(_) | Self::File(_) => true,
            Self::None | Self::Saved(_) => tokens.iter().any(names_them),
        };
        tokens.sort_by_key(|found| !names_them(found));
        Ok(Candidates { tokens, are_required, problems })
    }
}

fn describe_problem(path: &Path, what: impl std::fmt::Display) -> String {
    format!("token file {}: {what}", path.display())
}

fn read_named_file(path: &Path) -> Result<Vec<FoundToken>> {
    let refuse = |what: String| Error::NotLoggedIn { what };
    let text = read_text(path).map_err(|error| refuse(describe_problem(path, error)))?;
    let mut problems = Vec::new();
    let tokens = parse_tokens(path, &text, &mut problems);
    if tokens.is_empty() {
        let empty = || describe_problem(path, "it has no token: `gfs login` saves one");
        return Err(refuse(problems.into_iter().next().unwrap_or_else(empty)));
    }
    Ok(tokens)
}

/// Reads a default token file. It may be missing or belong to other users: neither is an error, because clients of an
/// unsecured cluster need no token.
fn read_usual_file(path: &Path, problems: &mut Vec<String>) -> Vec<FoundToken> {
    match read_text(path) {
        Ok(text) => return parse_tokens(path, &text, problems),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => problems.push(describe_problem(path, error)),
    }
    Vec::new()
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it is too large for a token file"));
    }
    Ok(decode_saved_text(&bytes))
}

/// The token of some lines; `None` for an empty line or a comment.
fn parse_part(part: &SavedPart<'_>) -> Option<Result<Token>> {
    part.secret.as_deref().map(Token::parse)
}

fn join_lines(part: &SavedPart<'_>) -> String {
    part.lines.join("\n") + "\n"
}

/// Parses a token file. Reports the first invalid line in `problems`, but not its text, which may be most of a secret.
fn parse_tokens(path: &Path, text: &str, problems: &mut Vec<String>) -> Vec<FoundToken> {
    let mut tokens = Vec::new();
    let mut damaged = None;
    for part in split_saved_text(text) {
        match parse_part(&part) {
            Some(Ok(token)) => tokens.push(FoundToken { token, file: Some(path.to_owned()) }),
            Some(Err(error)) => damaged = damaged.or(Some(format!("line {}: {error}", part.line))),
            None => {}
        }
    }
    problems.extend(damaged.map(|what| describe_problem(path, what)));
    tokens
}

/// Saves a token at the top of a file, replacing other tokens for its cluster. A new file gets the mode 0600.
///
/// # Errors
/// The file can't be read or written.
pub fn save(path: &Path, token: &Token) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    let old = match read_text(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let is_of_cluster = |other: &Token| other.authorities.iter().any(|one| token.authorities.contains(one));
    let (others, _) = lines_without(&old, is_of_cluster);
    write_private(path, &format!("{}\n{others}", token.to_text()))
}

/// Removes the tokens for which `is_unwanted` holds, and the file if nothing else is in it. Returns their number.
///
/// # Errors
/// The file can't be read or written.
pub fn remove(path: &Path, is_unwanted: impl Fn(&Token) -> bool) -> io::Result<usize> {
    let old = match read_text(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        read => read?,
    };
    let (left, count) = lines_without(&old, is_unwanted);
    match count {
        0 => {}
        _ if left.is_empty() && !path.is_symlink() => fs::remove_file(path)?,
        _ => write_private(path, &left)?,
    }
    Ok(count)
}

/// Replaces the tokens with the same secret by this one. All other lines stay.
pub(crate) fn update(path: &Path, token: &Token) -> io::Result<()> {
    require_regular_file(&fs::metadata(path)?)?;
    let old = read_text(path)?;
    let parts = split_saved_text(&old);
    let is_outdated = |part: &SavedPart<'_>| matches!(parse_part(part), Some(Ok(other)) if other.hash() == token.hash() && other != *token);
    if !parts.iter().any(is_outdated) {
        return Ok(());
    }
    let renew = |part: &SavedPart<'_>| {
        if !is_outdated(part) {
            return join_lines(part);
        }
        let comments = part.lines.iter().filter_map(|line| line.split_once('#'));
        let comments: String = comments.flat_map(|(_, comment)| [" #", comment]).collect();
        format!("{}{comments}\n", token.to_text())
    };
    write_private(path, &parts.iter().map(renew).collect::<String>())
}

/// The text without the unwanted tokens, and their number.
fn lines_without(text: &str, is_unwanted: impl Fn(&Token) -> bool) -> (String, usize) {
    let is_removed =
        |part: &SavedPart<'_>| matches!(parse_part(part), Some(Ok(token)) if is_unwanted(&token));
    let (removed, kept): (Vec<_>, Vec<_>) = split_saved_text(text).into_iter().partition(is_removed);
    (kept.iter().map(join_lines).collect(), removed.len())
}

fn require_regular_file(found: &fs::Metadata) -> io::Result<()> {
    if found.is_file() { Ok(()) } else { Err(io::Error::other("it is not a regular file")) }
}

/// Replaces a file atomically. It keeps its owner and mode, and a symbolic link to it stays one.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let old = fs::metadata(&path).ok();
    old.iter().try_for_each(require_regular_file)?;
    replace_private_file(&path, text.as_bytes(), old.as_ref())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use gfs_types::pb;

    use super::*;

    fn contact(master: &str, authority: u8) -> pb::ClusterContact {
        pb::ClusterContact { masters: vec![master.to_owned()], authorities: vec![vec![authority].into()] }
    }

    fn token(master: &str, authority: u8) -> Token {
        Token::generate().unwrap().with_contact(&contact(master, authority))
    }

    fn texts(found: &Candidates) -> Vec<String> {
        found.tokens.iter().map(|found| found.token.to_text()).collect()
    }

    #[test]
    fn saved_token_is_required_only_by_its_masters() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let (a, b) = (token("a:1", 1).to_text(), token("b:1", 2).to_text());
        fs::write(&path, format!("\u{feff}# mine\r\n\r\n {a} # test\r\n{b}\r\n")).unwrap();
        let source = TokenSource::Saved(vec![dir.path().join("missing"), path.clone()]);
        let named = source.candidates(&["c:1".into(), "b:1".into()]).unwrap();
        assert_eq!((texts(&named), named.are_required), (vec![b.clone(), a.clone()], true));
        let other = source.candidates(&["c:1".into()]).unwrap();
        assert_eq!((texts(&other), other.are_required, other.problems.len()), (vec![a, b], false, 0));
        assert!(TokenSource::File(path).candidates(&["c:1".into()]).unwrap().are_required);
    }

    #[test]
    fn damaged_line_is_named_but_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let text = token("a:1", 1).to_text();
        fs::write(&path, format!("\n{}\n", &text[..40])).unwrap();
        let error = TokenSource::File(path.clone()).candidates(&[]).unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains(&text[..40]), "{error}");
        let saved = TokenSource::Saved(vec![path, dir.path().to_owned()]).candidates(&[]).unwrap();
        assert_eq!((saved.tokens.len(), saved.are_required, saved.problems.len()), (0, false, 2));
        assert!(TokenSource::File(dir.path().join("missing")).candidates(&[]).is_err());
    }

    #[test]
    fn login_replaces_only_the_token_of_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config/gfs/token");
        let (old, other, new) = (token("a:1", 1), token("b:1", 2), token("c:1", 1));
        for token in [&old, &other, &new] {
            save(&path, token).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}\n{}\n", new.to_text(), other.to_text()));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(remove(&path, |token| token.masters == ["b:1"]).unwrap(), 1);
        assert_eq!(remove(&path, |_| true).unwrap(), 1);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 0);
    }

    #[test]
    fn wrapped_token_in_utf16_is_read_renewed_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let old = token("a:1", 1);
        let text = format!("\u{feff}# für Ann\r\n{}\r\n{}\r\n", &old.to_text()[..72], &old.to_text()[72..]);
        let write = || fs::write(&path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
        write().unwrap();
        assert_eq!(texts(&TokenSource::File(path.clone()).candidates(&[]).unwrap()), [old.to_text()]);
        let new = old.with_contact(&contact("a:1", 3));
        update(&path, &new).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("# für Ann\n{}\n", new.to_text()));
        write().unwrap();
        assert_eq!(remove(&path, |_| true).unwrap(), 1);
        assert_eq!(fs::read_to_string(&path).unwrap(), "# für Ann\n");
    }

    #[test]
    fn renewal_keeps_comments_mode_and_link() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("token"), dir.path().join("link"));
        let (old, other) = (token("a:1", 1), token("b:1", 2).to_text());
        fs::write(&path, format!("# top\n{} # mine\n{other}\n", old.to_text())).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let new = old.with_contact(&contact("a:1", 3));
        update(&link, &new).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("# top\n{} # mine\n{other}\n", new.to_text()));
        assert!(link.is_symlink() && fs::metadata(&path).unwrap().mode() & 0o777 == 0o640);
    }
}
