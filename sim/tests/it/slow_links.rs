//! Uplinks, and what the protocol does on distant and narrow links.

use super::{assert_output, expects, joined, met, play, run, steps};

/// Returns the link between the host `far` and all others.
fn distance(delay: &str) -> String {
    format!("[link]\nfrom = 'far'\nboth = true\ndelay = '{delay}'\n")
}

const NARROW: &str = "[uplink]\nnodes = 'far'\nup = '256kbit/s'\ndown = '256kbit/s'\n";

/// Returns a step that is repeated every `every`.
fn repeated(step: &str, every: &str, times: u32) -> String {
    format!("{step}\nevery = '{every}'\ntimes = {times}")
}

#[test]
fn a_stream_takes_the_time_that_its_rate_needs() {
    // 320 kB need 10 s at 256 kbit/s, and the headers half a second more.
    let steps = steps(&[(
        "1s",
        "query = { nodes = 'a', name = 'dump', for = 'far', timeout = '30s' }",
    )]);
    let expects = expects(&[
        "by = '11s'\nat = 'a'\nanswers = { name = 'dump', count = 0 }",
        "by = '14s'\nat = 'a'\nanswers = { name = 'dump', count = 1 }",
        "at = 'far'\ntraffic = { max_bytes = 350_000, max_received_bytes = 20_000 }",
    ]);
    let cluster = "profile = 'wan'\ncompress = false\nconfig = { query_response_bytes = 400_000 }\n\
        answers = { dump = { payload = { bytes = 320_000 } } }\n";
    let more = format!("{cluster}{}{NARROW}{steps}{expects}", distance("40ms"));
    let outcome = play(&joined("a far", "20s", &more));
    met(&outcome);
    assert!(outcome.faults.queue_drops > 0);
}

#[test]
fn an_uplink_without_a_rate_changes_nothing() {
    let steps = steps(&[("2s", "crash = 'c'"), ("20s", "restart = 'c'")]);
    let digest = |more: &str| play(&joined("a b c", "40s", &format!("{more}{steps}"))).digest;
    assert_eq!(digest("[uplink]\nnodes = 'a'\nup = 'none'\n"), digest(""));
    assert_ne!(digest("[uplink]\nnodes = 'a'\nup = '1Mbit'\n"), digest(""));
}

#[test]
fn a_failure_names_the_full_queue() {
    let steps = steps(&[
        (
            "5s",
            "uplink = { nodes = 'far', up = '1kbit/s', queue = 2000 }",
        ),
        (
            "5s",
            "event = { nodes = 'far', name = 'e', coalesce = false, count = 500 }",
        ),
    ]);
    let expects = expects(&["never_events = ['member-failed']"]);
    let report = run(&joined("a b far", "60s", &(steps + &expects)), "");
    let texts = [
        "uplink far: up 1kbit/s, queue 2000 bytes",
        "queues:   the upload queue of far was full from 5.",
        "upload queue of far (line 8)",
    ];
    assert_output(&report, 1, &texts);
}

#[test]
fn traffic_counts_bytes_with_their_headers() {
    let steps = steps(&[(
        "1s",
        "event = { nodes = 'a', name = 'e', coalesce = false, payload = { bytes = 400 } }",
    )]);
    let limit = |key, bytes| {
        let expect =
            format!("from = '1s'\nby = '1001ms'\nat = 'a'\ntraffic = {{ {key} = {bytes} }}");
        run(
            &joined("a b", "2s", &format!("{steps}{}", expects(&[&expect]))),
            "",
        )
        .0
    };
    assert_eq!(limit("max_bytes", 428), 1);
    assert_eq!(limit("max_bytes", 600), 0);
    assert_eq!(limit("max_received_bytes", 200), 0);
}

#[test]
fn mistakes_about_uplinks_are_explained() {
    for (text, problem) in [
        ("[link]\nrate = '1Mbit/s'", "add [[uplink]]"),
        ("[uplink]\nnodes = 'a'\nup = '32kB/s'", "\"256kbit/s\""),
        ("[uplink]\nnodes = 'a'\nup = '0.5kbit/s'", "below 1kbit/s"),
        ("[uplink]\nnodes = 'a'\nqueue = '64kB'", "a number of bytes"),
        ("[uplink]\nnodes = 'a'\ndelay = '1s'", "into a [[link]]"),
        ("[uplink]\nnodes = 'a'", "needs up, down or queue"),
        (
            "[uplink]\nnodes = '*'\nup = '1Mbit'",
            "no packet would cross it",
        ),
        (
            "[[uplink]]\nnodes = ['a', 'b']\nup = '1Mbit'\n[[uplink]]\nnodes = 'b'\nup = '2Mbit'",
            "\"b\" is already behind the uplink of line",
        ),
    ] {
        assert_output(&run(&joined("a b c", "1s", text), ""), 2, &[problem]);
    }
}

