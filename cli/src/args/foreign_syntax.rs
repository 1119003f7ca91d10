//! Accepts arguments that people and programs use from habit: `gfs find -name`, with one dash as in `find`,
//! the flags that `mount` adds to `gfs mount`, and MinIO's `server /data`.

use std::ffi::{OsStr, OsString};

/// The flags that can stand before the command and take a value.
const WITH_VALUE: [&str; 5] = ["--masters", "--config", "--timeout", "--read-from", "--token-file"];
/// Options of `find` that `gfs find` has as long flags, with two dashes.
const WORDS: [&str; 6] = ["-name", "-type", "-size", "-newer", "-maxdepth", "-print0"];

/// Returns the arguments in the form that clap expects: with two dashes for `gfs find`, and without the flags
/// that `mount` adds.
pub(crate) fn normalize_arguments(args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut args = translate_minio_server(strip_mount_helper_flags(args.collect()));
    let mut command = 1;
    while let Some(arg) = args.get(command).and_then(|arg| arg.to_str()).filter(|arg| arg.starts_with('-')) {
        command += if WITH_VALUE.contains(&arg) { 2 } else { 1 };
    }
    if args.get(command).is_none_or(|command| command != "find") {
        return args;
    }
    for at in command + 1..args.len() {
        if WORDS.iter().any(|word| args[at] == *word) {
            args[at] = format!("-{}", args[at].display()).into();
        } else if let Some((flag, time)) =
            args.get(at + 1).and_then(|value| translate_age_flag(&args[at], value))
        {
            (args[at], args[at + 1]) = (flag.into(), time.into());
        }
    }
    args
}

/// The flag and value of `gfs find` for `-mtime -7`, `-mtime +30` or `-mmin -5`.
fn translate_age_flag(word: &OsStr, value: &OsStr) -> Option<(&'static str, String)> {
    // `find` rounds days down: a file that is 30.5 days old does not match +30.
    let (unit, rounded) = match word.to_str()? {
        "-mtime" => ("d", 1),
        "-mmin" => ("min", 0),
        _ => return None,
    };
    let (sign, count) = value.to_str()?.split_at_checked(1)?;
    let count: u64 = count.parse().ok()?;
    match sign {
        "-" => Some(("--newer", format!("{count}{unit}"))),
        "+" => Some(("--older", format!("{}{unit}", count.checked_add(rounded)?))),
        _ => None,
    }
}

/// Turns `[minio] server DIR ..` into `single DIR ..`. The commands of `gfs server` have a plain word in that place.
fn translate_minio_server(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let is_at = |at: usize, word: &str| arguments.get(at).is_some_and(|found| found == word);
    let is_path_or_flag = |word: &str| {
        word.contains(['/', '{']) || word == "data" || (word.starts_with("--") && word != "--help")
    };
    let has_flag_of_minio = || {
        let mut names = arguments.iter().filter_map(|word| word.to_str()?.split('=').next());
        names.any(|name| ["--address", "--console-address", "--certs-dir"].contains(&name))
    };
    if is_at(1, "minio") && is_at(2, "server") {
        arguments.splice(1..3, ["single".into()]);
    } else if is_at(1, "server")
        && (arguments.get(2).and_then(|word| word.to_str()).is_some_and(is_path_or_flag)
            || has_flag_of_minio())
    {
        arguments[1] = "single".into();
    }
    arguments
}

/// Removes the flags that `mount` adds when it runs `gfs mount --background` through `mount.gfs`.
fn strip_mount_helper_flags(mut arguments: Vec<OsString>) -> Vec<OsString> {
    // -n: no entry in /etc/mtab, -s: ignore unknown options, -v: say more.
    if arguments.get(1).is_some_and(|word| word == "mount")
        && arguments.iter().any(|word| word == "--background")
    {
        arguments.retain(|word| !["-n", "-s", "-v"].iter().any(|flag| word == flag));
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_flags_of_find_may_have_one_dash() {
        let translated = |line: &str| {
            let args = normalize_arguments(line.split(' ').map(OsString::from));
            args.iter().map(|arg| arg.to_str().unwrap()).collect::<Vec<_>>().join(" ")
        };
        for (typed, meant) in [
            ("gfs find / -name *.log -type f", "gfs find / --name *.log --type f"),
            ("gfs --read-from shadow find / -name x", "gfs --read-from shadow find / --name x"),
            ("gfs --masters find find -maxdepth 1 -l", "gfs --masters find find --maxdepth 1 -l"),
            ("gfs find /a -mtime +30 -type f", "gfs find /a --older 31d --type f"),
            ("gfs find -mtime -7 -mmin +5", "gfs find --newer 7d --older 5min"),
            ("gfs find -mtime 7", "gfs find -mtime 7"),
            ("gfs --json ls -name", "gfs --json ls -name"),
            ("gfs", "gfs"),
        ] {
            assert_eq!(translated(typed), meant);
        }
    }
}
