//! What the editor's buttons and keys do to the text, in Chromium.

use villein_testing::{repetitions, wait_until};

use super::Server;
use super::page::{open, wait_for_run};
use crate::browser::Page;
use crate::chromium::has_chromium;
use crate::{joined, steps};

/// Replaces the text, and waits for its run.
fn load(page: &mut Page, text: &str) {
    page.fill("#text", text);
    wait_until(|| page.text("body:not(.outdated) #text") == text);
}

/// Clicks a button, and returns the new text once it has run.
#[track_caller]
fn text_after(page: &mut Page, button: &str) -> String {
    let before = page.text("#text");
    page.click(button);
    let mut text = String::new();
    wait_until(|| {
        assert_eq!(page.text("#refusal"), "");
        text = page.text("body:not(.outdated) #text");
        !text.is_empty() && text != before
    });
    text
}

#[test]
fn an_expectation_right_after_a_step_is_the_suggested_one() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(None);
    let mut page = open(&server);
    let cut = ("10s", "cut = [['a', 'b'], ['*']]");
    let cases = [
        (steps(&[("10s", "crash = 'b'")]), "10"),
        (steps(&[cut]), "10"),
        (steps(&[cut]), "11"),
        (steps(&[cut, ("60s", "heal = 'all'")]), "60"),
    ];
    for (script, cursor) in repetitions(1, cases) {
        let text = joined("a b c d", "150s", &script);
        load(&mut page, &text);
        page.fill("#cursor", cursor);
        let with_expectation = text_after(&mut page, "#expect");
        let (_, suggested) = crate::run(&text, "--suggest");
        let last = suggested.rsplit("# After").next().unwrap();
        let tables = |text: &str| Some(text[text.find("[[expect]]")?..].replace("\n\n", "\n"));
        assert_eq!(
            tables(&with_expectation),
            tables(last),
            "at {cursor} s in\n{text}"
        );
    }
}

#[test]
fn an_expectation_at_a_step_without_effect_is_refused() {
    if !has_chromium() {
        return;
    }
    let text = joined("a b c", "11s", &steps(&[("10s", "crash = 'b'")]));
    let server = Server::start(Some(&text));
    let mut page = open(&server);
    page.fill("#cursor", "10");
    page.click("#expect");
    page.wait_for("#refusal", "no view changes");
    assert_eq!(page.text("#text"), text);
}

#[test]
fn deleting_an_inline_step_keeps_the_comments_of_the_others() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(None);
    let mut page = open(&server);
    let scenario = |steps: &str| {
        let steps = steps.replace('A', "{ at = '1s', crash = 'a' }");
        let steps = steps.replace('B', "{ at = '2s', crash = 'b' }");
        format!("step = {steps}\n{}", joined("a b c", "9s", ""))
    };
    for (before, number, after) in [
        ("[\n  A, # a\n  B, # b\n]", 2, "[\n  A, # a\n]"),
        ("[\n  A, # a\n  B # b\n]", 2, "[\n  A # a\n]"),
        (
            "[ # all\n  # both\n  A, # a\n  B, # b\n]",
            1,
            "[ # all\n  # both\n  B, # b\n]",
        ),
        ("[\n  A, B, # both\n]", 2, "[\n  A, # both\n]"),
        ("[A, # a\n  B]", 2, "[A # a\n]"),
        ("[A, B] # both", 1, "[B] # both"),
    ] {
        load(&mut page, &scenario(before));
        page.click(&format!("#handles button:nth-child({number})"));
        assert_eq!(text_after(&mut page, "#delete"), scenario(after));
    }
}

#[test]
fn a_new_step_does_not_part_a_comment_from_its_line() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(None);
    let mut page = open(&server);
    let cluster = joined("a b", "20s", "");
    let cluster = cluster.trim_end();
    let [old, new] = ["at = '15s'\ncrash = 'a'", "at = \"10s\"\nheal = \"all\""];
    let [old_table, new_table] = [old, new].map(|keys| format!("[[step]]\n{keys}\n"));
    let [old, new] = [old, new].map(|keys| format!("{{ {} }}", keys.replace('\n', ", ")));
    for (before, after) in [
        (
            format!("{cluster}\n# last"),
            format!("{cluster}\n# last\n\n{new_table}"),
        ),
        (
            format!("{cluster}\n# cluster\n\n# crash\n{old_table}"),
            format!("{cluster}\n# cluster\n\n{new_table}\n# crash\n{old_table}"),
        ),
        (
            format!("step = [\n  {old}, # crash\n]\n{cluster}\n"),
            format!("step = [\n  {old}, # crash\n  {new},\n]\n{cluster}\n"),
        ),
        (
            format!("step = [\n  {old} # crash\n]\n{cluster}\n"),
            format!("step = [\n  {old}, # crash\n  {new}\n]\n{cluster}\n"),
        ),
    ] {
        load(&mut page, &before);
        assert_eq!(text_after(&mut page, "#heal"), after);
    }
}

#[test]
fn undo_in_the_text_covers_buttons_and_typing() {
    if !has_chromium() {
        return;
    }
    let original = joined("a b", "20s", "");
    let server = Server::start(Some(&original));
    let mut page = open(&server);
    let seeded = text_after(&mut page, "#seed");
    page.evaluate("element('text').focus(); element('text').setSelectionRange(0, 0)");
    page.insert("# Mine.\n");
    wait_for_run(&mut page, "# Mine.");
    for (key, text) in [
        ("Ctrl+z", &seeded),
        ("Ctrl+z", &original),
        ("Ctrl+y", &seeded),
    ] {
        page.press(key);
        wait_until(|| page.text("#text") == *text);
    }
    let before_caret = "element('text').value.slice(0, element('text').selectionStart).trim()";
    let before_caret = page.evaluate(before_caret);
    assert!(
        before_caret.as_str().unwrap().ends_with("seed = 2"),
        "{before_caret}"
    );
}

#[test]
fn undo_brings_back_a_draft_that_has_never_run() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(None);
    let mut page = open(&server);
    page.fill("#text", "# My draft.\nuntil =");
    page.wait_for("#error", "line 2");
    page.fill("#text", "x");
    page.wait_for("#error", "line 1");
    page.click("#undo");
    page.wait_for("#text", "# My draft.");
}
