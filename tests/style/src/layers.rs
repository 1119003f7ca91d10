//! The folders of every crate are layers: none is in a circle of imports, and each `mod.rs` says what its code may use.
//!
//! Only product code counts. A module that is merely split, such as `put.rs` with `put/`, counts as one file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Modules whose files must not import each other in a circle either: crate, and the folders that are excepted.
const WITHOUT_CIRCLES_OF_FILES: (&str, [&str; 3]) = ("client", ["fs", "legacy", "fake"]);
/// Maximum number of re-exports that lead to an item.
const REEXPORTS_MAX: usize = 8;

/// The names that lead from the root of a crate to a module or an item.
type Names = Vec<String>;
/// For each module of a folder, the modules beside it that it imports, each with one import as an example.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

struct Module {
    file: PathBuf,
    /// The `//!` comment, on one line.
    heading: String,
    /// Each path that the code names, as written, with the name that `use` gives it.
    paths: Vec<(Names, Option<String>)>,
}

impl Module {
    fn is_folder(&self) -> bool {
        self.file.ends_with("mod.rs")
    }

    /// The names after "May use:" in the heading.
    fn allowed_imports(&self) -> Option<BTreeSet<&str>> {
        let sentence = self.heading.split_once("May use:")?.1.split('.').next()?;
        Some(sentence.split('`').skip(1).step_by(2).collect())
    }
}

struct Crate {
    folder: String,
    modules: BTreeMap<Names, Module>,
}

impl Crate {
    fn read(folder: &str, root: &Path) -> Self {
        let mut modules = BTreeMap::new();
        let mut waiting = vec![(Names::new(), root.to_owned())];
        while let Some((names, file)) = waiting.pop() {
            let text = std::fs::read_to_string(&file).unwrap();
            let code = product_code(&text);
            let directory = root.parent().unwrap().join(names.join("/"));
            for child in code.lines().filter_map(declared_module) {
                let files = [directory.join(format!("{child}.rs")), directory.join(child).join("mod.rs")];
                // A module with `#[path]` is at neither place, and counts as code of another crate.
                let child_names = [names.clone(), vec![child.to_owned()]].concat();
                waiting.extend(files.into_iter().find(|file| file.exists()).map(|file| (child_names, file)));
            }
            let heading = text.lines().map_while(|line| line.strip_prefix("//!")).collect();
            modules.insert(names, Module { file, heading, paths: paths_in(&code) });
        }
        Self { folder: folder.to_owned(), modules }
    }

