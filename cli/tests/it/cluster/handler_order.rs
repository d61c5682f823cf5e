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
fn a_leave_goes_first_and_the_waiting_user_events_follow() {
    side_by_side([true, false], |rejoins| {
        let (net, folder) = (net!(), Folder::new());
        let ops = Agent::start(net, 11, "ops", &[]);
        let flags = [
            blocking_handler(&folder),
            recording_handler(&folder),
            format!("-snapshot={}", folder.path("snapshot")),
            format!("-join={}", ops.ip),
            format!("-rejoin={rejoins}"),
        ];
        let web = Agent::start(net, 12, "web", &flags.each_ref().map(String::as_str));
        send(&web, "block", "");
        send(&web, "job", "1");
        web.process.signal(Signal::INT);
        wait_for_info(&web, "events_waiting = 2");
        unblock(&folder);
        web.process.end();
        assert_eq!(folder.read("seen"), "member-leave web\nuser 1\n");
    });
}
