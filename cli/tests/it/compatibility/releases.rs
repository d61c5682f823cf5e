//! An agent starts with the files that the agents of earlier releases wrote.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use villein_testing::{Folder, Value, map, releases, text};

use crate::support::process::{Agent, wait_for_members};

#[test]
fn the_files_of_an_agent_open_whole() {
    for (_, files) in releases() {
        let (net, folder) = (net!(), Folder::new());
        let read = |name: &str| files.read(name);
        let keys: Vec<String> = serde_json::from_str(&read("keyring")).expect("a keyring");
        // Only the paths and the network differ from the stored files.
        let snapshot = read("snapshot");
        let peer = snapshot
            .lines()
            .find_map(|it| it.strip_prefix("alive: n2 "));
        let stored_net = peer.and_then(|addr| addr.strip_suffix("2:7946"));
        let moved = |text: &str| text.replace(stored_net.expect("a peer"), &net.ip(1));
        // Releases before 0.2.2 have neither this file nor templates.
        let has_handlers = fs::exists(files.path("snapshot.handlers")).expect("a folder");
        if has_handlers {
            let path = folder.write("snapshot.handlers", &read("snapshot.handlers"));
            fs::set_permissions(path, Permissions::from_mode(0o600)).expect("it is ours");
        }
        let mut config = read("agent.json");
        for (name, text) in [
            ("tags", read("tags")),
            ("keyring", read("keyring")),
            ("snapshot", moved(&snapshot)),
        ] {
            let path = folder.write(name, &text);
            config = config.replace(&format!("{name:?}"), &format!("{path:?}"));
        }
        let config = folder.write("agent.json", &config);

        let n2 = Agent::start(net, 12, "n2", &["-encrypt", &keys[0]]);
        let n1 = Agent::start(net, 11, "n1", &["-config-file", &config]);
        wait_for_members([&n1, &n2], "n1 alive, n2 alive");
        assert!(
            n2.ask(&["members", "-tag", "note=büro 7"])
                .starts_with("n1 ")
        );
        assert!(n2.ask(&["query", "-node=n1", "role"]).contains("'n1': web"));
        assert_eq!((keys.len(), n1.stat("event_time")), (2, 2));
        let listed = n1.ask(&["keys", "-list"]);
        assert!(keys.iter().all(|key| listed.contains(key)), "{listed}");
        n1.ask(&["event", "long", &"x".repeat(800)]);
        if has_handlers {
            let template = folder.write("template.j2", &read("template.j2"));
            let rendered = n1.run(&["watch", "-once", "-grace=0", "-template", &template]);
            assert_eq!(rendered.stdout, moved(&read("template.out")));
        }
        if has_handlers && cfg!(target_os = "linux") {
            let dry_run = map([("Name", text("role")), ("DryRun", Value::Bool(true))]);
            let reply = n1.client().ask("run", Some(dry_run));
            let runs = reply.field("Inherited").list().iter();
            assert_eq!(
                Vec::from_iter(runs.map(|it| it.field("State").text())),
                ["ok", "ended"]
            );
        }
        let log = n1.process.output.text();
        assert!(!log.contains("Warning") && !log.contains("[ERR]"), "{log}");
    }
}
