//! What stays in view in windows of different sizes, in Chromium.

use serde_json::json;
use villein_testing::wait_until;

use super::Server;
use super::page::{open, wait_for_run};
use crate::browser::Page;
use crate::chromium::has_chromium;
use crate::incident::sim;
use crate::{joined, steps};

/// Returns `true` if an element is in the window, and no scrolling panel hides a part of it.
fn is_in_view(page: &mut Page, selector: &str) -> bool {
    let share = format!(
        "new Promise((done) => new IntersectionObserver(([it]) => done(it.intersectionRatio))
            .observe(document.querySelector({selector:?})))"
    );
    let params = json!({ "expression": share, "awaitPromise": true });
    let share = page.call("Runtime.evaluate", params)["result"]["value"].as_f64();
    // Edges can lie between two pixels.
    share.expect(selector) > 0.95
}

#[test]
fn every_lane_is_in_view_and_a_repeated_step_takes_one_row() {
    if !has_chromium() {
        return;
    }
    let sale =
        "event = { nodes = 'b', name = 'sale', payload = { bytes = 400 }, coalesce = false }";
    let script = steps(&[
        ("5s", &format!("{sale}\nevery = '1ms'\ntimes = 20")),
        ("10s", "link = { from = 'a', loss = '1%' }"),
        ("20s", "cut = [['a'], ['*']]"),
        ("30s", "pause = 'c'"),
        ("40s", "crash = 'a'"),
    ]);
    let uplink = "compress = false\n[uplink]\nnodes = 'b'\nup = '256kbit/s'\nqueue = 4000\n";
    let server = Server::start(Some(&joined("a b c", "1m", &format!("{uplink}{script}"))));
    let mut page = open(&server);
    page.resize(1280, 800);
    assert!(is_in_view(&mut page, "#steps") && is_in_view(&mut page, "#actions"));
    let rows =
        "new Set(drawnBars.filter((it) => it.bar.lane === 'asked').map((it) => it.row)).size";
    assert_eq!(page.evaluate(rows), 1);

    let [link, queue] = ["link", "uplink"].map(|lane| {
        page.evaluate(&format!(
            "{{ const {{ left, row }} = drawnBars.find((it) => it.bar.lane === {lane:?});
            element('steps').getContext('2d').getImageData(Math.ceil(left), row * LANE_ROW + 3, 1, 1).data.join() }}"
        ))
    });
    assert_ne!(link, queue);
}

#[test]
fn a_message_does_not_hide_the_line_that_is_being_edited() {
    if !has_chromium() {
        return;
    }
    let text = joined("a b", "9s", &"# Filler.\n".repeat(60)) + "[[step]]\nat = '1s'";
    let server = Server::start(Some(&format!("{text}\ncrash = 'a'")));
    let mut page = open(&server);
    page.resize(1280, 800);
    page.evaluate(
        "{ const area = element('text'), start = area.value.indexOf('crash');
        area.focus(); area.setSelectionRange(start, start + 5);
        element('lines').lastChild.scrollIntoView({ block: 'end' }) }",
    );
    page.insert("explode");
    page.wait_for("#error", "explode");
    page.wait_for_frame();
    assert!(is_in_view(&mut page, "#lines :last-child") && is_in_view(&mut page, "#error"));
}

#[test]
fn a_very_narrow_window_keeps_unsaved_edits() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(None);
    let mut page = open(&server);
    page.click("#seed");
    wait_for_run(&mut page, "seed = 2");
    for width in [50, 1, 1280] {
        page.resize(width, 800);
    }
    page.click("#seed");
    wait_for_run(&mut page, "seed = 3");
}

#[test]
fn a_report_in_a_hidden_frame_is_drawn_when_it_is_shown() {
    if !has_chromium() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    crate::write(&dir, "x.toml", &joined("a b c", "9s", ""));
    assert_eq!(sim(&dir, "run x.toml --report=x.html").0, 0);
    let report = std::fs::read_to_string(dir.path().join("x.html")).unwrap();
    let mut page = Page::open("about:blank");
    page.evaluate(&format!(
        "var frame = document.createElement('iframe'), isLoaded = false;
        Object.assign(frame, {{ width: 1200, height: 800, srcdoc: {} }});
        frame.style.display = 'none';
        frame.onload = () => {{ isLoaded = true }};
        document.body.append(frame)",
        json!(report)
    ));
    wait_until(|| page.evaluate("isLoaded") == true);
    page.evaluate("frame.style.display = 'block'");
    let is_drawn = "frame.contentDocument.getElementById('matrix').clientHeight > 100";
    wait_until(|| page.evaluate(is_drawn) == true);
}