#[test]
fn one_distant_member_among_a_hundred_sends_its_response_once() {
    // The first query finds the member, long before its turn in the probe cycle is certain.
    let query = repeated("query = { nodes = 'n1', name = 'report' }", "2s", 6);
    let expects = expects(&[
        "at = 'n1'\nanswers = { name = 'report', count = 6 }",
        // Five responses, and gossip. With three copies of each response, it would be over 30 kB.
        "from = '3s'\nat = 'far'\ntraffic = { max_bytes = 20_000 }",
    ]);
    let more = format!(
        "config = {{ coordinates = false, query_response_bytes = 1100, gossip_nodes = 1 }}\n\
         [[node]]\nname = 'far'\nanswers = {{ report = {{ payload = {{ bytes = 1000 }} }} }}\n{}{}{expects}",
        distance("200ms"),
        steps(&[("1s", &query)]),
    );
    met(&play(&joined("n1..n100 far", "14s", &more)));
}

#[test]
fn a_poll_that_crosses_a_slow_response_does_not_repeat_it() {
    let query = repeated("query = { nodes = 'far', name = 'report' }", "4s", 10);
    let expects = expects(&[
        "at = 'far'\nanswers = { name = 'report', count = 50 }",
        // The responses of the others have 36 kB of payload.
        "from = '20s'\nat = 'far'\ntraffic = { max_received_bytes = 62_000 }",
    ]);
    let more = format!(
        "answers = {{ report = {{ payload = {{ bytes = 900 }}, after = '0.5s..2s' }} }}\n{}{}{expects}",
        distance("150ms"),
        steps(&[("20s", &query)]),
    );
    met(&play(&joined("n1..n4 far", "60s", &more)));
}

#[test]
fn a_trickle_of_responses_does_not_put_off_the_polls_until_the_timeout() {
    let query = "query = { nodes = 'n1', name = 'report', timeout = '6s' }";
    // Some handlers end just before the timeout, so responses arrive until then.
    let more = format!(
        "answers = {{ report = {{ payload = 'ok', after = '0s..5s' }} }}\n\
         [link]\ndelay = '20ms'\n{}{}",
        steps(&[("5s", "link = { to = 'n1', loss = '20%' }"), ("5s", query)]),
        expects(&["at = 'n1'\nanswers = { name = 'report', count = 100 }"]),
    );
    met(&play(&joined("n1..n100", "12s", &more)));
}

#[test]
fn a_large_query_is_not_repeated_while_it_is_being_sent() {
    let query =
        "query = { nodes = 'far', name = 'size', payload = { bytes = 30_000 }, timeout = '20s' }";
    let more = format!(
        "compress = false\nconfig = {{ query_bytes = 40_000 }}\nanswers = {{ size = 'ok' }}\n{}{NARROW}{}{}",
        distance("40ms"),
        steps(&[("10s", query)]),
        expects(&[
            "at = 'far'\nanswers = { name = 'size', count = 2 }",
            "from = '10s'\nat = 'far'\ntraffic = { max_bytes = 45_000 }",
        ]),
    );
    met(&play(&joined("a far", "20s", &more)));
}

#[test]
fn a_run_repeats_no_offer_within_the_round_trip() {
    let step = "run = { nodes = 'far', name = 'deploy', payload = { bytes = 900 } }";
    let more = format!(
        "profile = 'lan'\nanswers = {{ deploy = 'done' }}\n{}{}{}",
        distance("200ms"),
        steps(&[("30s", step)]),
        expects(&[
            "at = 'far'\nreplies = { exactly = 'run deploy: 9 ok' }",
            // Eight offers have 7 kB of payload.
            "from = '30s'\nat = 'far'\ntraffic = { max_bytes = 12_000 }",
        ]),
    );
    met(&play(&joined("n1..n8 far", "33s", &more)));
}

