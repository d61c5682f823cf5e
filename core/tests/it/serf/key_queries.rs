//! Nodes that refuse key queries.

use crate::*;

const OLD: [u8; 16] = [1; 16];
const NEW: [u8; 32] = [2; 32];

#[test]
fn a_node_can_refuse_to_change_and_to_list_its_keys() {
    let mut cluster = Cluster::joined(2, |config| {
        config.keys = [OLD]
            .iter()
            .chain(&[[3; 16]])
            .filter_map(|bytes| Key::new(bytes).ok())
            .collect();
        config.serf.key_queries = config.name != name(1);
    });
    let before: Vec<Key> = cluster.node(1).keys().cloned().collect();
    for (request, task) in [
        (KeyRequest::Install(NEW.into()), "install-key"),
        (KeyRequest::Use([3; 16].into()), "use-key"),
        (KeyRequest::Remove(NEW.into()), "remove-key"),
        (KeyRequest::List, "list-keys"),
    ] {
        let id = cluster.command(0, Command::Key(request));
        cluster.run(5 * SECOND);
        let Some(Reply::Keys(outcome)) = cluster.observed.last_replies.get(&(0, id)) else {
            panic!("{task}: no outcome")
        };
        assert_eq!((outcome.responses, outcome.errors), (2, 1), "{task}");
        let said = outcome.messages.get(&name(1)).map(|text| &**text);
        assert_eq!(
            said,
            Some("key queries are disabled on this node (disable_key_queries)"),
            "{task}"
        );
        let refused = Log::KeyQueryRefused(task, name(0));
        assert_eq!(refused.level(), Level::Warn);
        assert!(
            cluster.observed.has_log(1, &refused),
            "{task} is not logged"
        );
    }
    assert_eq!(cluster.node(1).keys().cloned().collect::<Vec<_>>(), before);
}
