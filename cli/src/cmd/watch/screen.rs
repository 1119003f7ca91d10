//! The terminal of `gfs top`. It is restored when this is dropped.

use std::io::{Read, Write};

use anyhow::Result;
use rustix::termios::{self, LocalModes, OptionalActions, Termios};

use crate::cmd::cluster::findings::Line;

/// Switches to the terminal's second screen, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

pub(super) struct Screen {
    /// The settings of the input before keys were read one by one; `None` if it is no terminal.
    usual: Option<Termios>,
}

impl Screen {
    pub(super) fn take_over() -> Result<Self> {
        let screen = Self { usual: termios::tcgetattr(std::io::stdin()).ok() };
        if let Some(mut settings) = screen.usual.clone() {
            settings.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
            termios::tcsetattr(std::io::stdin(), OptionalActions::Now, &settings)?;
        }
        write_now(ENTER)?;
        Ok(screen)
    }

    /// Waits for `q`; for ever, if the input ends.
    pub(super) async fn until_quit_key() {
        let read = || {
            std::io::stdin().lock().bytes().map_while(Result::ok).any(|key| key.eq_ignore_ascii_case(&b'q'))
        };
        if !tokio::task::spawn_blocking(read).await.unwrap_or(false) {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn draw(&self, lines: &[Line]) -> Result<()> {
        let size =
            termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 1);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()));
        let painted: Vec<String> = fit(lines, columns, rows).iter().map(Line::painted).collect();
        // Overwrite instead of clearing first, which would flicker.
        write_now(&format!("\x1b[H{}\x1b[K\x1b[J", painted.join("\x1b[K\n")))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        write_now(LEAVE).ok();
        if let Some(usual) = &self.usual {
            termios::tcsetattr(std::io::stdin(), OptionalActions::Flush, usual).ok();
        }
    }
}

fn write_now(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Breaks long lines at a space, and leaves out what is below the screen.
fn fit(lines: &[Line], columns: usize, rows: usize) -> Vec<Line> {
    let mut fitted = Vec::new();
    for line in lines {
        let mut rest = line.text.as_str();
        // The last column stays empty: terminals differ in where the cursor is after it.
        while let Some((end, _)) = rest.char_indices().nth(columns.max(2) - 1) {
            let cut = rest[..end].rfind(' ').filter(|at| *at > end / 2).unwrap_or(end);
            fitted.push(Line { text: rest[..cut].to_owned(), color: line.color });
            rest = rest[cut..].trim_start();
        }
        fitted.push(Line { text: rest.to_owned(), color: line.color });
    }
    if fitted.len() > rows {
        let hidden = fitted.len() - (rows - 1);
        fitted.truncate(rows - 1);
        fitted
            .push(Line::plain(format!("{hidden} more lines").chars().take(columns - 1).collect::<String>()));
    }
    fitted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit_any_terminal() {
        let lines = ["one two three four five", "", "ääääääääääääääääääää", "last"].map(Line::plain);
        let texts =
            |columns, rows| fit(&lines, columns, rows).into_iter().map(|line| line.text).collect::<Vec<_>>();
        assert_eq!(texts(16, 9), ["one two three", "four five", "", "äääääääääääääää", "äääää", "last"]);
        assert_eq!(texts(16, 3), ["one two three", "four five", "4 more lines"]);
        assert_eq!(texts(1, 2), ["o", ""]);
    }
}
