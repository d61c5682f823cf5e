//! Checks that each relative link in a Markdown page leads to a file, and to one of its headings.

use std::fs;
use std::path::Path;

use crate::citations::{files, repository};

/// Returns the lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let is_dropped = |char: char| !char.is_alphanumeric() && !" -_".contains(char);
    Some(
        title
            .to_lowercase()
            .replace(is_dropped, "")
            .replace(' ', "-"),
    )
}

fn works(page: &Path, link: &str) -> bool {
    let (path, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => page.to_owned(),
        _ => page.with_file_name(path),
    };
    if wanted.is_empty() {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    prose(&text).filter_map(anchor).any(|found| found == wanted)
}

#[test]
fn every_link_and_anchor_exists() {
    let root = repository();
    let mut broken = Vec::new();
    for file in files(&root) {
        if file.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        let page = root.join(&file);
        let text = fs::read_to_string(&page).unwrap_or_default();
        let outside_code = prose(&text).flat_map(|line| line.split('`').step_by(2));
        for rest in outside_code.flat_map(|text| text.split("](").skip(1)) {
            let link = rest.split(')').next().unwrap_or_default();
            // A link with a colon is a URL, or a path for rustdoc.
            if !link.contains(':') && !works(&page, link) {
                broken.push(format!("{}: {link}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn a_missing_file_or_heading_is_found() {
    let page = repository().join("README.md");
    assert!(works(&page, "dev/where-to-add.md#a-command-of-serf"));
    assert!(!works(&page, "dev/where-to-add.md#a-command"));
    assert!(!works(&page, "nothing"));
}
