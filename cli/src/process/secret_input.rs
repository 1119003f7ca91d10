//! Reads tokens and invitations from the user. They are never arguments, which `ps` shows to everybody.

use std::ffi::OsString;
use std::io::{BufRead, IsTerminal, Write};

use anyhow::Result;
use gfs_client::fs::{Invitation, Token};
use gfs_proto::access::SecretLines;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{self, LocalModes, OptionalActions};

use crate::exit::{Interrupted, usage_error};
use crate::process::stop_signal::StopSignal;

/// More input than any token or invitation has, with comments around it.
const INPUT_BYTES_MAX: u64 = 64 << 10;
/// The lines of a pasted text arrive within this time of each other.
const PASTE_GAP: Timespec = Timespec { tv_sec: 0, tv_nsec: 300_000_000 };

/// Refuses a command line that contains a token or an invitation. The error does not show the secret.
pub(crate) fn refuse_secret_arguments(arguments: &[OsString]) -> Result<()> {
    let mut values = arguments.iter().filter_map(|argument| argument.to_str()?.rsplit('=').next());
    if values.any(|value| Token::parse(value).is_ok() || Invitation::parse(value).is_ok()) {
        return Err(usage_error(
            "don't put a token or an invitation on the command line, where other users can see it. Paste it when \
             `gfs login` or --invited asks for it, or give the name of a file that contains it",
        ));
    }
    Ok(())
}

/// The first line that is neither empty nor a comment, with the further lines of a wrapped secret; empty if there is
/// none. Reads no further, because a pipe may stay open. `wants_rest` gets each line after which a secret is incomplete.
fn read_secret(input: impl BufRead, mut wants_rest: impl FnMut(&str) -> bool) -> std::io::Result<String> {
    let mut secret = SecretLines::default();
    for line in input.take(INPUT_BYTES_MAX).split(b'\n') {
        // `add` drops the zero bytes of UTF-16.
        let line = String::from_utf8_lossy(&line?).into_owned();
        if !secret.add(&line) || !(secret.text().is_empty() || secret.is_cut_off() && wants_rest(&line)) {
            break;
        }
    }
    Ok(secret.text().to_owned())
}

/// The first line that is neither empty nor a comment, without spaces; empty if there is none.
pub(crate) fn first_line(input: impl BufRead) -> std::io::Result<String> {
    read_secret(input, |_| false)
}

/// Reads a secret from a standard input that is no terminal. Blocks on that input.
pub(crate) fn read_piped() -> std::io::Result<String> {
    read_secret(std::io::stdin().lock(), |_| true)
}

/// On a terminal, an empty line ends an incomplete secret. Says so if the user may be waiting.
fn wants_rest_from_terminal(line: &str) -> bool {
    let input = std::io::stdin();
    let has_more =
        poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&PASTE_GAP)).is_ok_and(|ready| ready > 0);
    let is_empty = line.trim().is_empty();
    if !has_more && !is_empty {
        write!(std::io::stderr(), "\nPaste the rest, if there is more, and press Enter: ").ok();
    }
    has_more || !is_empty
}

/// Reads a secret from the standard input. On a terminal, prints the question first and hides what the user types.
pub(crate) async fn ask_without_echo(question: &str) -> Result<String> {
    let input = std::io::stdin();
    let read = |wants_rest: fn(&str) -> bool| {
        tokio::task::spawn_blocking(move || read_secret(std::io::stdin().lock(), wants_rest))
    };
    if !input.is_terminal() {
        return Ok(read(|_| true).await??);
    }
    // Ctrl-C must not leave the terminal without its echo.
    let mut stop = StopSignal::listen()?;
    let usual = termios::tcgetattr(&input)?;
    let mut silent = usual.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    termios::tcsetattr(&input, OptionalActions::Now, &silent)?;
    write!(std::io::stderr(), "{question} (it is not shown): ").ok();
    let answer = tokio::select! {
        answer = read(wants_rest_from_terminal) => Some(answer),
        () = stop.wait() => None,
    };
    // Discard further pasted lines: the shell would run them.
    termios::tcsetattr(&input, OptionalActions::Flush, &usual)?;
    writeln!(std::io::stderr()).ok();
    Ok(answer.ok_or(Interrupted)???)
}

#[cfg(test)]
mod tests {
    use gfs_proto::pb::ClusterContact;

    use super::*;

    #[test]
    fn secret_as_an_argument_is_refused_and_not_shown() {
        let contact = ClusterContact { masters: vec!["a:1".into()], authorities: vec![vec![1].into()] };
        let token = Token::generate().unwrap().with_contact(&contact).to_text();
        let invitation = Invitation::generate().unwrap().with_contact(&contact).to_text();
        for argument in [token.clone(), format!("--invited={invitation}")] {
            let error = refuse_secret_arguments(&["gfs".into(), argument.into()]).unwrap_err().to_string();
            assert!(!error.contains(&token) && !error.contains(&invitation), "{error}");
        }
        refuse_secret_arguments(&["gfs".into(), "gfs-token-of-ann".into()]).unwrap();
    }

    #[test]
    fn wrapped_secret_is_read_to_its_end_and_no_further() {
        let token = Token::generate().unwrap().to_text();
        let text = format!("\u{feff}# ann\r\n{}\r\n{}\r\n", &token[..30], &token[30..]);
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_secret(&utf16[..], |_| true).unwrap(), token);
        let text = text + "next";
        let mut input = text.as_bytes();
        assert_eq!((read_secret(&mut input, |_| true).unwrap(), input), (token, &b"next"[..]));
    }

    #[test]
    fn comments_and_line_ends_are_not_part_of_a_secret() {
        assert_eq!(first_line("\u{feff}# ann\r\n\r\n abc # x\r\nd".as_bytes()).unwrap(), "abc");
        assert_eq!(first_line("".as_bytes()).unwrap(), "");
    }
}
