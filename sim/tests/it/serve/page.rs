//! The editor in Chromium.

use serde_json::json;
use villein_testing::wait_until;

use super::Server;
use crate::browser::Page;
use crate::chromium::has_chromium;
use crate::incident::sim;

const SCENARIO: &str = r#"# Two zones.
[run]
until = "90s" # Long enough.

# The first two are in the east.
[cluster]
nodes = ["a", "b", "c", "d", "e"]
start = "joined"
"#;

pub(super) fn open(server: &Server) -> Page {
    let mut page = Page::open(&server.url());
    page.wait_for("#verdict", "as expected");
    page
}

/// Waits until the page has a text, and shows its run.
#[track_caller]
pub(super) fn wait_for_run(page: &mut Page, text: &str) {
    page.wait_for("body:not(.outdated) #text", text);
}

#[test]
fn a_partition_is_clicked_together_and_saved_as_a_test() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(Some(SCENARIO));
    let mut page = open(&server);
    page.click(".host:nth-child(1) .halo");
    page.click(".host:nth-child(2) .halo");
    page.click("#cut");
    page.wait_for(".entry.failed", "a,b failed");
    assert_eq!(page.text("#time, #selected"), "10.00s\n2 selected: a, b");
    assert_eq!(
        page.evaluate("document.querySelectorAll('#links .blocked').length"),
        6
    );

    page.click(".entry.failed");
    page.wait_for(".message.view:not(.later)", " as failed");
    page.wait_for(
        ".message:has(.arrow.lost)",
        "lost: cut a,b | c,d,e (line 12)",
    );
    page.wait_for(".message", "ping-req");
    page.click("#stages button");
    page.wait_for(".message.now", " sees a as suspect");
    page.fill("#cursor", "40");
    assert_eq!(
        page.evaluate("document.querySelector('.host title').textContent"),
        "a: failed"
    );
    page.click("#expect");
    page.wait_for("#verdicts", "✓ met at 55.00s");
    assert_eq!(page.text("#time"), "55.00s");
    page.click("#heal");
    wait_for_run(&mut page, "heal = ");
    page.fill("#cursor", "80");
    page.click("#expect");
    page.wait_for("#verdicts .met", r#"sees = { "*" = "alive" }"#);
    assert_eq!(server.file(), SCENARIO);
    page.click("#save");
    page.wait_for("#command", " run x.toml --snapshot=update");

    let saved = server.file();
    assert!(saved.starts_with(SCENARIO), "{saved}");
    let (code, output) = sim(&server.dir, "run x.toml");
    let digest = page.text("#facts div:last-child dd");
    assert_eq!((code, digest.len()), (0, 32), "{output}");
    assert!(
        output.contains(&format!("\ndigest    {digest}\nok        3 expectations")),
        "{output}"
    );

    // Without the cut, the first two expectations fail.
    page.fill("#text", &saved.replace("cut = ", "heal = "));
    page.wait_for("#verdict", "failed");
    assert_eq!(page.text("#verdicts .wrong").lines().count(), 2);
}

#[test]
fn the_keyboard_is_enough_and_a_scenario_without_a_file_is_downloaded() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(None);
    let mut page = open(&server);
    let downloads = json!({ "behavior": "allow", "downloadPath": server.dir.path() });
    page.call("Page.setDownloadBehavior", downloads);
    let tab_to = |page: &mut Page, selector: &str| {
        wait_until(|| {
            page.press("Tab");
            page.evaluate(&format!("document.activeElement.matches({selector:?})")) == true
        });
    };
    tab_to(&mut page, ".host");
    for key in ["ArrowDown", " ", "ArrowRight"] {
        page.press(key);
    }
    tab_to(&mut page, "#crash");
    page.press("Enter");
    wait_for_run(&mut page, "at = \"11s\"\ncrash = [\"b\"]");
    page.press("Tab");
    page.press("Enter");
    wait_for_run(&mut page, "restart = ");
    page.press("Ctrl+z");
    page.press("Ctrl+s");
    let file = server.dir.path().join("scenario.toml");
    wait_until(|| std::fs::read_to_string(&file).is_ok_and(|it| it.ends_with("crash = [\"b\"]\n")));
}

