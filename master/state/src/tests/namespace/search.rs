//! Searches of a tree, page by page.

use gfs_proto::pattern::{PathPattern, Pattern};

use crate::lookup::find::Search;
use crate::tests::script::{World, files, path};

/// Reads all pages of a search, each with at most `limit` entries.
fn search(world: &World, from: &str, patterns: [&str; 2], depth_max: u32, limit: usize) -> Vec<String> {
    let [name, whole] = patterns;
    let search = Search {
        at: files::at(from),
        name: (!name.is_empty()).then(|| Pattern::parse(name).unwrap()),
        path: (!whole.is_empty()).then(|| PathPattern::parse(whole).unwrap()),
        depth_max,
        is_from_above: false,
        matches: &|entry| !entry.is_directory() || whole == "/",
    };
    let (mut found, mut after): (Vec<String>, _) = (Vec::new(), None);
    loop {
        let page = search.page(&world.memory, after.as_ref(), limit).unwrap();
        assert!(page.items.len() <= limit);
        found.extend(page.items.into_iter().map(|(path, _)| path));
        let Some(next) = page.next else { return found };
        after = Some(path(&next));
    }
}

#[test]
fn search_visits_a_tree_in_order() {
    let mut world = World::with_attributes();
    for line in [
        "make -p directory /s/b/c",
        "make -p directory /s/b-/c",
        "make file /s/a.log",
        "make file /s/b/x.log",
        "make file /s/b/c/y.log",
        "make file /s/b/c/z",
        "make file /s/b-/c/x.log",
        "make file /s/z.log",
        "make link:/s /s/l",
        "make file /t",
    ] {
        world.line(line);
    }
    let all = ["/a.log", "/b/c/y.log", "/b/c/z", "/b/x.log", "/b-/c/x.log", "/l", "/z.log"]
        .map(str::to_owned)
        .to_vec();
    for limit in 1..9 {
        let found = |name, path, depth| search(&world, "/s", [name, path], depth, limit);
        assert_eq!(found("", "", u32::MAX), all, "{limit}");
        assert_eq!(found("*.log", "", u32::MAX).len(), 5);
        assert_eq!(found("[x-z]*", "", 2), ["/b/x.log", "/z.log"]);
        assert_eq!(found("", "/b*/c/x*", u32::MAX), ["/b-/c/x.log"]);
        assert_eq!(found("", "/b/?.log", u32::MAX), ["/b/x.log"]);
        assert_eq!(found("s", "/", u32::MAX), ["/"]);
        assert!(found("", "", 0).is_empty());
        assert_eq!(search(&world, "/t", ["", ""], 9, limit), ["/"]);
    }
    // The next page begins after the last entry of the previous page, even if that entry is gone.
    let search = Search {
        at: files::at("/s"),
        name: None,
        path: None,
        depth_max: 9,
        is_from_above: false,
        matches: &|entry| entry.is_file(),
    };
    world.line("rm -r /s/b/c");
    let rest = search.page(&world.memory, Some(&path("/b/c/y.log")), 1).unwrap();
    assert_eq!(rest.items[0].0, "/b/x.log");
}
