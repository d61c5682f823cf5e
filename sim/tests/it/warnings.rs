//! Input that is valid but probably not meant keeps its meaning and exit code, and gets a warning.

use super::{assert_output, joined, run, steps};

#[test]
fn a_dns_error_that_would_be_an_answer() {
    let lookup = |answer| {
        let script = steps(&[
            ("0s", &format!("dns = {{ 'seed.example' = {answer} }}")),
            ("1s", "join = { nodes = 'web', targets = ['seed.example'] }"),
        ]);
        let (code, text) = run(&joined("s1..s2 web", "3s", &script), "");
        assert_eq!(code, 0, "{text}");
        text
    };
    for word in ["s1", "s1..s2", "10.0.0.1"] {
        let text = lookup(format!("{word:?}"));
        assert!(
            text.contains(&format!("for an answer, write [{word:?}]")),
            "{text}"
        );
        assert!(text.contains("Failed to resolve"), "{text}");
    }
    assert!(!lookup("'server misbehaving'".to_owned()).contains("for an answer"));
    assert!(lookup("['s1..s2']".to_owned()).contains("contacted 2"));
}

#[test]
fn an_update_that_other_seeds_do_not_repeat() {
    let update = |heal| {
        let script = steps(&[("10s", "cut = ['a', '*']"), (heal, "heal = 'all'")]);
        let scenario = joined("a b c d e", "150s", &script);
        let (code, text) = run(&scenario, "--snapshot=update");
        assert!(code == 0 && text.contains("wrote"), "{text}");
        text
    };
    let text = update("40s");
    assert!(
        text.contains("Leave more time before \"at 40s: heal all\""),
        "{text}"
    );
    assert!(
        text.contains("comes too early for a safe deadline: wait "),
        "{text}"
    );
    assert!(text.contains("--snapshot=check --seeds 2..21"), "{text}");
    assert!(!update("100s").contains("warning"));
}

#[test]
fn a_step_that_repeats_too_often_names_the_repetition() {
    let script = steps(&[("10s", "pause = 'a'\nevery = '15s'\ntimes = 5")]);
    let (code, text) = run(&joined("a b", "30s", &script), "");
    assert_eq!(code, 2);
    assert!(
        text.contains("repetition 3 of 5 would be at 40.00s") && text.contains("times = 2"),
        "{text}"
    );
}

#[test]
fn the_advice_about_a_lucky_snapshot_fits_its_cause() {
    let events = "every = '1s'\ntimes = 4\nevent = { nodes = 'a', name = 'x', payload = '{}' }";
    for (until, script, wanted) in [
        (
            "60s",
            &[("1s", events)][..],
            "which events coalescing skips",
        ),
        (
            "7s",
            &[("1s", "crash = { nodes = 'c', power = true }")],
            "Let the run last longer",
        ),
        ("60s", &[("1s", "move = 'c'")], "however long the run lasts"),
    ] {
        let text = joined("a b c", until, &steps(script));
        assert_output(&run(&text, "--snapshot=update"), 0, &[wanted]);
        assert_output(&run(&text, "--snapshot=update --seeds 0..20"), 1, &[wanted]);
    }
}