#[test]
fn markup_stays_text_and_an_error_keeps_the_last_run() {
    if !has_chromium() {
        return;
    }
    let markup = "</script><b>&amp;%";
    let text = SCENARIO.replace(r#""a""#, &format!("{markup:?}"));
    let server = Server::start(Some(&text));
    let mut page = open(&server);
    page.click(".host .halo");
    page.click("#crash");
    page.wait_for(".entry.failed", markup);
    page.click(".entry.failed");
    page.wait_for(".message.view", "as failed");
    page.click("#expect");
    page.wait_for("#verdicts", markup);
    assert_eq!(page.evaluate("pinned = null; recall(); pinned[1]"), 0);

    page.fill("#text", &format!("{text}{markup:?} = 1\n"));
    page.wait_for("#error", &format!("line 9: unknown key {markup:?}"));
    assert!(page.text("#lines .wrong").contains(markup));
    assert!(page.text(".entry.failed").contains(markup));
    assert_eq!(page.evaluate("document.querySelectorAll('b').length"), 0);
    page.click("#undo");
    wait_for_run(&mut page, "[[expect]]");

    // The page follows a cluster that loses its selected node.
    page.fill("#text", &crate::joined("x y", "5s", ""));
    wait_for_run(&mut page, "5s");
    assert_eq!(page.text("#time, .host .label, #error"), "5.00s\nx\ny");

    // Undo goes back only to the last pause in the typing.
    page.fill("#text", "[typo");
    page.wait_for("#error", "line 1");
    page.click("#undo");
    wait_for_run(&mut page, "\"x\", \"y\"");
    assert_eq!(
        page.evaluate("document.activeElement.matches('button')"),
        false
    );
    page.click("#redo");
    page.wait_for("#text", "[typo");
}

#[test]
fn a_change_on_disk_is_loaded_unless_there_are_unsaved_edits() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(Some(SCENARIO));
    let mut page = open(&server);
    let change = |comment: &str| {
        crate::write(&server.dir, "new", &format!("{SCENARIO}{comment}"));
        let path = |name| server.dir.path().join(name);
        std::fs::rename(path("new"), path("x.toml")).unwrap();
    };
    change("# first");
    wait_for_run(&mut page, "# first");

    for (button, comment) in [("#reload", "# second"), ("#overwrite", "# third")] {
        page.click("#seed");
        wait_for_run(&mut page, "seed = 2");
        change(comment);
        page.click("#save");
        page.wait_for("#conflict", "changed on disk");
        assert!(server.file().ends_with(comment) && !page.text("#text").contains(comment));
        page.click(button);
        wait_until(|| page.text("#text") == server.file());
    }
    assert!(server.file().contains("seed = 2") && server.file().contains("# second"));
}