#[test]
fn a_dead_member_holds_up_a_distant_run_no_longer_than_a_near_one() {
    let step = "run = { nodes = 'far', name = 'deploy', payload = { bytes = 5000 } }";
    let more = format!(
        "answers = {{ deploy = 'done' }}\n{}{}{}",
        distance("300ms"),
        steps(&[
            ("20s", "crash = { nodes = 'n1', power = true }"),
            ("20s", step),
        ]),
        expects(&["at = 'far'\nreplies = { exactly = 'run deploy: 4 ok, 1 unreachable' }"]),
    );
    met(&play(&joined("n1..n4 far", "28s", &more)));
}

#[test]
fn members_behind_a_firewall_do_not_hold_up_the_payloads_of_others() {
    let step = "run = { nodes = 'a', name = 'deploy', payload = { bytes = 50_000 } }";
    let more = format!(
        "compress = false\nanswers = {{ deploy = 'done' }}\n[link]\ndelay = '5ms'\n{}{}",
        steps(&[
            ("29s", "link = { from = 'a', to = 'b1..b8', block = 'tcp' }"),
            ("30s", step),
        ]),
        expects(&[
            "at = 'a'\nreplies = { exactly = 'run deploy: 9 ok, 8 unreachable' }",
            // Less than one payload is left after a second.
            "from = '31s'\nat = 'a'\ntraffic = { max_bytes = 50_000 }",
        ]),
    );
    met(&play(&joined("a b1..b8 n1..n8", "45s", &more)));
}

#[test]
fn a_run_gives_up_on_blocked_tcp_soon_unless_the_round_trip_is_long() {
    let step = "run = { nodes = 'far', name = 'deploy', payload = { bytes = 5000 } }";
    let result = "replies = { exactly = 'run deploy: 4 ok, 1 unreachable' }";
    for (delay, when) in [("0.2ms", "by"), ("40ms", "by"), ("400ms", "from")] {
        let more = format!(
            "answers = {{ deploy = 'done' }}\n{}{}{}",
            distance(delay),
            steps(&[
                ("29s", "link = { from = 'far', to = 'n1', block = 'tcp' }"),
                ("30s", step),
            ]),
            expects(&[&format!("at = 'far'\n{when} = '38s'\n{result}")]),
        );
        met(&play(&joined("n1..n4 far", "60s", &more)));
    }
}

#[test]
fn a_join_uploads_a_large_state_over_a_narrow_link() {
    let event = "event = { nodes = 'far', name = 'e', coalesce = false, count = 500, payload = { bytes = 450 } }";
    let scenario = format!(
        "[run]\nuntil = '60s'\n[cluster]\nnodes = ['a', 'far']\nstart = 'apart'\ncompress = false\n\
         {}[uplink]\nnodes = 'far'\nup = '80kbit/s'\nqueue = 16_000\n{}{}",
        distance("20ms"),
        steps(&[
            ("1s", event),
            ("10s", "join = { nodes = 'far', targets = ['a'] }")
        ]),
        expects(&["at = 'far'\nfrom = '30s'\nreplies = 'contacted 1'"]),
    );
    met(&play(&scenario));
}

#[test]
fn the_narrow_link_of_another_member_leaves_direct_sends_on() {
    let event = "event = { nodes = 'a', name = 'e', coalesce = false, payload = { bytes = 400 } }";
    let more = format!(
        "compress = false\n{}{NARROW}{}{}",
        distance("40ms"),
        steps(&[("20s", &repeated(event, "40ms", 750))]),
        expects(&[
            "at = 'n1..n8'\nby = '50.2s'\nevents = { kind = 'user', name = 'e', count = 750 }",
            "at = 'n1..n8'\nin_order = true",
        ]),
    );
    met(&play(&joined("a n1..n8 far", "55s", &more)));
}

#[test]
fn a_stalled_member_does_not_slow_down_the_polls_of_others() {
    let query = "query = { nodes = 'a', name = 'report', for = 'c', timeout = '1.5s' }";
    let steps = steps(&[
        ("30s", "pause = 'b'"),
        ("37s", "resume = 'b'"),
        ("37.1s", "link = { from = 'c', to = 'a', block = 'udp' }"),
        ("37.1s", query),
        ("37.6s", "link = { block = 'none' }"),
    ]);
    let expects = expects(&["at = 'a'\nanswers = { name = 'report', count = 1 }"]);
    let more = format!("answers = {{ report = 'ok' }}\n{steps}{expects}");
    met(&play(&joined("a b c", "40s", &more)));
}

