//! Checks that the deliberate defects in `sim/mutants/` and `runtime-mio/mutants/` still fit the
//! code. Only `.ci/stress` runs them.

use std::process::Command;

use crate::citations::{files, repository};

#[test]
fn every_mutant_applies_to_the_code() {
    let Some(git) = villein_testing::installed("git") else {
        return;
    };
    let root = repository();
    let patches: Vec<_> = files(&root)
        .into_iter()
        .filter(|file| {
            file.extension()
                .is_some_and(|extension| extension == "patch")
        })
        .collect();
    assert!(!patches.is_empty(), "there are no mutants");
    for patch in patches {
        let output = Command::new(&git)
            .args(["apply", "--check"])
            .arg(&patch)
            .current_dir(&root)
            .output()
            .expect("git runs");
        let problem = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "{}: renew its context: {problem}",
            patch.display()
        );
    }
}
