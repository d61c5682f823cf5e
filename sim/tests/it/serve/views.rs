//! What the page shows of a run, and how its cursor moves, in Chromium.

use villein_testing::wait_until;

use super::Server;
use super::page::open;
use crate::browser::Page;
use crate::chromium::has_chromium;
use crate::{expects, joined, steps};

#[test]
fn a_replayed_event_counts_each_node_once() {
    if !has_chromium() {
        return;
    }
    let script = steps(&[
        ("1s", "crash = 'e'"),
        (
            "5s",
            "event = { nodes = 'a', name = 'deploy', coalesce = false }",
        ),
        ("20s", "crash = 'b'"),
        ("30s", "restart = 'b'"),
    ]);
    let text = joined("a b c d e", "1m", &format!("replay = true\n{script}"));
    let server = Server::start(Some(&text));
    let mut page = open(&server);
    page.fill("#cursor", "60");
    let deliveries = "entries.filter((it) => it.kind === 'heard').flatMap((it) => it.nodes).length";
    assert_eq!(page.evaluate(deliveries), 5, "b gets the event twice");
    let counts = "#spreads :is(.remark, td:nth-child(6), td:nth-child(7))";
    assert_eq!(page.text(counts), "missed by e\n4 of 5\n4");
    let last = page.text("#spreads td:nth-child(3)");
    assert!(last.starts_with("5."), "{last}");
}

#[test]
fn a_failed_run_opens_with_the_view_of_most_nodes() {
    if !has_chromium() {
        return;
    }
    let script = steps(&[("1s", "unplug = 'n14'")])
        + &expects(&["at = 'n14'\nnever_events = ['member-failed']"]);
    let server = Server::start(Some(&joined("n1..n14", "3m", &script)));
    let mut page = Page::open(&server.url());
    page.wait_for("#verdict", "failed");
    page.fill("#cursor", "180");
    let red = "[...document.querySelectorAll('.host title')].map((it) => it.textContent)
        .filter((it) => it.includes(': failed')).join()";
    assert_eq!(page.evaluate(red), "n14: failed; alive for 1 of 14");
}

#[test]
fn a_click_moves_the_cursor_while_the_run_plays() {
    if !has_chromium() {
        return;
    }
    let script = steps(&[("800s", "crash = 'b'")]);
    let server = Server::start(Some(&joined("a b", "1000s", &script)));
    let mut page = open(&server);
    for (target, seconds) in [
        ("#slider", 490.0..510.0),
        ("#axis", 400.0..500.0),
        (".entry.step", 800.0..800.001),
        ("#handles button", 800.0..800.001),
    ] {
        page.fill("#cursor", "1");
        page.click("#play");
        wait_until(|| page.evaluate("time > 1000") == true);
        page.click_around(target, Page::wait_for_frame);
        page.wait_for_frame();
        let time = page.evaluate("time / 1000").as_f64().unwrap();
        assert!(seconds.contains(&time), "{target}: {time}");
        assert_eq!(page.text("#play"), "play", "{target}");
    }
}
