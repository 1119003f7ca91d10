//! What programs have done with one file, and what others may see of it. `docs/use/mount.md` has the rules for users.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, bail};

/// After this time other hosts see what was stored, also through descriptors that stay open. Attributes are at most a second
/// old; the rest is for the call that fetches them.
const SOON: Duration = Duration::from_millis(1500);
/// Two changes with at least this pause between them have different times.
const TICK: Duration = Duration::from_millis(40);
/// The masters give times in milliseconds.
const MILLISECOND: u128 = 1_000_000;
/// Number of looks at the times to remember.
const LOOKS: usize = 50;

/// A call that shows something: when it was made, and on which mount.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Look {
    pub(crate) mount: usize,
    /// How much later than promised a cache may expire, because the machine is busy.
    pub(crate) delay: Duration,
    /// When the call began that opened the descriptor; `None` for a call that names a path.
    pub(crate) opened: Option<Instant>,
    pub(crate) began: Instant,
    pub(crate) ended: Instant,
}

/// When a program has changed something.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) mount: usize,
    pub(crate) began: Instant,
    /// `None` while the call runs, and after a failure: the change may happen at any time.
    pub(crate) returned: Option<Instant>,
    /// When the next `fsync` or `close` had returned.
    pub(crate) stored: Option<Instant>,
}

impl Span {
    pub(crate) fn begin(mount: usize) -> Self {
        Self { mount, began: Instant::now(), returned: None, stored: None }
    }
    /// Whether a look must show this change, or a later one.
    pub(crate) fn must_be_seen(&self, look: &Look) -> bool {
        let is_own = self.mount == look.mount && self.returned.is_some_and(|at| at <= look.began);
        let was_opened = look.opened.is_some_and(|opened| self.stored.is_some_and(|at| at <= opened));
        is_own || was_opened || self.stored.is_some_and(|at| at + SOON + look.delay <= look.began)
    }
    /// Whether a look can't show anything from before this change, nor anything that it does later.
    fn is_over(&self, look: &Look) -> bool {
        self.returned.is_some() && self.must_be_seen(&Look { opened: None, ..*look })
    }
}

/// What a program has changed.
#[derive(Clone, Debug)]
pub(crate) enum Effect {
    /// Bytes from this position on.
    Write(usize, Vec<u8>),
    /// The file has no bytes from this position on.
    Cut(usize),
    /// Mode, links, or a time that the program has chosen.
    Attributes(Option<SystemTime>),
}

impl Effect {
    /// What the file has at a position since this change: `None` if the change is elsewhere, `Some(None)` if there is nothing.
    fn at(&self, position: usize) -> Option<Option<u8>> {
        match self {
            Self::Write(start, bytes) => {
                position.checked_sub(*start).and_then(|at| bytes.get(at)).copied().map(Some)
            }
            Self::Cut(start) => (position >= *start).then_some(None),
            Self::Attributes(_) => None,
        }
    }
}

/// The times of a file as a program has seen them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Times {
    pub(crate) modified: SystemTime,
    pub(crate) changed: SystemTime,
}

/// All changes of one file. Only one program at a time changes bytes, so that their order is known.
#[derive(Debug)]
pub(crate) struct History {
    changes: Vec<(Span, Effect)>,
    looks: Vec<(Look, Times)>,
    /// The length after the last change.
    pub(crate) length: usize,
}

impl History {
    /// A new file, which was closed a moment ago.
    pub(crate) fn new(mount: usize) -> Self {
        let now = Instant::now();
        let span = Span { mount, began: now, returned: Some(now), stored: Some(now) };
        Self { changes: vec![(span, Effect::Cut(0))], looks: Vec::new(), length: 0 }
    }

