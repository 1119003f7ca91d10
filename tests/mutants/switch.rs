//! Chooses the mutant that runs. `make mutants` adds this module to its copy of gfs-types.
//!
//! The choice is in a file beside the program, because some tests start programs with an empty environment.

use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// `weave.py` has the same limit.
const MUTANTS_MAX: usize = 1 << 16;

static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| std::env::current_exe().unwrap().with_file_name(""));
static CHOSEN: LazyLock<Option<usize>> =
    LazyLock::new(|| std::fs::read_to_string(FOLDER.join("chosen")).ok()?.parse().ok());
static IS_REACHED: [AtomicBool; MUTANTS_MAX] = [const { AtomicBool::new(false) }; MUTANTS_MAX];

/// The number of the chosen mutant. If there is none, notes that the test has reached this site.
pub fn chosen(site: usize) -> Option<usize> {
    if CHOSEN.is_none()
        && !IS_REACHED[site].swap(true, Ordering::Relaxed)
        && let Ok(mut reached) = std::fs::File::options().append(true).open(FOLDER.join("reached"))
    {
        reached.write_all(format!("{site}\n").as_bytes()).unwrap();
    }
    *CHOSEN
}
