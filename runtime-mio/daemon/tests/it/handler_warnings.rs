//! Warnings about event handlers: tags that share one variable, and shells while gossip is not
//! encrypted.

use villein_daemon::sys::Signal;
use villein_daemon::{CheckedSettings, Options};

use crate::support::{Running, handlers, reloaded, with_handlers};

fn with(options: &mut Options, scripts: &[&str], tags: &[(&str, &str)]) {
    with_handlers(options, scripts);
    options.driver.config.tags = tags
        .iter()
        .map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
        .collect();
}

/// Returns the messages of all WARN lines of the agent.
fn warnings(one: &Running) -> Vec<String> {
    let lines = one.output.lines();
    lines
        .iter()
        .filter_map(|line| {
            line.trim_start()
                .strip_prefix("[WARN] agent: ")
                .map(str::to_owned)
        })
        .collect()
}

const START: &str = "[INFO] agent: Received event: member-join\n";

fn shared(tags: &str, variable: &str, last: &str) -> String {
    format!("The tags {tags} are one variable for event handlers: {variable} is that of {last}")
}

#[test]
fn tags_that_are_one_variable_are_told_once_for_each_such_set() {
    let one = Running::start("t1", |options| {
        with(
            options,
            &["user=echo told $SERF_TAG_A_B"],
            &[("a-b", "1"), ("a_b", "2"), ("c", "3")],
        );
    });
    one.output.wait_for(START);
    let first = shared("\"a-b\" and \"a_b\"", "SERF_TAG_A_B", "\"a_b\"");
    assert_eq!(warnings(&one), [first.as_str()]);
    let mut client = one.client();
    client.event("e", "");
    one.output.wait_for("script output: told 2\n");
    assert_eq!(["d", "A.b"].map(|key| client.set_tag(key, "4")), ["", ""]);
    let second = shared("\"A.b\", \"a-b\" and \"a_b\"", "SERF_TAG_A_B", "\"a_b\"");
    // The response can arrive before the log line is written.
    one.output.wait_for(&second);
    assert_eq!(warnings(&one), [first, second]);
}

#[test]
fn where_no_handler_is_told_of_tags_their_names_are_nobodys_business() {
    let one = Running::start("t1", |options| {
        with(options, &[], &[("a-b", "1"), ("a_b", "2")])
    });
    one.output.wait_for(START);
    assert_eq!(warnings(&one), [""; 0]);
}

fn shell(handler: &str) -> String {
    format!(
        "Event handler '{handler}' executes its input and gossip is unencrypted: anyone who can reach this port can run \
         commands. Set encrypt_key."
    )
}

#[test]
fn a_handler_that_is_a_shell_is_told_of_while_gossip_is_not_encrypted() {
    let mut reloads = vec![
        handlers(&["query:sh=sh", "user=cat"]),
        handlers(&["query:sh=sh", "user:x=bash -s"]),
    ]
    .into_iter();
    let one = Running::start("t1", |options| {
        with(options, &["query:sh=sh", "query:load=uptime"], &[]);
        options.daemon.reload = Some(Box::new(move || {
            let event_handlers = reloads.next().expect("two reloads");
            reloaded(CheckedSettings {
                event_handlers,
                ..CheckedSettings::default()
            })
        }));
    });
    one.output.wait_for(START);
    assert_eq!(warnings(&one), [shell("query:sh=sh")]);
    for _ in 0..2 {
        one.signal(Signal::Hangup);
    }
    one.output.wait_for(&shell("user:x=bash -s"));
    assert_eq!(
        warnings(&one),
        [shell("query:sh=sh"), shell("user:x=bash -s")]
    );
}

#[test]
fn a_handler_that_is_a_shell_is_the_business_of_those_who_have_the_key() {
    let one = Running::start("t1", |options| {
        with(options, &["query:sh=sh"], &[]);
        options.driver.encrypt_key = Some(vec![7; 16]);
    });
    one.output.wait_for(START);
    assert_eq!(warnings(&one), [""; 0]);
}
