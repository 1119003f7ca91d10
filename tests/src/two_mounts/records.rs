//! Records that programs append to one file.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::history::{Look, Span};

/// Length of a record.
pub(crate) const BYTES: usize = 100;

/// The records of one file, by the program that has appended them and their number.
#[derive(Debug, Default)]
pub(crate) struct Records {
    records: BTreeMap<(usize, usize), Span>,
}

impl Records {
    /// Notes that a program appends its next record. Returns the record's number and its text.
    pub(crate) fn begin(&mut self, mount: usize, program: usize) -> (usize, String) {
        let number = self.records.range((program, 0)..(program + 1, 0)).count();
        self.records.insert((program, number), Span::begin(mount));
        let name = format!("{program} {number} ");
        (number, format!("{name}{}\n", "x".repeat(BYTES - name.len() - 1)))
    }
    /// Notes that a record was accepted. `is_stored` if the file was opened with `O_SYNC`.
    pub(crate) fn returned(&mut self, record: (usize, usize), is_stored: bool) {
        if let Some(span) = self.records.get_mut(&record) {
            span.returned = Some(Instant::now());
            span.stored = span.returned.filter(|_| is_stored);
        }
    }
    /// Notes that `fsync` or `close` has returned, or has failed, on a mount. The call has stored the records that were
    /// accepted before it `began`.
    pub(crate) fn synced(&mut self, mount: usize, began: Instant, is_stored: bool) {
        for span in self.records.values_mut().filter(|span| span.mount == mount && span.stored.is_none()) {
            let now = span.returned.filter(|at| *at <= began).map(|_| Instant::now());
            if is_stored { span.stored = now } else { span.returned = None }
        }
    }

    /// Judges a length that a program has seen.
    pub(crate) fn check_length(&self, look: &Look, length: usize) -> Result<()> {
        let least = self.records.values().filter(|span| span.must_be_seen(look)).count();
        let most = self.records.values().filter(|span| span.began < look.ended).count();
        ensure!(
            length.is_multiple_of(BYTES) && (least..=most).contains(&(length / BYTES)),
            "mount {} sees {length} bytes; there are {least} to {most} records of {BYTES} bytes",
            look.mount
        );
        Ok(())
    }
    /// Judges the whole content of the file as a program has read it.
    pub(crate) fn check(&self, look: &Look, content: &[u8]) -> Result<()> {
        self.check_length(look, content.len())?;
        let mut next: BTreeMap<usize, usize> = BTreeMap::new();
        let mut found = BTreeMap::new();
        for (index, line) in content.chunks(BYTES).enumerate() {
            let text = String::from_utf8_lossy(line);
            let mut words = text.split(' ').map(str::parse::<usize>);
            let record = words.next().and_then(Result::ok).zip(words.next().and_then(Result::ok));
            let record = record.filter(|_| text.ends_with("x\n") && text.matches('\n').count() == 1);
            let (program, number) = record.with_context(|| format!("record {index} is damaged: {text:?}"))?;
            ensure!(self.records.contains_key(&(program, number)), "nobody has appended {text:?}");
            let least = next.insert(program, number + 1).unwrap_or(0);
            ensure!(number >= least, "record {number} of program {program} comes after {}", least - 1);
            found.insert((program, number), index);
        }
        let lost =
            self.records.iter().find(|(record, span)| span.must_be_seen(look) && !found.contains_key(record));
        ensure!(lost.is_none(), "mount {} does not see a record: {lost:?}, {look:?}", look.mount);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_and_swapped_records_are_found() {
        let mut records = Records::default();
        let texts: Vec<String> = (0..3)
            .map(|_| {
                let (number, text) = records.begin(0, 5);
                records.returned((5, number), false);
                text
            })
            .collect();
        let now = Instant::now();
        let look = |mount| Look {
            mount,
            delay: std::time::Duration::ZERO,
            opened: Some(now),
            began: now,
            ended: now,
        };
        let check = |mount, order: &[usize]| {
            let content: String = order.iter().map(|index| texts[*index].as_str()).collect();
            records.check(&look(mount), content.as_bytes()).is_ok()
        };
        assert!(check(0, &[0, 1, 2]) && check(1, &[0]) && check(1, &[]));
        assert!(!check(0, &[0, 1]) && !check(1, &[0, 0]) && !check(1, &[1, 0]));
        assert!(records.check(&look(1), &texts[0].as_bytes()[1..]).is_err());
    }
}