    /// Notes that a program begins a change. Returns its number.
    pub(crate) fn begin(&mut self, mount: usize, effect: Effect) -> usize {
        self.changes.push((Span::begin(mount), effect));
        self.changes.len() - 1
    }
    /// Notes that the change has succeeded.
    pub(crate) fn returned(&mut self, number: usize) {
        let Some((span, effect)) = self.changes.get_mut(number) else { return };
        span.returned = Some(Instant::now());
        match effect {
            Effect::Write(start, bytes) => self.length = self.length.max(*start + bytes.len()),
            Effect::Cut(start) => self.length = self.length.min(*start),
            // Attributes reach the masters without `fsync`.
            Effect::Attributes(_) => span.stored = Some(Instant::now() + TICK * 5),
        }
    }
    /// Notes that `fsync` or `close` has returned on a mount.
    pub(crate) fn stored(&mut self, mount: usize) {
        let all = self.changes.iter_mut().map(|(span, _)| span);
        for span in all.filter(|span| span.mount == mount && span.returned.is_some() && span.stored.is_none())
        {
            span.stored = Some(Instant::now());
        }
    }
    /// Notes that `fsync` has failed on a mount: all changes since the last good one may have happened or not.
    pub(crate) fn failed(&mut self, mount: usize) {
        let all = self.changes.iter_mut().map(|(span, _)| span);
        for span in all.filter(|span| span.mount == mount && span.stored.is_none()) {
            span.returned = None;
        }
    }

    /// Judges what a program has read from a position on. If it got less than it wanted, the file ended there.
    pub(crate) fn check_bytes(&self, look: &Look, start: usize, wanted: usize, seen: &[u8]) -> Result<()> {
        for index in 0..wanted {
            let value = seen.get(index).copied();
            let position = start + index;
            if value == Some(0) && self.is_end_moving_over(look, position) {
                continue;
            }
            self.check_one(look, position, &format!("{value:?}"), |there| there == value)?;
        }
        Ok(())
    }
    /// Whether a look may find the file with and without a byte at this position. The kernel's cache can show a zero there.
    fn is_end_moving_over(&self, look: &Look, position: usize) -> bool {
        let may_see =
            |has_byte: bool| self.check_one(look, position, "", |there| there.is_some() == has_byte);
        may_see(true).is_ok() && may_see(false).is_ok()
    }
    /// Judges a length that a program has seen.
    pub(crate) fn check_length(&self, look: &Look, length: usize) -> Result<()> {
        if let Some(last) = length.checked_sub(1) {
            self.check_one(look, last, &format!("length {length}"), |there| there.is_some())?;
        }
        self.check_one(look, length, &format!("length {length}"), |there| there.is_none())
    }
    fn check_one(
        &self,
        look: &Look,
        position: usize,
        seen: &str,
        matches: impl Fn(Option<u8>) -> bool,
    ) -> Result<()> {
        let here = || self.changes.iter().filter(|(_, effect)| effect.at(position).is_some());
        let newest = here().filter(|(span, _)| span.must_be_seen(look)).map(|(span, _)| span.began).max();
        let is_allowed = |(span, effect): &(Span, Effect)| {
            let is_outdated = newest.is_some_and(|newest| span.returned.is_some_and(|at| at < newest));
            span.began < look.ended && !is_outdated && effect.at(position).is_some_and(&matches)
        };
        if here().any(is_allowed) {
            return Ok(());
        }
        let ago = |at: Option<Instant>| at.map(|at| look.began.saturating_duration_since(at).as_millis());
        let last = here().rfind(|(span, _)| Some(span.began) == newest);
        let last = last.map(|(span, effect)| {
            format!(
                "{:?} by mount {}, returned {:?} ms before, stored {:?} ms before",
                effect.at(position),
                span.mount,
                ago(span.returned),
                ago(span.stored)
            )
        });
        let opened = ago(look.opened);
        bail!(
            "mount {} sees {seen} at {position} through a descriptor opened {opened:?} ms before; it must see {last:?}",
            look.mount
        )
    }

