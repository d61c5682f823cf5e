//! The steps `ping` and `releases`, the expectation `tags_agree`, and what rules must allow for.

use super::{expects, joined, met, play, play_with, run, steps};

#[test]
fn a_ping_names_the_silent_members_of_a_large_cluster() {
    let script = steps(&[
        ("1s", "pause = 'n39'"),
        ("1s", "ping = 'n1'"),
        ("1s", "ping = { nodes = 'n2', for = ['n3', 'n39'] }"),
    ]) + &expects(&[
        "at = 'n1'\nreplies = { exactly = 'ping: 39 answered, 1 silent (n39)' }",
        "at = 'n2'\nreplies = { exactly = 'ping: 1 answered (n3), 1 silent (n39)' }",
    ]);
    met(&play_with(&joined("n1..n40", "4s", &script), &[]));
}

#[test]
fn releases_tell_villein_from_serf_and_from_silence() {
    let script = steps(&[("1s", "pause = 'd'"), ("1s", "releases = 'a'")])
        + &expects(&["at = 'a'\nreplies = 'releases: 1 serf (c), 1 unknown (d), 2 villein (a,b)'"]);
    let model = "[[node]]\nname = 'c'\nlike = 'serf-0.9'";
    met(&play(&joined(
        "a b c d",
        "4s",
        &format!("{model}\n{script}"),
    )));
}

#[test]
fn tags_agree_only_once_a_change_has_spread() {
    let script = steps(&[
        ("1s", "cut = ['a', '*']"),
        ("1s", "tags = { nodes = 'a', set = { v = '2' } }"),
        ("3s", "heal = 'all'"),
    ]) + &expects(&["by = '3001ms'\ntags_agree = true", "tags_agree = true"]);
    let (_, text) = run(&joined("a b c", "40s", &script), "");
    assert!(text.contains("1 of 2 expectations not met"), "{text}");
    assert!(text.contains("b sees a without tags; met late"), "{text}");
}

#[test]
fn a_change_of_keys_on_a_lone_agent_does_not_reach_its_later_cluster() {
    let script = steps(&[
        ("1s", "join = { nodes = 'b', targets = ['a'] }"),
        ("1s", "key = { nodes = 'c', install = 'second' }"),
        ("5s", "key = { nodes = 'a', remove = 'second' }"),
        ("30s", "join = { nodes = 'a', targets = ['c'] }"),
    ]) + &expects(&["at = ['a', 'b']\nkeys = ['first']", "converged = true"]);
    let scenario = joined("a b c", "40s", &format!("encrypt = true\n{script}"));
    met(&play(&scenario.replace("joined", "apart")));
}

#[test]
fn a_change_of_keys_does_not_outlast_the_last_other_member() {
    let script = steps(&[
        ("1s", "join = { nodes = 'b', targets = ['a'] }"),
        ("1s", "join = { nodes = 'd', targets = ['c'] }"),
        ("5s", "leave = 'd'"),
        ("5600ms", "key = { nodes = 'c', install = 'second' }"),
        ("20s", "key = { nodes = 'a', remove = 'second' }"),
        ("50s", "join = { nodes = 'a', targets = ['c'] }"),
    ]) + &expects(&["at = ['a', 'b']\nkeys = ['first']", "converged = true"]);
    let scenario = joined("a b c d", "60s", &format!("encrypt = true\n{script}"));
    met(&play(&scenario.replace("joined", "apart")));
}

#[test]
fn a_large_query_need_not_pass_where_streams_do_not() {
    let query = format!(
        "query = {{ nodes = 'a', name = 'q', payload = '{}' }}",
        "x".repeat(4_000)
    );
    let script = steps(&[("1s", "link = { block = 'tcp' }"), ("5s", &query)]);
    let keys = "answers = { q = '1' }\nconfig = { query_bytes = 9000 }";
    let more = format!("{keys}\n{script}{}", expects(&["delivered = true"]));
    met(&play(&joined("a b", "20s", &more)));
}

#[test]
fn with_memberlists_settings_a_report_may_follow_a_heal() {
    let script = steps(&[("5s", "cut = [['a', 'b'], '*']"), ("30s", "heal = 'all'")]);
    let scenario = joined("a b c d e f", "60s", &script);
    for seed in 1..=8 {
        met(&play_with(
            &scenario,
            &["lifeguard=upstream", &format!("seed={seed}")],
        ));
    }
}

#[test]
fn a_stalled_packet_is_readable_after_its_key_was_removed() {
    let script = steps(&[
        ("1s", "stall = 'a'"),
        ("2s", "why = 'a'"),
        ("5s", "key = { nodes = 'a', install = 'second' }"),
        ("6s", "key = { nodes = 'a', use = 'second' }"),
        ("7s", "key = { nodes = 'a', remove = 'first' }"),
        ("30s", "unstall = 'a'"),
    ]);
    let scenario = joined("a b c", "31s", &format!("encrypt = true\n{script}"));
    let (code, output) = run(&scenario, "--packets");
    assert!(code == 0 && !output.contains("unreadable"), "{output}");
}
