//! Turns `--exclude`, `--include` and `--exclude-from` into a filter.

use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};

use crate::args::{FilterFlag, FilterFlags};
use crate::config::toml_file::decode_utf8_or_utf16;
use crate::copy::filter::{Effect, Filter};
use crate::exit::{print_to_stderr, usage_error};

/// Each pattern is tried on each path, so a longer list would make a run very slow.
const LIST_BYTES_MAX: u64 = 4 << 20;

pub(super) fn read(flags: &FilterFlags) -> Result<Filter> {
    let mut filter = Filter::default();
    for (flag, value) in &flags.0 {
        // Names that are not UTF-8 are matched in the same spelling.
        let (text, name) = (value.to_string_lossy(), flag.name());
        let refuse = |why: String| usage_error(format!("--{name} {text:?}: {why}"));
        let effect = match flag {
            FilterFlag::Exclude => Effect::Exclude,
            FilterFlag::Include => Effect::Include,
            FilterFlag::ExcludeFrom => {
                let list = read_list(Path::new(value)).with_context(|| format!("--{name} {text:?}"))?;
                filter.add_list(&list).map_err(refuse)?;
                continue;
            }
        };
        // A script has probably split a file from Windows into lines. But macOS does make names that end so.
        if let Some(trimmed) = text.strip_suffix('\r').filter(|trimmed| !trimmed.is_empty()) {
            print_to_stderr(&format!(
                "gfs: --{name} {text:?} ends with a carriage return, and also matches without it"
            ));
            filter.add(effect, trimmed).map_err(refuse)?;
        }
        filter.add(effect, &text).map_err(refuse)?;
    }
    Ok(filter)
}

fn read_list(path: &Path) -> Result<String> {
    let source: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    };
    let mut bytes = Vec::new();
    if source.take(LIST_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > LIST_BYTES_MAX {
        return Err(usage_error("the list is longer than 4 MiB: shorten it by using wildcards"));
    }
    // A list in another encoding would silently protect nothing.
    let list = decode_utf8_or_utf16(&bytes).map_err(usage_error)?;
    if list.contains('\0') {
        Err(usage_error("this is not a text file: write one pattern on each line"))
    } else {
        Ok(list)
    }
}
