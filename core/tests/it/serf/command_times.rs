//! Commands that Serf answers only after several rounds of gossip.

use crate::*;

#[test]
fn a_key_command_ends_within_one_gossip_interval() {
    let mut cluster = Cluster::joined(20, |_| ());
    cluster.run(30 * SECOND);
    cluster.observed.replies.clear();
    cluster.command(0, Command::Key(KeyRequest::List));
    cluster.run(120 * MILLISECOND);
    assert_eq!(cluster.observed.replies.len(), 1);
}
