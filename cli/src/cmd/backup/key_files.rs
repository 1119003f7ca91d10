//! `gfs backup-key`, and the keys that `gfs backup` and `gfs restore` are given.

use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use anyhow::{Context, Result};
use tokio::io::AsyncWriteExt;

use crate::args::{BackupKey, TopSettings};
use crate::cmd::backup::encryption::{PrivateKey, PublicKey};
use crate::config::toml_file::decode_utf8_or_utf16;
use crate::exit::usage_error;
use crate::files::local_temp_file::{PRIVATE_MODE, TemporaryFile};
use crate::output::print_value;
use crate::output::results::ClusterResult;

/// The file with the public keys to which backups are encrypted, unless `--encrypt-to` is given.
pub(crate) const PUBLIC_KEYS_FILE: &str = "/etc/gfs/backup.pub";
const KEYS_MAX: usize = 100;
/// Maximum size of a key file: a kibibyte for each key with its comments.
const FILE_BYTES_MAX: u64 = KEYS_MAX as u64 * 1024;

pub(crate) async fn run(top: &TopSettings, args: &BackupKey) -> Result<()> {
    let file = &args.file;
    if file == Path::new("-") {
        return Err(usage_error(
            "the private key needs a file, because the public key is printed on the standard output: give a file name",
        ));
    }
    let is_new = !file.try_exists().with_context(|| file.display().to_string())?;
    if is_new {
        write_new_key(file).await.with_context(|| file.display().to_string())?;
        writeln!(
            std::io::stderr(),
            "{} is the private key. WITHOUT IT NO BACKUP CAN BE RESTORED: keep copies outside of the cluster.\n\
             Put the public key into {PUBLIC_KEYS_FILE} of each machine that makes backups.",
            file.display()
        )?;
    }
    for key in read_private_keys(file)? {
        let public = key.public_key().to_string();
        let value = ClusterResult::BackupKey { file, public_key: &public, created: is_new };
        print_value(args.json || top.json, &value, || public.clone())?;
    }
    Ok(())
}

async fn write_new_key(file: &Path) -> Result<()> {
    let key = PrivateKey::generate();
    let text =
        format!("# opens backups of gfs\n# public key: {}\n{}\n", key.public_key(), key.to_secret_text());
    let (temporary, mut sink) = TemporaryFile::create(file, PRIVATE_MODE)?;
    sink.write_all(text.as_bytes()).await?;
    sink.flush().await?;
    temporary.sync_and_rename(&sink, file, false).await
}

/// The lines of a file that are neither empty nor comments.
fn read_key_lines(file: &Path) -> Result<Vec<String>> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(file).and_then(|open| open.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.with_context(|| file.display().to_string())?;
    let no_keys = || usage_error(format!("{} contains no backup keys", file.display()));
    let text = decode_utf8_or_utf16(&bytes).map_err(|_| no_keys())?;
    let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
    let lines: Vec<String> =
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect();
    if (1..=KEYS_MAX).contains(&lines.len()) { Ok(lines) } else { Err(no_keys()) }
}

/// What a line of a key file is, without quoting it.
fn describe_line(line: &str) -> &'static str {
    let lower = line.to_ascii_lowercase();
    if PrivateKey::parse(line).is_some() {
        "a private key"
    } else if PublicKey::parse(line).is_some() {
        "a public key"
    } else if lower.starts_with("age-secret-key-1") {
        "a private key that is incomplete or mistyped"
    } else if lower.starts_with("age1") {
        "a public key that is incomplete or mistyped"
    } else {
        "something else"
    }
}

pub(crate) fn read_private_keys(file: &Path) -> Result<Vec<PrivateKey>> {
    refuse_secret_in_flag(&file.to_string_lossy())?;
    let step = "give the file that `gfs backup-key` has made, with a line AGE-SECRET-KEY-1..";
    read_keys(file, PrivateKey::parse, step)
}

fn read_public_keys(file: &Path) -> Result<Vec<PublicKey>> {
    let step = "it must hold public keys (age1..), as `gfs backup-key FILE` prints them";
    read_keys(file, PublicKey::parse, step)
}