#[test]
fn members_that_freeze_during_their_payloads_do_not_hold_up_a_run() {
    let step = "run = { nodes = 'n1', name = 'deploy', payload = { bytes = 30_000 } }";
    let more = format!(
        "compress = false\nanswers = {{ deploy = 'done' }}\n[link]\ndelay = '10ms'\n{}{}",
        steps(&[("20s", step), ("20.025s", "pause = 'n2..n7'")]),
        expects(&["at = 'n1'\nreplies = '14 ok'"]),
    );
    met(&play(&joined("n1..n20", "28s", &more)));
}

#[test]
fn connections_that_wait_behind_the_offers_count_towards_the_payloads() {
    let step = "run = { nodes = 'far', name = 'deploy', payload = { bytes = 30_000 } }";
    let more = format!(
        "compress = false\nanswers = {{ deploy = 'done' }}\n{}{NARROW}{}{}",
        distance("15ms"),
        steps(&[("30s", step)]),
        // Four payloads start, and none of them can end within a second.
        expects(&["from = '30s'\nby = '31s'\nat = 'far'\ntraffic = { max_connections = 5 }"]),
    );
    met(&play(&joined("n1..n19 far", "32s", &more)));
}

#[test]
fn a_spike_of_latency_leaves_direct_sends_on() {
    let event = "event = { nodes = 'far', name = 'e', coalesce = false, payload = 'v{}' }";
    let delay = |time| format!("link = {{ from = 'far', both = true, delay = '{time}' }}");
    let steps = steps(&[
        ("30s", &delay("100ms")),
        ("34s", &delay("10ms")),
        ("40s", &repeated(event, "200ms", 20)),
    ]);
    let expects = expects(&[
        "in_order = true",
        "by = '43.9s'\nevents = { kind = 'user', name = 'e', count = 20 }",
    ]);
    let more = format!("{}{steps}{expects}", distance("10ms"));
    met(&play(&joined("n1..n19 far", "45s", &more)));
}

#[test]
fn a_spike_of_latency_during_a_stream_of_events_does_not_reorder_them_for_long() {
    let event = format!(
        "event = {{ nodes = 'far', name = '{}', coalesce = false, payload = 'v{{}}' }}",
        "e".repeat(200)
    );
    let delay = |time| format!("link = {{ from = 'far', both = true, delay = '{time}' }}");
    let steps = steps(&[
        ("20s", &repeated(&event, "100ms", 300)),
        ("30s", &delay("100ms")),
        ("32s", &delay("10ms")),
    ]);
    let expects = expects(&["from = '33s'\nin_order = true"]);
    let more = format!("{}{steps}{expects}", distance("10ms"));
    met(&play(&joined("n1..n9 far", "52s", &more)));
}

#[test]
fn a_distant_site_does_not_delay_the_polls_of_a_local_query() {
    let query = "query = { nodes = 'n1', name = 'report', for = 'n1..n5', timeout = '300ms' }";
    let more = format!(
        "answers = {{ report = 'ok' }}\n\
         [[link]]\nfrom = 'n1..n5'\nto = 'n1..n5'\nloss = '2%'\n\
         [[link]]\nfrom = 'n1..n5'\nto = 'n6..n15'\nboth = true\ndelay = '100ms'\n{}{}",
        steps(&[("40s", &repeated(query, "1s", 60))]),
        expects(&["at = 'n1'\nanswers = { name = 'report', min = 299 }"]),
    );
    met(&play(&joined("n1..n15", "102s", &more)));
}

#[test]
fn a_distant_site_leaves_time_for_polls_of_nearer_members() {
    // The members are not near enough to count as local, and at first the asker has not probed them all.
    let query = "query = { nodes = 'n1', name = 'report', for = 'n1..n5', timeout = '300ms' }";
    let more = format!(
        "answers = {{ report = 'ok' }}\n\
         [[link]]\nfrom = 'n1..n5'\nto = 'n1..n5'\ndelay = '5ms'\nloss = '5%'\n\
         [[link]]\nfrom = 'n1..n5'\nto = 'n6..n20'\nboth = true\ndelay = '100ms'\n{}{}",
        steps(&[("5s", &repeated(query, "400ms", 100))]),
        expects(&["at = 'n1'\nanswers = { name = 'report', min = 490 }"]),
    );
    met(&play(&joined("n1..n20", "46s", &more)));
}

