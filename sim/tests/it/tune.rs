//! Predictions of `sim tune` for an agent configuration.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use villein_sim::measure::tune::measures::{ALL, Cluster};
use villein_sim::measure::tune::{Detection, Findings, Plan, json, measurements, read, text, tune};
use villein_sim::scenario::Scenario;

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

#[test]
fn every_measurement_can_be_cancelled_after_its_cluster_has_formed() {
    struct Cancelled;
    let scenario = &Scenario::parse("test.toml", &crate::joined("n1..n9", "1h", "")).unwrap();
    let ticks = Cell::new(0);
    let forming = Cluster {
        scenario,
        seed: 1,
        tick: &|_| ticks.set(ticks.get() + 1),
    };
    forming.settled();
    for measure in ALL {
        let left = ticks.clone();
        let tick = &|_| {
            if left.replace(left.get() - 1) == 0 {
                resume_unwind(Box::new(Cancelled))
            }
        };
        let result = catch_unwind(AssertUnwindSafe(|| measure(&Cluster { tick, ..forming })));
        assert!(result.is_err_and(|payload| payload.is::<Cancelled>()));
    }
}

/// Runs only the first two measurements, which are those of crashes.
fn crashes(nodes: u32, config: &str) -> Findings {
    let plan = Plan {
        nodes,
        ..plan(config)
    };
    let stop = AtomicBool::new(false);
    let each = |done| stop.store(done == 2, Ordering::Relaxed);
    tune(&plan, 1, &stop, &each).expect("the core takes it")
}

#[test]
fn a_crash_is_measured_in_a_cluster_of_two() {
    let found = crashes(2, "{}").lost;
    assert_eq!(
        (found.first_ms.len(), found.last_ms.len(), found.unnoticed),
        (1, 1, 0)
    );
}

#[test]
fn a_killed_process_is_noticed_before_a_lost_host_unless_that_is_switched_off() {
    let time = |found: Detection| found.first_ms.iter().sum::<u64>();
    let usual = crashes(6, "{}");
    let off = crashes(6, r#"{ "refused_grace": "-1s" }"#);
    let killed = time(usual.killed);
    assert!(killed + 2_000 < time(usual.lost), "{killed}");
    assert!(killed + 2_000 < time(off.killed), "{killed}");
}

#[test]
fn a_profile_for_a_slower_network_notices_a_crash_later() {
    let times = |config| crashes(6, config).lost.first_ms;
    let local = times(r#"{ "profile": "local" }"#);
    let wan = times(r#"{ "profile": "wan" }"#);
    assert!(
        local.iter().max() < wan.iter().min(),
        "{local:?} and {wan:?}"
    );
}