    /// The module that defines what `path` names in the module `user`. Items of other crates count as the user's own.
    fn defining_module(&self, user: &Names, path: &[String], reexports_left: usize) -> Names {
        let mut module = user.clone();
        for (index, name) in path.iter().enumerate() {
            let child = [module.clone(), vec![name.clone()]].concat();
            match name.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ if self.modules.contains_key(&child) => module = child,
                _ => {
                    let paths = &self.modules[&module].paths;
                    let reexport = paths.iter().find(|(_, given)| given.as_ref() == Some(name));
                    return match reexport {
                        Some((source, _)) if reexports_left > 0 => {
                            let path = [source, &path[index + 1..]].concat();
                            self.defining_module(&module, &path, reexports_left - 1)
                        }
                        Some(_) | None => module,
                    };
                }
            }
        }
        module
    }

    /// The imports between the children of each module.
    fn imports(&self) -> BTreeMap<Names, Imports> {
        let mut all: BTreeMap<Names, Imports> = BTreeMap::new();
        for (user, module) in &self.modules {
            for (path, _) in &module.paths {
                let used = self.defining_module(user, path, REEXPORTS_MAX);
                let Some(depth) = user.iter().zip(&used).position(|(one, other)| one != other) else {
                    continue;
                };
                let siblings = all.entry(user[..depth].to_vec()).or_default();
                let example = format!("{} uses {}", user.join("/"), path.join("::"));
                siblings
                    .entry(user[depth].clone())
                    .or_default()
                    .entry(used[depth].clone())
                    .or_insert(example);
            }
        }
        all
    }

    fn may_be_in_circle(&self, parent: &Names, name: &str) -> bool {
        let (strict, exceptions) = WITHOUT_CIRCLES_OF_FILES;
        let is_in_split_file = !parent.is_empty() && !self.modules[parent].is_folder();
        let is_excepted = is_in_split_file || parent.iter().any(|name| exceptions.contains(&name.as_str()));
        let module = &self.modules[&[parent.clone(), vec![name.to_owned()]].concat()];
        !module.is_folder() && (self.folder != strict || is_excepted)
    }

    fn circles(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (parent, imports) in self.imports() {
            let names = imports.keys().filter(|name| !self.may_be_in_circle(&parent, name));
            for (name, circle) in names.filter_map(|name| Some((name, shortest_circle(&imports, name)?))) {
                found.push(format!("{}/src: {name} is in a circle: {}", self.folder, circle.join("; ")));
            }
        }
        found
    }

    fn violations_of_may_use(&self) -> Vec<String> {
        let (imports, mut found) = (self.imports(), Vec::new());
        for (names, module) in self.modules.iter().filter(|(_, module)| module.is_folder()) {
            let (name, parent) = names.split_last().unwrap();
            let used = imports.get(parent).and_then(|imports| imports.get(name)).cloned().unwrap_or_default();
            let place = format!("{}/src/{}/mod.rs", self.folder, names.join("/"));
            let Some(allowed) = module.allowed_imports() else {
                found.push(format!("{place} has no sentence \"May use:\"; it uses {:?}", used.keys()));
                continue;
            };
            for (other, example) in used.iter().filter(|(other, _)| !allowed.contains(other.as_str())) {
                found.push(format!("{place} doesn't allow {other}: {example}"));
            }
            for other in allowed {
                if !self.modules.contains_key(&[parent, &[other.to_owned()]].concat()) {
                    found.push(format!("{place} allows {other}, which is no module beside it"));
                }
            }
        }
        found
    }
}

/// The imports that lead from `start` back to it.
fn shortest_circle<'a>(imports: &'a Imports, start: &'a str) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::new();
    let mut waiting = std::collections::VecDeque::from([(start, Vec::new())]);
    while let Some((name, way)) = waiting.pop_front() {
        for (next, example) in imports.get(name).into_iter().flatten() {
            let way = [way.clone(), vec![example.as_str()]].concat();
            if next == start {
                return Some(way);
            } else if seen.insert(next) {
                waiting.push_back((next, way));
            }
        }
    }
    None
}

/// A formatted file without its comments, and without the items that only tests and fuzzing compile.
fn product_code(text: &str) -> String {
    let mut code = String::new();
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    while let Some(line) = lines.next() {
        if let Some(indent) =
            ["#[cfg(test)]", "#[cfg(any(test, fuzzing))]"].iter().find_map(|mark| line.strip_suffix(mark))
        {
            let is_indented_alike =
                |line: &str| line.strip_prefix(indent).is_some_and(|rest| !rest.starts_with(' '));
            lines.find(|line| is_indented_alike(line) && line.ends_with([';', '}', ',']));
        } else {
            code.extend([line, "\n"]);
        }
    }
    code
}

/// The name in a line such as `pub mod name;`.
fn declared_module(line: &str) -> Option<&str> {
    without_visibility(line).strip_prefix("mod ")?.strip_suffix(';')
}

fn without_visibility(line: &str) -> &str {
    match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ").map_or(line, |(_, rest)| rest),
        Some(rest) => rest.trim_start(),
        None => line,
    }
}

