//! Control characters in names, tags and responses of peers, as commands print them.

use villein_testing::{map, text};

use crate::support::fake_agent::{self, Step};
use crate::support::scripted::{against, failure, member, query, success};

/// Text that clears the screen, forges a line, and reverses the rest of it.
const HOSTILE: &str = "\x1b[2J\nx\u{202e}";
const SHOWN: &str = "\\x1b[2J\\nx\\u202e";

#[test]
fn names_and_tags_cannot_command_the_terminal_or_forge_a_row() {
    let hostile = || {
        let row = member(
            HOSTILE.as_bytes(),
            &[127, 0, 0, 1],
            "alive",
            &[("role", HOSTILE)],
        );
        vec![Step::body("members-filtered", fake_agent::members([row]))]
    };
    let (run, _) = against(hostile(), &["members"]);
    assert_eq!(
        success(run),
        format!("{SHOWN}  127.0.0.1:7946  alive  role={SHOWN}\n")
    );
    let (run, _) = against(hostile(), &["members", "-format=json"]);
    let json: serde_json::Value = serde_json::from_str(&success(run)).expect("JSON");
    assert_eq!(json["members"][0]["name"], HOSTILE);
    assert_eq!(json["members"][0]["tags"]["role"], HOSTILE);
}

#[test]
fn a_pipe_gets_exact_responses_and_escaped_names() {
    let records = [
        ("ack", HOSTILE, ""),
        ("response", HOSTILE, "1\t2\n\x1b[2J3\u{202e}\n"),
        ("done", "", ""),
    ];
    let (run, _) = against(vec![query(3, &records)], &["query", "x"]);
    let answers = format!("Ack from '{SHOWN}'\nResponse from '{SHOWN}': 1\t2\n\x1b[2J3\u{202e}\n");
    assert_eq!(
        success(run),
        format!("Query 'x' dispatched\n{answers}Total Acks: 1\nTotal Responses: 1\n")
    );
    let (run, _) = against(vec![query(3, &records)], &["query", "-format=json", "x"]);
    let json: serde_json::Value = serde_json::from_str(&success(run)).expect("JSON");
    assert_eq!(json["Responses"][HOSTILE], "1\t2\n\x1b[2J3\u{202e}\n");
}

#[test]
fn info_and_errors_show_control_characters_too() {
    let stats = map([("tags", map([("role", text(HOSTILE))]))]);
    let (run, _) = against(vec![Step::body("stats", stats)], &["info"]);
    assert_eq!(success(run), format!("tags:\n\trole = {SHOWN}\n"));
    let (run, _) = against(vec![Step::refused("event", "no \x1b[2J")], &["event", "x"]);
    assert_eq!(failure(run), "Error sending event: no \\x1b[2J\n");
}