fn read_keys<Key>(file: &Path, parse: fn(&str) -> Option<Key>, step: &str) -> Result<Vec<Key>> {
    let refuse =
        |line: &str| usage_error(format!("{} holds {}: {step}", file.display(), describe_line(line)));
    read_key_lines(file)?.iter().map(|line| parse(line).ok_or_else(|| refuse(line))).collect()
}

/// Refuses a private key given instead of a file name, so that no later error message prints the key.
fn refuse_secret_in_flag(text: &str) -> Result<()> {
    if text.trim().to_ascii_uppercase().starts_with("AGE-SECRET-KEY-") {
        return Err(usage_error("put the private key into a file: other users can see command lines"));
    }
    Ok(())
}

/// The public keys that `--encrypt-to` names. Without that flag, the keys in the file `default`, if it exists.
pub(crate) fn find_public_keys(given: &[String], default: &Path) -> Result<Vec<PublicKey>> {
    if given.is_empty() {
        // Treat an inaccessible directory like a missing file: this user can't have put a key there.
        let is_missing = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::PermissionDenied);
        let is_absent = default.symlink_metadata().is_err_and(|error| is_missing(error.kind()));
        return if is_absent { Ok(Vec::new()) } else { read_public_keys(default) };
    }
    let mut keys = Vec::new();
    for text in given {
        refuse_secret_in_flag(text)?;
        match PublicKey::parse(text.trim()) {
            Some(key) => keys.push(key),
            None if text.starts_with("age1") && !Path::new(text).exists() => {
                return Err(usage_error(format!("--encrypt-to {text}: this key is incomplete or mistyped")));
            }
            None => keys.extend(read_public_keys(Path::new(text))?),
        }
    }
    if keys.len() > KEYS_MAX {
        return Err(usage_error(format!("a backup can be encrypted to at most {KEYS_MAX} keys")));
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keys_are_read_as_people_store_them() {
        let dir = tempfile::tempdir().unwrap();
        let (private, public) = (dir.path().join("key"), dir.path().join("pub"));
        write_new_key(&private).await.unwrap();
        assert!(write_new_key(&private).await.is_err(), "a key is never replaced");
        let key = read_private_keys(&private).unwrap()[0].public_key();
        assert_eq!(find_public_keys(&[], &public).unwrap(), []);
        std::fs::write(&public, format!("\u{feff}# ann\r\n\r\n  {key} \r\n")).unwrap();
        assert_eq!(find_public_keys(&[], &public).unwrap(), std::slice::from_ref(&key));
        let both = [key.to_string(), public.display().to_string()];
        assert_eq!(find_public_keys(&both, &private).unwrap(), [key.clone(), key]);
    }

    #[tokio::test]
    async fn mixed_up_keys_are_explained_but_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let (private, public) = (dir.path().join("key"), dir.path().join("pub"));
        write_new_key(&private).await.unwrap();
        let key = read_private_keys(&private).unwrap().remove(0);
        let secret = key.to_secret_text();
        let refusal = |given: &str| find_public_keys(&[given.to_owned()], &public).unwrap_err().to_string();
        assert!(refusal(private.to_str().unwrap()).contains("holds a private key"));
        assert!(refusal(&secret).contains("into a file") && !refusal(&secret).contains(&secret));
        assert!(refusal(&key.public_key().to_string()[..50]).contains("mistyped"));
        std::fs::write(&public, &secret[..secret.len() - 1]).unwrap();
        let error = read_private_keys(&public).err().unwrap().to_string();
        assert!(error.contains("mistyped") && !error.contains(&secret[16..40]), "{error}");
        std::fs::write(&public, "").unwrap();
        assert!(find_public_keys(&[], &public).is_err(), "an empty file does not mean: in clear");
        std::fs::write(&public, key.public_key().to_string()).unwrap();
        assert!(read_private_keys(&public).err().unwrap().to_string().contains("holds a public key"));
    }
}