/// All paths that the code names: those of `use` items, and those that are written in place, such as `crate::a::B`.
fn paths_in(code: &str) -> Vec<(Names, Option<String>)> {
    let mut paths = Vec::new();
    let mut lines = code.lines();
    while let Some(line) = lines.next() {
        if let Some(start) = without_visibility(line.trim_start()).strip_prefix("use ") {
            let mut item = start.to_owned();
            while !item.ends_with(';') {
                item.push_str(lines.next().unwrap());
            }
            paths.extend(paths_of_use(&item));
        } else if !line.trim_start().starts_with("pub(in ") {
            let words = line.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter));
            let long = words.filter(|word| word.contains("::"));
            paths.extend(long.map(|word| (word.split("::").map(str::to_owned).collect(), None)));
        }
    }
    paths
}

/// The paths in `a::{b, c::{self, d as e}};`, each with the name that it gets.
fn paths_of_use(item: &str) -> Vec<(Names, Option<String>)> {
    let (mut paths, mut prefixes) = (Vec::new(), Vec::<String>::new());
    for piece in item.split_inclusive(['{', '}', ',', ';']) {
        let (text, end) = piece.split_at(piece.len() - 1);
        let text = text.trim();
        if end == "{" {
            prefixes.push(text.to_owned());
        } else if !text.is_empty() {
            let (path, alias) =
                text.split_once(" as ").map_or((text, None), |(path, alias)| (path, Some(alias)));
            let path = prefixes.concat() + path;
            let names: Names = path.trim_end_matches("::self").split("::").map(str::to_owned).collect();
            let given = alias.map(str::to_owned).or_else(|| names.last().cloned());
            paths.push((names, given));
        }
        if end == "}" {
            prefixes.pop();
        }
    }
    paths
}

/// The members of the workspace.
fn crates() -> Vec<Crate> {
    let workspace = crate::tidy::workspace();
    let manifest = std::fs::read_to_string(workspace.join("Cargo.toml")).unwrap();
    let members = manifest.split_once("members = [").unwrap().1.split(']').next().unwrap();
    let read = |folder: &str| {
        let roots = ["lib.rs", "main.rs"].map(|name| workspace.join(folder).join("src").join(name));
        Crate::read(folder, roots.iter().find(|root| root.exists()).unwrap_or(&roots[0]))
    };
    let crates: Vec<Crate> = members.split('"').skip(1).step_by(2).map(read).collect();
    assert!(crates.iter().map(|one| one.modules.len()).sum::<usize>() > 500);
    crates
}

#[test]
fn no_folder_is_in_a_circle_of_imports() {
    let wrong: Vec<String> = crates().iter().flat_map(Crate::circles).collect();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn folders_use_only_what_their_heading_allows() {
    let wrong: Vec<String> = crates().iter().flat_map(Crate::violations_of_may_use).collect();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn circle_through_a_reexport_is_found() {
    let source = tempfile::tempdir().unwrap();
    let files = [
        ("lib.rs", "mod high;\nmod low;\npub use high::{Other, Thing as Public};"),
        ("high/mod.rs", "//! May use: `low`, `gone`.\nuse super::low::{self};"),
        ("low/mod.rs", "//! May use: nothing beside it.\nmod part;\n#[cfg(test)]\nmod tests;"),
        ("low/part.rs", "fn make() {\n    crate::Public::new();\n}"),
    ];
    for (name, text) in files {
        std::fs::create_dir_all(source.path().join(name).parent().unwrap()).unwrap();
        std::fs::write(source.path().join(name), text).unwrap();
    }
    let sample = Crate::read("sample", &source.path().join("lib.rs"));
    let circle = "sample/src: high is in a circle: high uses super::low; low/part uses crate::Public::new";
    assert_eq!((sample.circles().len(), sample.circles()[0].as_str()), (2, circle));
    let violations = [
        "sample/src/high/mod.rs allows gone, which is no module beside it",
        "sample/src/low/mod.rs doesn't allow high: low/part uses crate::Public::new",
    ];
    assert_eq!(sample.violations_of_may_use(), violations);
}