    /// Judges the times that a program has seen.
    pub(crate) fn check_times(&mut self, look: &Look, times: Times) -> Result<()> {
        let chosen = |time: SystemTime| {
            self.changes
                .iter()
                .any(|(_, effect)| matches!(effect, Effect::Attributes(Some(set)) if *set == time))
        };
        for time in [times.modified, times.changed] {
            let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            if since.as_nanos() % MILLISECOND != 0 && !chosen(time) {
                bail!("mount {} sees a time that the masters have not given: {since:?}", look.mount);
            }
        }
        for (before, old) in self.looks.iter().filter(|(before, _)| before.mount == look.mount) {
            self.compare((before, *old), (look, times))?;
        }
        if self.looks.len() >= LOOKS {
            self.looks.remove(0);
        }
        self.looks.push((*look, times));
        Ok(())
    }
    fn compare(&self, (before, old): (&Look, Times), (after, new): (&Look, Times)) -> Result<()> {
        if before.ended > after.began {
            return Ok(());
        }
        let is_between = |span: &Span| !span.is_over(before) && span.began < after.ended;
        let between: Vec<&(Span, Effect)> =
            self.changes.iter().filter(|(span, _)| is_between(span)).collect();
        let pause = (after.began - before.ended).as_millis();
        if between.is_empty() && old != new {
            bail!(
                "mount {}: times change without a change, within {pause} ms: {old:?}, {new:?}",
                after.mount
            );
        }
        let is_new = |(span, _): &&(Span, Effect)| {
            span.mount == after.mount
                && span.began >= before.ended + TICK
                && span.returned.is_some_and(|at| at <= after.began)
        };
        if self.changes.iter().any(|change| is_new(&change)) && new.changed <= old.changed {
            bail!("mount {}: a change leaves the time as it was: {old:?}, {new:?}", after.mount);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes one byte at the given times in milliseconds.
    fn write(history: &mut History, start: Instant, times: [u64; 3], byte: u8) {
        let at = |millis| start + Duration::from_millis(millis);
        let span =
            Span { mount: 0, began: at(times[0]), returned: Some(at(times[1])), stored: Some(at(times[2])) };
        history.changes.push((span, Effect::Write(0, vec![byte])));
    }

    #[test]
    fn old_bytes_are_allowed_for_a_moment_on_open_descriptors_only() {
        let mut history = History::new(0);
        let start = Instant::now();
        write(&mut history, start, [10, 20, 30], 1);
        write(&mut history, start, [3000, 3010, 3020], 2);
        let sees = |mount, opened, began, byte: &[u8]| {
            let at = |millis| start + Duration::from_millis(millis);
            let look = Look {
                mount,
                delay: Duration::ZERO,
                opened: Some(at(opened)),
                began: at(began),
                ended: at(began + 1),
            };
            history.check_bytes(&look, 0, 1, byte).is_ok()
        };
        assert!(sees(1, 100, 200, &[1]) && !sees(1, 100, 200, &[2]) && !sees(1, 100, 200, &[]));
        assert!(sees(1, 100, 3005, &[1]) && sees(1, 100, 3005, &[2]));
        assert!(sees(1, 100, 4000, &[1]) && !sees(1, 100, 4600, &[1]));
        assert!(!sees(1, 3020, 3021, &[1]) && sees(1, 3020, 3021, &[2]));
        assert!(
            sees(1, 5, 25, &[0]) && !sees(1, 100, 200, &[0]) && !sees(1, 100, 3005, &[0]),
            "zeros only at a moving end"
        );
        assert!(!sees(0, 100, 3015, &[1]), "own changes are seen at once");
    }

    #[test]
    fn times_move_with_changes_only() {
        let mut history = History::new(0);
        let start = Instant::now() + SOON;
        let at = |millis| start + Duration::from_millis(millis);
        let times = |millis| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
            Times { modified: time, changed: time }
        };
        let look = |began| Look {
            mount: 0,
            delay: Duration::ZERO,
            opened: None,
            began: at(began),
            ended: at(began + 1),
        };
        history.check_times(&look(0), times(5)).unwrap();
        history.check_times(&look(10), times(5)).unwrap();
        assert!(history.check_times(&look(20), times(6)).is_err());
        write(&mut history, start, [100, 110, 120], 1);
        assert!(history.check_times(&look(200), times(5)).is_err());
        history.check_times(&look(200), times(9)).unwrap();
        let odd = SystemTime::UNIX_EPOCH + Duration::from_nanos(7_000_001);
        assert!(history.check_times(&look(300), Times { modified: odd, changed: odd }).is_err());
    }
}
