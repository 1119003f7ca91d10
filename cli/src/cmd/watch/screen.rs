//! The terminal of `gfs top`. It is restored when this is dropped.

use std::collections::BTreeSet;
use std::io::{Read, Write};

use anyhow::Result;
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process};
use rustix::termios::{self, LocalModes, OptionalActions, Termios};
use tokio::signal::unix::{SignalKind, signal};

use crate::cmd::cluster::health_checks::Line;

/// Switches to the terminal's second screen, and hides the cursor.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// The lines of one overview.
#[derive(Default)]
pub(super) struct Picture {
    pub(super) findings: Vec<Line>,
    /// If the screen is short, those without a color give way.
    pub(super) details: Vec<Line>,
}

pub(super) struct Screen {
    /// The settings of the input before keys were read one by one; `None` if it is no terminal.
    usual: Option<Termios>,
    shown: Mutex<Picture>,
}

impl Screen {
    pub(super) fn take_over() -> Result<Self> {
        let screen = Self { usual: termios::tcgetattr(std::io::stdin()).ok(), shown: Mutex::default() };
        screen.enter()?;
        Ok(screen)
    }

    fn enter(&self) -> Result<()> {
        if let Some(mut settings) = self.usual.clone() {
            settings.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
            termios::tcsetattr(std::io::stdin(), OptionalActions::Now, &settings)?;
        }
        write_now(ENTER)
    }

    fn leave(&self) {
        write_now(LEAVE).ok();
        if let Some(usual) = &self.usual {
            termios::tcsetattr(std::io::stdin(), OptionalActions::Flush, usual).ok();
        }
    }

    /// Waits for `q` or Ctrl-\. Meanwhile Ctrl-Z gives the terminal back until the program goes on.
    pub(super) async fn until_quit(&self) -> Result<()> {
        let mut suspend = signal(SignalKind::from_raw(Signal::TSTP.as_raw()))?;
        let mut quit = signal(SignalKind::quit())?;
        let mut key = std::pin::pin!(Self::until_quit_key());
        loop {
            tokio::select! {
                () = &mut key => return Ok(()),
                _ = quit.recv() => return Ok(()),
                _ = suspend.recv() => {}
            }
            self.leave();
            // This returns after `fg`.
            kill_process(getpid(), Signal::STOP)?;
            self.enter()?;
            self.draw()?;
        }
    }

    /// Waits for `q`; for ever, if the input ends.
    async fn until_quit_key() {
        let read = || {
            std::io::stdin().lock().bytes().map_while(Result::ok).any(|key| key.eq_ignore_ascii_case(&b'q'))
        };
        if !tokio::task::spawn_blocking(read).await.unwrap_or(false) {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn show(&self, picture: Picture) -> Result<()> {
        *self.shown.lock() = picture;
        self.draw()
    }

    fn draw(&self) -> Result<()> {
        let size =
            termios::tcgetwinsize(std::io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 1);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()));
        let painted: Vec<String> = fit(&self.shown.lock(), columns, rows).iter().map(Line::painted).collect();
        // Overwrite instead of clearing first, which would flicker.
        write_now(&format!("\x1b[H{}\x1b[K\x1b[J", painted.join("\x1b[K\n")))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.leave();
    }
}

fn write_now(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Breaks long lines at a space.
fn wrap(lines: &[Line], columns: usize) -> Vec<Line> {
    let mut wrapped = Vec::new();
    for line in lines {
        let mut rest = line.text.as_str();
        // The last column stays empty: terminals differ in where the cursor is after it.
        while let Some((end, _)) = rest.char_indices().nth(columns.max(2) - 1) {
            let cut = rest[..end].rfind(' ').filter(|at| *at > end / 2).unwrap_or(end);
            wrapped.push(Line { text: rest[..cut].to_owned(), color: line.color });
            rest = rest[cut..].trim_start();
        }
        wrapped.push(Line { text: rest.to_owned(), color: line.color });
    }
    wrapped
}

/// Leaves out what the screen has no room for: first the healthy details, from the end.
fn fit(picture: &Picture, columns: usize, rows: usize) -> Vec<Line> {
    let (mut fitted, details) = (wrap(&picture.findings, columns), wrap(&picture.details, columns));
    let count = fitted.len() + details.len();
    let hidden = if count > rows { count - (rows - 1) } else { 0 };
    // The line above a server with a fault may be the heading of its table.
    let is_healthy = |at: &usize| details[*at..].iter().take(2).all(|line| line.color.is_none());
    let left_out: BTreeSet<usize> = (0..details.len()).rev().filter(is_healthy).take(hidden).collect();
    fitted.extend(
        details.into_iter().enumerate().filter(|(at, _)| !left_out.contains(at)).map(|(_, line)| line),
    );
    if hidden > 0 {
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
        let picture = Picture { findings: lines.into(), details: Vec::new() };
        let texts = |columns, rows| {
            fit(&picture, columns, rows).into_iter().map(|line| line.text).collect::<Vec<_>>()
        };
        assert_eq!(texts(16, 9), ["one two three", "four five", "", "äääääääääääääää", "äääää", "last"]);
        assert_eq!(texts(16, 3), ["one two three", "four five", "4 more lines"]);
        assert_eq!(texts(1, 2), ["o", ""]);
    }

    #[test]
    fn healthy_rows_give_way_to_unwell_ones() {
        let mut details = ["traffic", "m1", "mount", "heading", "s4", "s1"].map(Line::plain);
        details[4].color = Some(gfs_client::fs::Color::Yellow);
        let picture = Picture { findings: vec![Line::plain("advice")], details: details.into() };
        let texts: Vec<_> = fit(&picture, 80, 5).into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["advice", "traffic", "heading", "s4", "3 more lines"]);
    }
}
