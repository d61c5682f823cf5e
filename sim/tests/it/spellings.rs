//! Shorter and alternative ways to write a scenario.

use villein_sim::scenario::Scenario;

use super::{expects, joined, play_with, steps};

#[test]
fn a_setting_can_be_spelt_as_for_the_agent() {
    let node = |more: &str, settings: &[String]| {
        let text = joined(
            "a",
            "1s",
            &format!("retry_join = {{ targets = 'a' }}\n{more}"),
        );
        let node = Scenario::parse_with("x", &text, settings)
            .unwrap()
            .nodes
            .remove(0);
        format!("{:?}", (node.swim, node.serf, node.delivery, node.compress))
    };
    for (agent, own) in [
        ("gossip.suspicion_mult=6", "suspicion_mult=6"),
        ("gossip={gossip_nodes=5}", "gossip_nodes=5"),
        ("query_size_limit=2000", "query_bytes=2000"),
        ("disable_coordinates=true", "coordinates=false"),
        ("validate_node_names=true", "validate_names=true"),
        ("disable_direct_send=true", "direct_send=false"),
        ("enable_compression=false", "compress=false"),
        (
            "retry_interval='2s'",
            "retry_join={targets='a',interval='2s'}",
        ),
        ("retry_max_attempts=2", "retry_join={targets='a',max=2}"),
    ] {
        let wanted = node("", &[own.into()]);
        assert_ne!(wanted, node("", &[]), "{own}");
        assert_eq!(wanted, node("", &[agent.into()]), "{agent}");
        let in_file = format!("config = {{ {agent} }}");
        assert_eq!(wanted, node(&in_file, &[]), "{agent}");
    }
    assert_eq!(
        node(
            "snapshot = true\nconfig = { rejoin_after_leave = true }",
            &[]
        ),
        node("snapshot = { rejoin_after_leave = true }", &[])
    );
    // The command line wins in either spelling.
    for (file, set) in [
        ("retry_interval='2s'", "retry_join={targets='a'}"),
        ("enable_compression=false", "compress=true"),
    ] {
        assert_eq!(
            node(&format!("config = {{ {file} }}"), &[set.into()]),
            node("", &[])
        );
    }
}

#[test]
fn mistakes_have_a_hint() {
    for (more, hint) in [
        (steps(&[("0s", "heal = true")]), "expected \"all\""),
        (steps(&[("0s", "cut = [['a', 'b'], '*']")]), "leave none"),
        (steps(&[("0s", "cut = ['*', '*']")]), "leave none"),
        (
            expects(&["replies = { exact = 'x' }"]),
            "did you mean \"exactly\"",
        ),
        (expects(&["sees = { a.example = 'alive' }"]), "in quotes"),
        (
            "config = { gossip.suspicion_mul = 6 }".into(),
            "did you mean \"suspicion_mult\"",
        ),
        (
            "config = { coordinates = true, disable_coordinates = true }".into(),
            "set twice",
        ),
    ] {
        let error = Scenario::parse("x", &joined("a b", "1s", &more)).unwrap_err();
        assert!(error.to_string().contains(hint), "{error}");
    }
}

#[test]
fn an_exact_reply_allows_nothing_else() {
    let steps = steps(&[
        ("1s", "run = { nodes = 'a', name = 'deploy' }"),
        ("1s", "query = { nodes = 'a', name = 'deploy' }"),
    ]);
    let handlers = "answers = { deploy = 'done' }\n[[node]]\nname = 'c'\nanswers = { deploy = { payload = '', exit = 1 } }";
    for (reply, is_met) in [
        ("run deploy: 2 ok", false),
        ("run deploy: 2 ok, 1 failed", true),
        ("run deploy: 2 ok, 1 failed (c)", true),
        ("run deploy: 2 ok (a,b), 1 failed (c)", true),
        ("run deploy: 2 ok (a,c), 1 failed (b)", false),
        ("query deploy: 3 acks, 2 answers", true),
    ] {
        let expects = expects(&[&format!("at = 'a'\nreplies = {{ exactly = '{reply}' }}")]);
        let outcome = play_with(
            &joined("a b c", "9s", &format!("{handlers}\n{steps}{expects}")),
            &[],
        );
        assert_eq!(outcome.unmet.is_empty(), is_met, "{reply}");
    }
}

#[test]
fn a_setting_warns_if_no_node_has_the_one_that_it_needs() {
    for (setting, other) in [
        ("retry_max_attempts = 2", "retry_join = { targets = 'a' }"),
        ("retry_interval = '2s'", "retry_join = { targets = 'a' }"),
        ("rejoin_after_leave = true", "snapshot = true"),
    ] {
        for (more, warnings) in [("", 1), (other, 0)] {
            let text = format!("config = {{ {setting} }}\n[[node]]\nname = 'b'\n{more}");
            let scenario = Scenario::parse("x", &joined("a b", "1s", &text)).unwrap();
            assert_eq!(scenario.idle_settings().len(), warnings, "{text}");
        }
    }
}
