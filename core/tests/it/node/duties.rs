//! What a node does about a driver that forgets one of its duties, and the duties that it spares it.

use crate::*;

fn errors(single: &SingleNode) -> Vec<Log> {
    let mut logs = single.logs();
    logs.retain(|it| it.to_string().contains("error of the driver"));
    logs
}

#[test]
fn a_new_node_is_due_at_its_start() {
    let single = SingleNode::unstarted(|_| ());
    assert_eq!(single.node.next_deadline(), Some(Time::ZERO));
}

#[test]
fn a_missing_answer_is_logged_once() {
    let mut single = SingleNode::unstarted(|config| config.serf.tags_file = true);
    single.command(join_through("one.example"));
    single.command(Command::ReplaceTags(tags(&[("role", "web")])));
    single.wait(limits::ANSWER_OVERDUE - SECOND);
    assert_eq!(errors(&single), []);
    single.command(join_through("two.example"));
    single.wait(5 * limits::ANSWER_OVERDUE);
    let wanted = [
        Log::LookupUnanswered(ResolveId(1), limits::ANSWER_OVERDUE),
        Log::WriteUnanswered(PersistId(1), limits::ANSWER_OVERDUE),
    ];
    assert_eq!(errors(&single), wanted);
}

#[test]
fn an_answer_that_has_waited_in_a_stall_is_not_overdue() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.command(join_through("one.example"));
    single.now = single.now + 5 * limits::ANSWER_OVERDUE;
    single.resolve(Err("no such host"));
    single.wait(5 * limits::ANSWER_OVERDUE);
    assert_eq!(errors(&single), []);
}

#[test]
fn an_invalid_stream_id_is_logged_once() {
    let mut single = SingleNode::new(|_| ());
    for id in [1, 2, 4] {
        single.stream(StreamId(id), StreamEvent::Accepted { from: addr(1) });
    }
    assert_eq!(errors(&single), [Log::BadStreamId(StreamId(2))]);
    assert_eq!(single.aborted(), [2, 4]);
}

#[test]
fn a_source_address_from_a_dual_stack_socket_counts_as_ipv4() {
    let mut single = SingleNode::new(|_| ());
    let from = "[::ffff:10.9.9.9]:7946".parse().unwrap();
    single.stream(StreamId(1), StreamEvent::Accepted { from });
    assert!(single.has_logged(&Log::StreamFrom("10.9.9.9:7946".parse().unwrap())));
}

#[test]
fn the_settings_of_a_driver_survive_an_upgrade() {
    let single = SingleNode::new(|config| {
        config.delivery.reports_handled = true;
        config.delivery.direct_send = false;
        (config.bind_port, config.measure, config.is_standalone) = (Some(7), true, true);
    });
    let upgraded = super::upgrade::upgraded(&single.node);
    assert_eq!(
        format!("{:?}", upgraded.config()),
        format!("{:?}", single.node.config())
    );
}
