//! Finds the `gfs` program under test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};

/// The `gfs` program, as [`program`] finds it.
///
/// # Errors
/// There is no program; the error names the command that builds it.
pub fn gfs_binary() -> Result<PathBuf> {
    static FOUND: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    FOUND
        .get_or_init(|| program("gfs").map_err(|error| format!("{error:#}")))
        .clone()
        .map_err(anyhow::Error::msg)
}

/// Whether the `gfs` program has fail points (feature `faults`).
///
/// # Errors
/// There is no program, or it can't run.
pub fn gfs_has_faults() -> Result<bool> {
    static KNOWN: OnceLock<bool> = OnceLock::new();
    if let Some(known) = KNOWN.get() {
        return Ok(*known);
    }
    let program = gfs_binary()?;
    let said = Command::new(&program).arg("--version").output();
    let said = said.with_context(|| format!("{} can't run", program.display()))?;
    let has = String::from_utf8_lossy(&said.stdout).contains("with faults");
    Ok(*KNOWN.get_or_init(|| has))
}

/// Finds a program of this workspace. `GFS_BIN` and `GFS_SIM_BIN` can name the program. Otherwise the
/// function returns the program beside this executable. Under cargo, it builds that program first.
///
/// # Errors
/// There is no program; the error names the command that builds it.
pub fn program(name: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(format!("{}_BIN", name.replace('-', "_").to_uppercase())) {
        return Ok(path.into());
    }
    let folder = programs_folder()?;
    if let (Some(cargo), Some(root)) = (std::env::var_os("CARGO"), workspace()) {
        // Build the program in the profile of this executable. Don't pass `--package`: cargo would then
        // choose other features for the dependencies.
        let profile = if folder.ends_with("release") { "release" } else { "dev" };
        let mut build = Command::new(cargo);
        // Cargo has set these for this executable. The build script of `ring` watches them, and all that uses it would be compiled again.
        for (variable, _) in std::env::vars_os() {
            if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| variable.to_string_lossy().starts_with(it)) {
                build.env_remove(variable);
            }
        }
        let built = build
            .args(["build", "--quiet", "--locked", "--profile", profile, "--bin", name, "--manifest-path"])
            .arg(root.join("Cargo.toml"))
            .status();
        if !built.context("cargo can't run")?.success() {
            bail!("`cargo build --bin {name}` failed");
        }
    }
    let binary = folder.join(name);
    if !binary.is_file() {
        bail!("{} is missing: build it with `cargo build --release --bin {name}`", binary.display());
    }
    Ok(binary)
}

/// The folder `target/PROFILE`, or wherever else this program is.
///
/// # Errors
/// The path of this executable is unknown.
pub fn programs_folder() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let folder = executable.parent().context("this executable has no directory")?;
    // Test executables are in target/PROFILE/build/PACKAGE/HASH/out.
    let build = folder.ancestors().nth(3).filter(|build| folder.ends_with("out") && build.ends_with("build"));
    Ok(build.and_then(Path::parent).unwrap_or(folder).to_owned())
}

fn workspace() -> Option<PathBuf> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from)?;
    package.ancestors().find(|folder| is_workspace(folder)).map(Path::to_owned)
}

fn is_workspace(folder: &Path) -> bool {
    std::fs::read_to_string(folder.join("Cargo.toml")).is_ok_and(|text| text.contains("[workspace]"))
}
