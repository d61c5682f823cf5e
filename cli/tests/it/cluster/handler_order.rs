//! The order in which the events behind a slow handler are handled.

use rustix::process::Signal;
use villein_testing::{Folder, side_by_side};

use crate::support::events::{blocking_handler, seen_until, send, wait_for_info};
use crate::support::process::{Agent, with_each_program};
use crate::support::runs::unblock;

/// Returns a handler that appends the kind of each event, and its member or payload, to `seen`.
fn recording_handler(folder: &Folder) -> String {
    let filter = "member-update,member-leave,user:job,query:load";
    let file = folder.write("seen", "");
    format!("-event-handler={filter}=echo $SERF_EVENT $(cut -f1) >>{file}")
}

#[test]
fn handlers_run_in_the_order_of_arrival_as_in_hashicorps_agent() {
    with_each_program(|program| {
        let (net, folder) = (net!(), Folder::new());
        let handlers = [blocking_handler(&folder), recording_handler(&folder)];
        let flags = handlers.each_ref().map(String::as_str);
        let agent = Agent::start_program(program.clone(), net, 11, "lb", &flags);
        let web = Agent::start(net, 12, "web", &["-join", &agent.ip]);
        // A blocked HashiCorp agent does not show when a member event leaves its coalescing window.
        // So wait for another member's window, and then for that of a coalescing user event.
        let other = Agent::start(net, 13, "other", &["-join", &agent.ip]);
        let settle = |kind: &str| {
            other
                .process
                .output
                .wait_for(&format!("Received event: {kind}"));
            other.ask(&["event", kind]);
            other
                .process
                .output
                .wait_for(&format!("user-event: {kind}"));
        };
        settle("member-join");
        send(&agent, "block", "");
        send(&agent, "job", "1");
        web.ask(&["tags", "-set", "role=web"]);
        let members = |agent: &Agent| agent.ask(&["members", "-name=web"]);
        agent.wait_until("the tag", members, |it| it.contains("role=web"));
        settle("member-update");
        agent.ask(&["query", "-timeout=200ms", "load", "2"]);
        send(&agent, "job", "3");
        web.ask(&["leave"]);
        agent.wait_until("the leave", members, |it| it.contains("left"));
        settle("member-leave");
        send(&agent, "job", "4");
        unblock(&folder);
        assert_eq!(
            seen_until(&agent, &folder, "user 4"),
            "user 1\nmember-update web\nquery 2\nuser 3\nmember-leave web\nuser 4\n",
            "{program:?}"
        );
    });
}

#[test]
fn a_leave_goes_first_and_user_events_wait_only_if_the_next_agent_can_catch_up() {
    let cases = [(true, true), (true, false), (false, true)];
    side_by_side(cases, |(rejoins, has_peer)| {
        let (net, folder) = (net!(), Folder::new());
        let ops = has_peer.then(|| Agent::start(net, 11, "ops", &[]));
        let mut flags = vec![
            blocking_handler(&folder),
            recording_handler(&folder),
            format!("-snapshot={}", folder.path("snapshot")),
            format!("-rejoin={rejoins}"),
        ];
        flags.extend(ops.as_ref().map(|it| format!("-join={}", it.ip)));
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        let start = || Agent::start(net, 12, "web", &flags);
        let web = start();
        send(&web, "block", "");
        send(&web, "job", "1");
        web.ask(&["leave"]);
        wait_for_info(&web, "events_waiting = 2");
        unblock(&folder);
        web.process.end();
        if rejoins && has_peer {
            assert_eq!(folder.read("seen"), "member-leave web\n");
            seen_until(&start(), &folder, "user 1");
        }
        assert_eq!(folder.read("seen"), "member-leave web\nuser 1\n");
    });
}

#[test]
fn a_leaving_agent_handles_the_event_that_it_has_just_accepted() {
    let (net, folder) = (net!(), Folder::new());
    let ops = Agent::start(net, 11, "ops", &[]);
    let flags = [
        recording_handler(&folder),
        format!("-snapshot={}", folder.path("snapshot")),
        format!("-join={}", ops.ip),
        "-rejoin".to_owned(),
    ];
    let web = Agent::start(net, 12, "web", &flags.each_ref().map(String::as_str));
    web.ask(&["event", "job", "1"]);
    web.process.signal(Signal::INT);
    web.process.end();
    assert!(folder.read("seen").contains("user 1\n"));
}
