//! Folders with modes that root does not notice.

use std::process::Command;

use villein_testing::installed;

use crate::support::process::{UP, programs};
use crate::support::surroundings::Host;

#[test]
fn tags_and_the_snapshot_are_kept_in_a_folder_that_the_agent_cannot_list() {
    let Some(setpriv) = installed("setpriv") else {
        return;
    };
    for program in programs() {
        let Some(host) = Host::new("true") else {
            return;
        };
        let [folder, tags, snapshot] =
            ["state", "state/tags.json", "state/snapshot"].map(|name| host.folder.path(name));
        host.namespace
            .run(&format!("mkdir -m 0300 {folder}"))
            .expect("is permitted");
        // Without capabilities, modes count for root too.
        let mut agent = Command::new(&setpriv);
        let words = [
            "agent",
            "-node=n1",
            "-bind=127.0.1.1",
            "-tags-file",
            &tags,
            "-snapshot",
            &snapshot,
        ];
        let serf = program.command(&words);
        agent
            .args(["--bounding-set=-all", "--inh-caps=-all"])
            .arg(serf.get_program())
            .args(serf.get_args());
        let agent = host.spawn(agent);
        agent.output.wait_for(UP);
        let (code, text) = host
            .spawn(program.command(&["tags", "-set", "role=web"]))
            .end();
        assert_eq!(
            (code, text.as_str()),
            (Some(0), "Successfully updated agent tags\n"),
            "{}",
            agent.output.text()
        );
        assert!(host.folder.read("state/tags.json").contains("web"));
        assert!(
            !agent.output.text().contains("Failed to update snapshot"),
            "{}",
            agent.output.text()
        );
    }
}