#[test]
fn near_responses_that_queue_in_the_downlink_are_not_polled_again() {
    let query = "query = { nodes = 'n1', name = 'report', timeout = '5s' }";
    let more = format!(
        "compress = false\nanswers = {{ report = {{ payload = {{ bytes = 900 }} }} }}\n\
         [link]\nfrom = 'n1..n22'\nto = 'n23..n30'\nboth = true\ndelay = '40ms'\n\
         [uplink]\nnodes = 'n1'\nup = '512kbit/s'\ndown = '512kbit/s'\n{}{}",
        steps(&[("62s", &repeated(query, "6s", 10))]),
        expects(&[
            "at = 'n1'\nanswers = { name = 'report', count = 300 }",
            "at = 'n1'\nfrom = '62s'\ntraffic = { max_received_bytes = 400_000 }",
        ]),
    );
    met(&play(&joined("n1..n30", "125s", &more)));
}

#[test]
fn a_short_timeout_leaves_time_for_polls_on_a_lossy_link() {
    let query = "query = { nodes = 'n1', name = 'report', timeout = '1s' }";
    let more = format!(
        "answers = {{ report = 'ok' }}\n[link]\ndelay = '40ms'\nloss = '15%'\n{}{}",
        steps(&[("10s", &repeated(query, "1s", 40))]),
        // In one of twelve seeds, all polls of one response are lost.
        expects(&["at = 'n1'\nanswers = { name = 'report', min = 799 }"]),
    );
    met(&play(&joined("n1..n20", "52s", &more)));
}

const LARGE_RUN: &str = "run = { nodes = 'a', name = 'deploy', payload = { bytes = 30_000 } }";
const DEPLOY: &str = "compress = false\nanswers = { deploy = 'done' }\n";
/// The distance from `a` and its neighbours to the other members.
const OFFICE: &str =
    "[link]\nfrom = ['a', 'l1..l5']\nto = 'n1..n19'\nboth = true\ndelay = '40ms'\n";

#[test]
fn frozen_near_members_do_not_hold_up_the_payloads_of_distant_ones() {
    let more = format!(
        "{DEPLOY}[[link]]\nfrom = 'a'\nboth = true\ndelay = '100ms'\n\
         [[link]]\nfrom = 'a'\nto = 'b1..b8'\nboth = true\ndelay = '10ms'\n{}{}",
        steps(&[("40s", LARGE_RUN), ("40.045s", "pause = 'b1..b8'")]),
        expects(&["at = 'a'\nreplies = '13 ok'"]),
    );
    let scenario = joined("a b1..b8 n1..n12", "48s", &more);
    assert_output(&run(&scenario, "--seeds 0..4"), 0, &[]);
}

#[test]
fn a_region_that_is_cut_off_during_its_payloads_is_not_taken_for_a_queue() {
    let more = format!(
        "{DEPLOY}{OFFICE}{}{}",
        steps(&[("40s", LARGE_RUN), ("40.17s", "cut = [['n1..n19'], '*']")]),
        expects(&["at = 'a'\nreplies = '6 ok'"]),
    );
    met(&play(&joined("a l1..l5 n1..n19", "46s", &more)));
}

#[test]
fn near_neighbours_do_not_hide_a_narrow_uplink() {
    let more = format!(
        "{DEPLOY}{OFFICE}[uplink]\nnodes = ['a', 'l1..l5']\nup = '256kbit/s'\n{}{}",
        steps(&[("40s", LARGE_RUN)]),
        expects(&["at = 'a'\nreplies = { exactly = 'run deploy: 25 ok' }"]),
    );
    met(&play(&joined("a l1..l5 n1..n19", "72s", &more)));
}

#[test]
fn the_first_payloads_do_not_fill_a_deep_queue() {
    let step = "run = { nodes = 'far', name = 'deploy', payload = { bytes = 60_000 } }";
    let more = format!(
        "{DEPLOY}{}[uplink]\nnodes = 'far'\nup = '128kbit/s'\nqueue = 128_000\n{}{}",
        distance("20ms"),
        steps(&[("45s", step)]),
        expects(&[
            "at = 'far'\nreplies = { exactly = 'run deploy: 20 ok' }",
            "never_events = ['member-failed']",
        ]),
    );
    met(&play(&joined("n1..n19 far", "170s", &more)));
}

