//! Reads tokens and invitations from the user. They are never arguments, which `ps` shows to everybody.

use std::ffi::OsString;
use std::io::{BufRead, IsTerminal, Write};

use anyhow::Result;
use gfs_client::fs::{Invitation, Token};
use rustix::termios::{self, LocalModes, OptionalActions};

use crate::exit::{Interrupted, usage_error};
use crate::signal::StopSignal;

/// More input than any token or invitation has, with comments around it.
const INPUT_BYTES_MAX: u64 = 64 << 10;

/// Refuses a command line that contains a token or an invitation. The error does not show the secret.
pub(crate) fn refuse_secret_arguments(arguments: &[OsString]) -> Result<()> {
    let mut values = arguments.iter().filter_map(|argument| argument.to_str()?.rsplit('=').next());
    if values.any(|value| Token::parse(value).is_ok() || Invitation::parse(value).is_ok()) {
        return Err(usage_error(
            "other users can see the arguments of a command: leave the token or invitation out, and paste it when \
             `gfs login` or --invited asks for it, or give the name of a file that has it",
        ));
    }
    Ok(())
}

/// The first line that is neither empty nor a comment; empty if there is none.
pub(crate) fn first_line(input: impl BufRead) -> std::io::Result<String> {
    for line in input.take(INPUT_BYTES_MAX).lines() {
        let line = line?;
        let text = line.trim_start_matches('\u{feff}').split('#').next().unwrap_or_default().trim();
        if !text.is_empty() {
            return Ok(text.to_owned());
        }
    }
    Ok(String::new())
}

/// Reads a line of the standard input. On a terminal, prints the question first and hides what the user types.
pub(crate) async fn ask_without_echo(question: &str) -> Result<String> {
    let input = std::io::stdin();
    let read = || tokio::task::spawn_blocking(|| first_line(std::io::stdin().lock()));
    if !input.is_terminal() {
        return Ok(read().await??);
    }
    // Ctrl-C must not leave the terminal without its echo.
    let mut stop = StopSignal::listen()?;
    let usual = termios::tcgetattr(&input)?;
    let mut silent = usual.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    termios::tcsetattr(&input, OptionalActions::Now, &silent)?;
    write!(std::io::stderr(), "{question} (it is not shown): ").ok();
    let answer = tokio::select! {
        answer = read() => Some(answer),
        () = stop.wait() => None,
    };
    termios::tcsetattr(&input, OptionalActions::Now, &usual)?;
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
    fn comments_and_line_ends_are_not_part_of_a_secret() {
        assert_eq!(first_line("\u{feff}# ann\r\n\r\n abc # x\r\nd".as_bytes()).unwrap(), "abc");
        assert_eq!(first_line("".as_bytes()).unwrap(), "");
    }
}
