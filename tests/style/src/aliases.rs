//! The second names in `proto/src/lib.rs` are for outside programs. Our own code uses the real names.

use crate::tidy::{all_sources, workspace};

/// Aliases that are also the real name of something else.
const AMBIGUOUS: [&str; 3] = ["Authority", "Pass", "Passes"];
const ALIAS_PATHS: [&str; 3] = ["trail::", "access::pass::", "gfs_proto::trail"];

#[test]
fn our_code_uses_no_alias_of_a_shared_type() {
    let declarations = std::fs::read_to_string(workspace().join("proto/src/lib.rs")).unwrap();
    let names = declarations.split(" as ").skip(1).filter_map(|rest| rest.split([',', ';', '}']).next());
    let aliases: Vec<&str> = names.filter(|name| !AMBIGUOUS.contains(name)).collect();
    assert!(aliases.contains(&"Notebook"), "{aliases:?}");
    let mut uses = Vec::new();
    for (path, text) in all_sources()
        .into_iter()
        .filter(|(path, _)| !path.ends_with("aliases.rs") && path != "proto/src/lib.rs")
    {
        for line in text.lines().filter(|line| !line.contains(" as ")) {
            let mut words = line.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            if words.any(|word| aliases.contains(&word))
                || ALIAS_PATHS.iter().any(|alias| line.contains(alias))
            {
                uses.push(format!("{path}: {line}"));
            }
        }
    }
    assert!(uses.is_empty(), "use the real names: {uses:#?}");
}
