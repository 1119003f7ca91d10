//! The corpora in `fuzz/corpus/TARGET.hex`: small sets of inputs that cover all code that fuzzing has reached.
//!
//! Each line is one input in hexadecimal, as a failing target prints it. A comment may follow after `#`.

use std::io;
use std::path::{Path, PathBuf};

use crate::hex;

fn corpus_file(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(format!("{target}.hex"))
}

/// The inputs of a target's corpus in the order of its lines; empty if the target has no corpus.
///
/// # Panics
/// If a line is not hexadecimal.
pub fn corpus(target: &str) -> Vec<Vec<u8>> {
    let text = std::fs::read_to_string(corpus_file(target)).unwrap_or_default();
    let inputs: Vec<Vec<u8>> = text.lines().map_while(parse_line).collect();
    let line = inputs.len() + 1;
    assert!(line > text.lines().count(), "line {line} of fuzz/corpus/{target}.hex is not hexadecimal");
    inputs
}

fn parse_line(line: &str) -> Option<Vec<u8>> {
    let digits = line.split('#').next()?.trim();
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}

/// Makes `directory` anew, with one file for each input of a target's corpus, as libFuzzer reads them.
///
/// # Errors
/// The directory can't be written.
pub fn unpack_corpus(target: &str, directory: &Path) -> io::Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    std::fs::create_dir_all(directory)?;
    let mut inputs = corpus(target).into_iter().zip(1_u32..);
    inputs.try_for_each(|(input, line)| std::fs::write(directory.join(format!("line-{line}")), input))
}

/// Replaces a target's corpus by the files of `directory`.
///
/// # Errors
/// A file can't be read, or the corpus can't be written.
pub fn pack_corpus(target: &str, directory: &Path) -> io::Result<()> {
    std::fs::write(corpus_file(target), lines_of_files(directory)?)
}

/// Sorted, so that a diff shows only the inputs that came or went.
fn lines_of_files(directory: &Path) -> io::Result<String> {
    let line = |entry: io::Result<std::fs::DirEntry>| Ok(hex(&std::fs::read(entry?.path())?) + "\n");
    let mut lines = std::fs::read_dir(directory)?.map(line).collect::<io::Result<Vec<String>>>()?;
    lines.sort();
    Ok(lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_hexadecimal_with_an_optional_comment() {
        assert_eq!(parse_line("00ff # a header\r"), Some(vec![0, 255]));
        assert_eq!(parse_line(""), Some(Vec::new()));
        for wrong in ["0", "0g", "é"] {
            assert_eq!(parse_line(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn unpacked_corpus_packs_to_the_same_inputs() {
        let directory = tempfile::tempdir().unwrap();
        unpack_corpus("path", directory.path()).unwrap();
        let packed: Option<Vec<_>> =
            lines_of_files(directory.path()).unwrap().lines().map(parse_line).collect();
        let mut inputs = corpus("path");
        inputs.sort();
        assert!(inputs.len() > 10);
        assert_eq!(packed, Some(inputs));
    }
}
