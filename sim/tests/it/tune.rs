//! Predictions of `sim tune` for an agent configuration.

use std::sync::atomic::AtomicBool;

use villein_sim::measure::tune::{Plan, json, measurements, read, text, tune};

fn plan(config: &str) -> Plan {
    let settings = read("a.json", config.as_bytes()).expect("an agent's file");
    Plan {
        nodes: 4,
        loss: "5%".to_owned(),
        delay: "1ms..5ms".to_owned(),
        settings,
        seeds: 1,
    }
}

#[test]
fn what_a_configuration_comes_to_is_said_in_words_and_in_numbers() {
    let plan = plan(r#"{ "profile": "local", "encrypt_key": "AAECAwQFBgcICQoLDA0ODw==" }"#);
    // The snapshot also shows that the same seeds always give the same values.
    let findings = tune(&plan, 2, &AtomicBool::new(false), &|_| {}).expect("the core takes it");
    insta::assert_snapshot!(text(&[(&plan, &findings)]));
    let numbers = json(&plan, &findings);
    assert_eq!(
        numbers["crash_first"]["samples"],
        findings.lost.first_ms.len()
    );
    assert_eq!(numbers["heal"]["median_ms"], findings.heal_ms[0]);
}

#[test]
fn what_was_not_measured_is_not_made_up() {
    let plan = plan("{}");
    let nothing = tune(&plan, 1, &AtomicBool::new(true), &|_| {}).expect("the core takes it");
    let text = text(&[(&plan, &nothing)]);
    assert!(
        text.contains("no crashes measured") && text.contains("not measured"),
        "{text}"
    );
    assert_eq!(measurements(&plan), 6);
    let mut wrong = plan;
    wrong.loss = "much".to_owned();
    let error = tune(&wrong, 1, &AtomicBool::new(false), &|_| {}).expect_err("no loss");
    assert!(
        error
            .problem
            .to_string()
            .contains("invalid probability \"much\""),
        "{error}"
    );
}

#[test]
fn a_size_or_a_loss_among_the_settings_replaces_that_of_the_plan() {
    let settings = ["count=9", "loss=20%", "like=serf-0.9"].map(String::from);
    let plan = plan("{}").with(&settings).expect("they are valid");
    let head = text(&[(&plan, &Default::default())]);
    assert!(
        head.starts_with("9 nodes, profile lan, like=serf-0.9, loss 20%, delay")
            && !head.contains("bytes/s"),
        "{head}"
    );
    assert_eq!(plan.scenario().expect("a scenario").nodes.len(), 9);
}
