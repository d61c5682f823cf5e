//! An example of each action and each expectation, for errors about their form.
//!
//! People guess the syntax, and a list of keys does not show how they fit together.

/// The actions. Those that only take nodes have no example.
pub(super) const ACTIONS: &[&str] = &[
    r#"cut = [["a", "b"], ["*"]]"#,
    r#"cut_one_way = { from = "a", to = "b" }"#,
    r#"heal = "all""#,
    r#"crash = "a""#,
    r#"stop = "a""#,
    r#"restart = "a""#,
    r#"pause = "a""#,
    r#"leave = "a""#,
    r#"join = { nodes = "b", targets = "a" }"#,
    r#"force_leave = { nodes = "a", target = "b" }"#,
    r#"event = { nodes = "a", name = "deploy", payload = "v1" }"#,
    r#"query = { nodes = "a", name = "load", tags = { role = "web" } }"#,
    r#"run = { nodes = "a", name = "deploy" }"#,
    r#"tags = { nodes = "a", set = { role = "db" } }"#,
    r#"key = { nodes = "a", rotate = "second" }"#,
    r#"disk_slow = { nodes = "a", by = "1s" }"#,
    r#"cpu_slow = { nodes = "a", by = "50ms" }"#,
    r#"clock = { nodes = "a", forward = "1h" }"#,
    r#"wall_clock = { nodes = "a", by = "-1h" }"#,
    r#"link = { from = "a", to = "b", both = true, delay = "80ms", loss = "5%" }"#,
    r#"uplink = { nodes = "a", up = "256kbit/s" }"#,
    r#"dns = { "seed.example" = ["a"] }"#,
];

/// The expectations. Those that only take `true` have no example.
pub(super) const EXPECTATIONS: &[&str] = &[
    r#"sees = { a = "failed", "*" = "alive" }"#,
    r#"addresses = { a = "b" }"#,
    r#"never = { sees = { a = "failed" } }"#,
    r#"events = { kind = "member-failed", of = "a", count = 1 }"#,
    r#"never_events = ["member-failed"]"#,
    r#"replies = "query load: 3 acks""#,
    r#"tags = { a = { role = "db" } }"#,
    r#"keys = ["second", "first"]"#,
    r#"logs = "EventMemberFailed""#,
    "drops = { count = 0 }",
    r#"shutdown = ["a"]"#,
    r#"answers = { name = "load", count = 3 }"#,
    r#"traffic = { max_packets = 5000 }"#,
];

/// Returns the example for a key.
pub(super) fn of(examples: &[&'static str], key: &str) -> Option<&'static str> {
    let is_wanted = |example: &&str| example.split(' ').next() == Some(key);
    examples.iter().copied().find(is_wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    #[test]
    fn every_example_is_valid() {
        let mut text = "[run]\nuntil = '9s'\n[cluster]\nnodes = ['a', 'b', 'c']\n".to_owned();
        for action in ACTIONS {
            text += &format!("[[step]]\nat = '1s'\n{action}\n");
        }
        for expectation in EXPECTATIONS {
            text += &format!("[[expect]]\n{expectation}\n");
        }
        Scenario::parse("x", &text).unwrap();
    }
}
