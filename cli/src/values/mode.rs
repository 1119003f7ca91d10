//! Modes of files: as `ls -l` shows them, and as `chmod` takes them.

/// The execute bits of all three classes: owner, group and others.
const EXECUTE: u32 = 0o111;
const MODE_MAX: u32 = 0o7777;

/// Formats a mode: `rwxr-s--t`.
pub(crate) fn show_mode(mode: u32) -> String {
    let mut text = String::new();
    // The position of each class, its special bit, and the letter for that bit.
    for (shift, special, letter) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let bits = mode >> shift;
        text.push(if bits & 4 == 0 { '-' } else { 'r' });
        text.push(if bits & 2 == 0 { '-' } else { 'w' });
        text.push(match (mode & special != 0, bits & 1 != 0) {
            (false, false) => '-',
            (false, true) => 'x',
            (true, false) => letter.to_ascii_uppercase(),
            (true, true) => letter,
        });
    }
    text
}

/// The argument of `chmod`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ModeChange {
    /// `755`
    Exactly(u32),
    /// `u+rwx,go-w`
    Steps(Vec<ModeStep>),
}

/// One change of a mode, such as `go-w`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ModeStep {
    /// The bits of the named classes. `None` if no class is named: the change then applies to all classes,
    /// except for the bits of the umask.
    classes_mask: Option<u32>,
    action: char,
    bits: PermissionSource,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PermissionSource {
    /// These bits in every class. `x_if_used` is `X`: execute, if the entry is a directory or somebody may
    /// execute it already.
    These { bits: u32, x_if_used: bool },
    /// The permissions that another class has already, as in `g=u`. The number is the shift of that class's
    /// bits in the mode.
    Of(u32),
}

impl ModeChange {
    /// Parses an octal mode, or changes separated by commas.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a mode: write 755, u+rwx or go-w,a+X");
        if text.starts_with(|first: char| first.is_ascii_digit()) {
            let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= MODE_MAX);
            return mode.map(Self::Exactly).ok_or_else(wrong);
        }
        let mut steps = Vec::new();
        for clause in text.split(',') {
            parse_clause(clause, &mut steps).ok_or_else(wrong)?;
        }
        Ok(Self::Steps(steps))
    }

    pub(crate) fn apply(&self, mode: u32, is_directory: bool, umask: u32) -> u32 {
        match self {
            Self::Exactly(mode) => *mode,
            Self::Steps(steps) => steps.iter().fold(mode, |mode, step| step.apply(mode, is_directory, umask)),
        }
    }
}

/// Reads `go-w` or `u+r-x`. `None` if the text is not a change of a mode.
fn parse_clause(clause: &str, steps: &mut Vec<ModeStep>) -> Option<()> {
    let start = clause.find(['+', '-', '='])?;
    let (classes, mut rest) = clause.split_at(start);
    let classes_mask = classes.chars().try_fold(0, |classes_mask, class| {
        Some(classes_mask | if class == 'a' { MODE_MAX } else { class_bits(class)? })
    })?;
    let classes_mask = (!classes.is_empty()).then_some(classes_mask);
    while let Some(action) = rest.chars().next() {
        let end = rest[1..].find(['+', '-', '=']).map_or(rest.len(), |end| end + 1);
        let bits = parse_bits(&rest[1..end])?;
        steps.push(ModeStep { classes_mask, action, bits });
        rest = &rest[end..];
    }
    Some(())
}

/// All bits of a class. The sticky bit counts as the special bit of the class "others".
fn class_bits(class: char) -> Option<u32> {
    match class {
        'u' => Some(0o4700),
        'g' => Some(0o2070),
        'o' => Some(0o1007),
        _ => None,
    }
}

fn parse_bits(letters: &str) -> Option<PermissionSource> {
    match letters {
        "u" => return Some(PermissionSource::Of(6)),
        "g" => return Some(PermissionSource::Of(3)),
        "o" => return Some(PermissionSource::Of(0)),
        _ => {}
    }
    let mut bits = 0;
    let mut x_if_used = false;
    for letter in letters.chars() {
        bits |= match letter {
            'r' => 0o444,
            'w' => 0o222,
            'x' => EXECUTE,
            's' => 0o6000,
            't' => 0o1000,
            'X' => {
                x_if_used = true;
                0
            }
            _ => return None,
        };
    }
    Some(PermissionSource::These { bits, x_if_used })
}

impl ModeStep {
    fn apply(self, mode: u32, is_directory: bool, umask: u32) -> u32 {
        let bits = match self.bits {
            PermissionSource::These { bits, x_if_used } => {
                let is_used = is_directory || mode & EXECUTE != 0;
                if x_if_used && is_used { bits | EXECUTE } else { bits }
            }
            PermissionSource::Of(shift) => (mode >> shift & 7) * EXECUTE,
        };
        let bits = bits & self.classes_mask.unwrap_or(!umask);
        match self.action {
            '+' => mode | bits,
            '-' => mode & !bits,
            _ => mode & !self.classes_mask.unwrap_or(MODE_MAX) | bits,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_shown_as_by_ls() {
        for (mode, text) in [
            (0o755, "rwxr-xr-x"),
            (0o640, "rw-r-----"),
            (0o1777, "rwxrwxrwt"),
            (0o4755, "rwsr-xr-x"),
            (0o6644, "rwSr-Sr--"),
            (0o1000, "--------T"),
        ] {
            assert_eq!(show_mode(mode), text);
        }
    }

    #[test]
    fn changes_work_as_in_gnu_chmod() {
        // The expected modes are those that GNU chmod sets under umask 022.
        for (change, before, after) in [
            ("644", 0o777, 0o644),
            ("04755", 0, 0o4755),
            ("u+rwx,go-w", 0o666, 0o744),
            ("+x", 0o644, 0o755),
            ("+w", 0o444, 0o644),
            ("a+w", 0o444, 0o666),
            ("-rwx", 0o777, 0o022),
            ("=r", 0o777, 0o444),
            ("a=", 0o7777, 0),
            ("g=u", 0o640, 0o660),
            ("o=g-w", 0o664, 0o664),
            ("u+r-x", 0o300, 0o600),
            ("u+s,o+t", 0o755, 0o5755),
            ("g+s,+t", 0o755, 0o3755),
            ("go=", 0o7777, 0o4700),
            ("a+X", 0o644, 0o644),
            ("a+X", 0o744, 0o755),
        ] {
            let changed = ModeChange::parse(change).unwrap().apply(before, false, 0o022);
            assert_eq!(changed, after, "{change}: {before:o} became {changed:o}, not {after:o}");
        }
        assert_eq!(ModeChange::parse("a+X").unwrap().apply(0o644, true, 0), 0o755);
    }

    #[test]
    fn invalid_modes_are_refused() {
        for text in ["", "8", "77777", "rwx", "u", "u+q", "z+r", "u+rwx,", "755,u+x", "u+ug"] {
            assert!(ModeChange::parse(text).is_err(), "{text}");
        }
    }
}
