//! Every test is run by some target, and none is skipped unseen.

use crate::tidy::{all_sources, workspace};

/// The words in the commands of a target of the Makefile.
fn words_of_recipe(target: &str) -> Vec<String> {
    let makefile = std::fs::read_to_string(workspace().join("Makefile")).unwrap();
    let rule = makefile.lines().skip_while(|line| !line.starts_with(&format!("{target}:")));
    let recipe = rule.skip(1).take_while(|line| line.starts_with('\t'));
    recipe.flat_map(str::split_whitespace).map(str::to_owned).collect()
}

#[test]
fn each_ignored_test_is_run_by_the_target_it_names() {
    let (mut ignored, mut wrong) = (0, Vec::new());
    for (file, text) in all_sources() {
        let text: String = text.lines().flat_map(|line| ["\n", line.trim_start()]).collect();
        for rest in text.split("\n#[ignore").skip(1) {
            let (reason, rest) = rest.split_once('\n').unwrap();
            let test = format!("::{}", rest.split_once("fn ").unwrap().1.split('(').next().unwrap());
            let target = reason.split_once("; make ").and_then(|(_, rest)| rest.split(' ').next());
            let words = target.map(words_of_recipe).unwrap_or_default();
            if !words.iter().any(|word| word.contains('_') && test.contains(word)) {
                wrong.push(format!("{file}{test}"));
            }
            ignored += 1;
        }
    }
    assert!(ignored > 5, "only {ignored} ignored tests found");
    assert!(
        wrong.is_empty(),
        "end the reason with \"; make TARGET runs it\", and name the test there: {wrong:#?}"
    );
}

#[test]
fn no_test_merely_prints_that_it_is_skipped() {
    let mut wrong = all_sources();
    // Benchmarks print which comparisons they leave out.
    wrong.retain(|(file, text)| !file.starts_with("bench/") && text.contains("println!(\"skip"));
    let wrong: Vec<String> = wrong.into_iter().map(|(file, _)| file).collect();
    assert!(wrong.is_empty(), "use `require!` or `skip` of tests/prerequisites: {wrong:#?}");
}
