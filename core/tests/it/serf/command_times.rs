//! Commands that Serf answers only after several rounds of gossip.

use crate::*;

#[test]
fn commands_end_within_one_gossip_interval() {
    let (node, prune) = (name(19), false);
    let commands = [
        Command::ReplaceTags(tags(&[("role", "web")])),
        Command::ForceLeave { node, prune },
        Command::Key(KeyRequest::List),
    ];
    for command in commands {
        let mut cluster = Cluster::joined(20, |_| ());
        cluster.run(30 * SECOND);
        cluster.observed.replies.clear();
        cluster.command(0, command.clone());
        cluster.run(120 * MILLISECOND);
        assert_eq!(cluster.observed.replies.len(), 1, "{command:?}");
    }
}