#[test]
fn steps_are_moved_and_deleted_by_mouse_and_keyboard() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(Some(SCENARIO));
    let mut page = open(&server);
    for (node, action, text) in [(1, "#cut", "cut = "), (3, "#crash", "crash = [\"c\"]")] {
        page.click(&format!(".host:nth-child({node}) .halo"));
        page.click(action);
        wait_for_run(&mut page, text);
    }
    // First the cut's handle, and then its bar.
    for (row, from, to, text) in [
        ("handles", 10, 30, "\"30s\"\ncut"),
        ("steps", 50, 60, "\"40s\"\ncut"),
    ] {
        for (kind, second) in [
            ("mousePressed", from),
            ("mouseMoved", to),
            ("mouseReleased", to),
        ] {
            let place = page.evaluate(&format!(
                "{{ const box = element('{row}').getBoundingClientRect(); [box.x + xOf({second}000, box.width), box.y + 9] }}"
            ));
            let event = json!({ "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1 });
            page.call("Input.dispatchMouseEvent", event);
        }
        wait_for_run(&mut page, text);
    }
    page.press("ArrowLeft");
    page.press("ArrowLeft");
    wait_for_run(&mut page, "\"38s\"\ncut");
    page.press("Delete");
    wait_for_run(
        &mut page,
        &format!("{SCENARIO}\n[[step]]\nat = \"10s\"\ncrash"),
    );
    page.click("#handles button");
    page.click("#delete");
    wait_until(|| page.text("#text") == SCENARIO);
    std::fs::remove_file(server.dir.path().join("x.toml")).unwrap();
    page.wait_for("#unsaved", "unsaved");
}

#[test]
fn only_saved_configurations_are_read_and_their_changes_run_again() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(Some(SCENARIO));
    crate::write(&server.dir, "conf/a.json", r#"{"label": "one"}"#);
    let mut page = open(&server);
    page.fill("#text", &format!("{SCENARIO}agent_config = 'conf'\n"));
    page.wait_for("#error", "save it there first");
    page.click("#save");
    page.wait_for("#notes", "label=one");
    crate::write(&server.dir, "conf/a.json", r#"{"label": "another"}"#);
    page.wait_for("#notes", "label=another");
}

#[test]
fn labels_differ_and_a_narrow_window_does_not_scroll_sideways() {
    if !has_chromium() {
        return;
    }
    let nodes = "use1a-web-[01-08] use1b-web-[01-08] use1c-web-[01-08]";
    let server = Server::start(Some(&crate::joined(nodes, "5s", "")));
    let mut page = open(&server);
    let labels = page.text(".host .label");
    assert_eq!(
        std::collections::BTreeSet::from_iter(labels.lines()).len(),
        24,
        "{labels}"
    );
    page.resize(640, 800);
    wait_until(|| page.evaluate("document.documentElement.scrollWidth") == 640);
}

/// Returns the titles of the nodes on the ring after two minutes with a fault.
fn ring_after(fault: &str) -> String {
    let script = crate::steps(&[("1s", fault)]);
    let server = Server::start(Some(&crate::joined("a b c d", "2m", &script)));
    let mut page = open(&server);
    page.evaluate("setTime(data.end)");
    let titles =
        "[...document.querySelectorAll('.host title')].map((it) => it.textContent).join('\\n')";
    let mut ring = || page.evaluate(titles).as_str().unwrap().to_owned();
    wait_until(|| ring().contains(" of 4"));
    ring()
}

#[test]
fn the_ring_shows_what_most_nodes_list_and_who_disagrees() {
    if !has_chromium() {
        return;
    }
    let ring = ring_after("unplug = 'd'");
    assert!(
        ring.contains("a: alive; failed for 1 of 4")
            && ring.contains("d: failed; alive for 1 of 4"),
        "{ring}"
    );
    let ring = ring_after("cut = [['a', 'b'], ['c', 'd']]");
    assert_eq!(
        ring.matches(": alive; failed for 2 of 4").count(),
        4,
        "{ring}"
    );
}

#[test]
fn the_time_axis_shows_full_queues_and_failed_rotations() {
    if !has_chromium() {
        return;
    }
    let sale = "event = { nodes = 'b', name = 'sale', payload = { bytes = 400 } }";
    let script = crate::steps(&[
        ("5s", &format!("{sale}\nevery = '1ms'\ntimes = 9")),
        ("20s", "unplug = 'c'"),
        ("50s", "key = { nodes = 'a', rotate = 'second' }"),
    ]);
    let settings = "encrypt = true\nkeyring_file = true\ncompress = false\n[uplink]\nnodes = 'b..c'\neach = true\nup = '256kbit/s'\nqueue = 4000\n";
    let server = Server::start(Some(&crate::joined(
        "a b c",
        "2m",
        &format!("{settings}{script}"),
    )));
    let mut page = open(&server);
    let mut bars = |lane: &str| {
        let list = format!(
            "data.bars.filter((it) => it.lane === {lane:?}).map((it) => [it.until, it.text])"
        );
        page.evaluate(&list)
    };
    let full = bars("uplink");
    let is_short = full[0][0].as_u64().is_some_and(|until| until < 20_000);
    assert!(
        is_short
            && full[0][1]
                .as_str()
                .unwrap()
                .starts_with("b: upload queue full"),
        "{full}"
    );
    assert_eq!(bars("rotation"), json!([[null, "failed on a"]]));
    page.fill("#search", "keys rotate");
    page.wait_for(".entry.failed", "rotate");
}

#[test]
fn a_bracket_that_is_not_closed_is_marked_in_its_own_line() {
    if !has_chromium() {
        return;
    }
    let server = Server::start(Some(SCENARIO));
    let mut page = open(&server);
    let script = [("5s", "cut = [['a', 'b'], ['*']"), ("9s", "heal = 'all'")];
    page.fill("#text", &format!("{SCENARIO}{}", crate::steps(&script)));
    page.wait_for("#error", "line 11: a [ in this line is not closed");
    page.wait_for("div.wrong", "cut = ");
}