#[test]
fn a_long_distance_beside_a_short_one_is_not_taken_for_a_queue() {
    let more = format!(
        "profile = 'wan'\n{DEPLOY}[[link]]\nfrom = 'a'\nboth = true\ndelay = '550ms'\n\
         [[link]]\nfrom = 'a'\nto = 'b1..b3'\nboth = true\ndelay = '10ms'\n{}{}",
        steps(&[("40s", LARGE_RUN)]),
        expects(&["at = 'a'\nreplies = { exactly = 'run deploy: 34 ok' }"]),
    );
    met(&play(&joined("a b1..b3 n1..n30", "53s", &more)));
}

#[test]
fn payloads_that_take_longer_than_the_timeout_reach_all_members() {
    let step =
        "run = { nodes = 'far', name = 'deploy', payload = { bytes = 30_000 }, timeout = '15s' }";
    let more = format!(
        "{DEPLOY}{}{NARROW}{}{}",
        distance("300ms"),
        steps(&[
            // The first try fails, and the second waits behind all other members.
            ("39s", "link = { from = 'far', to = 'n1', block = 'tcp' }"),
            ("40s", step),
            ("50s", "link = { block = 'none' }"),
        ]),
        expects(&["at = 'far'\nreplies = { exactly = 'run deploy: 20 ok' }"]),
    );
    met(&play(&joined("n1..n19 far", "90s", &more)));
}

#[test]
fn each_host_can_have_an_uplink_whose_bytes_and_drops_are_reported() {
    let uplinks = "compress = false\n[uplink]\nnodes = 'shop1..shop3'\neach = true\nup = '64kbit/s'\nqueue = 4000\n";
    let sale =
        "event = { nodes = 'shop1', name = 'sale', coalesce = false, payload = { bytes = 400 } }";
    let burst = steps(&[("1s", &format!("{sale}\nevery = '1ms'\ntimes = 5"))]);
    let scenario = joined("dc shop1..shop3", "1100ms", &(uplinks.to_owned() + &burst));
    let (_, text) = run(&scenario, "");
    let line = |host: &str| {
        let start = format!("uplink    {host}: up ");
        text.lines().find(|it| it.starts_with(&start)).expect(&text)
    };
    assert!(line("shop1").contains("packets dropped; down"), "{text}");
    assert!(!line("shop2").contains("dropped"), "{text}");
}

#[test]
fn an_uplink_carries_what_the_expectation_traffic_counts() {
    let uplink = "[uplink]\nnodes = '*'\neach = true\nup = '1Mbit/s'\n";
    let none = expects(&["at = 'a'\ntraffic = { max_bytes = 0 }"]);
    let (_, text) = run(
        &joined("a b c", "1m", &(uplink.to_owned() + &none)),
        "--format json",
    );
    let records = text
        .lines()
        .filter_map(|it| serde_json::from_str::<serde_json::Value>(it).ok());
    let records = Vec::from_iter(records);
    let of_kind = |kind: &str| records.iter().find(|it| it["kind"] == kind).expect(&text);
    let sent = &of_kind("faults")["uplinks"][0]["up_bytes"];
    let seen = of_kind("unmet")["seen"].as_str().unwrap();
    assert!(seen.ends_with(&format!(" {sent}")), "{sent}: {seen}");
}

#[test]
fn the_advice_for_a_rate_does_not_go_in_a_circle() {
    for key in ["rate", "bandwidth"] {
        let uplink = format!("[uplink]\nnodes = 'a'\n{key} = '1Mbit/s'");
        let (_, text) = run(&joined("a b", "1s", &uplink), "");
        assert!(
            text.contains("write up = ") && !text.contains("[link]"),
            "{text}"
        );
        let (_, text) = run(&joined("a b", "1s", &format!("{key} = 1")), "");
        assert!(
            text.contains("unknown key") && !text.contains("belongs"),
            "{text}"
        );
    }
}

#[test]
fn late_acks_are_logged_once_in_ten_minutes() {
    let logs = |delay: &str, count: u32| {
        let link = format!("[[link]]\nfrom = 'd..e'\ndelay = {delay:?}\n");
        let wanted = format!("at = 'a'\nlogs = {{ contains = 'are late', count = {count} }}");
        met(&play(&joined(
            "a b c d e",
            "15m",
            &(link + &expects(&[&wanted])),
        )));
    };
    logs("700ms", 2);
    logs("300ms", 0);
}
