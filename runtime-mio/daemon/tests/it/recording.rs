//! An agent whose recording fails while it runs.

use std::fs;
use std::path::PathBuf;

use villein::internal::files::recorder::RecordOptions;
use villein_testing::Folder;

use crate::support::Running;

#[test]
fn an_agent_goes_on_when_its_recording_can_no_longer_be_written() {
    let folder = Folder::new();
    let path = PathBuf::from(folder.path("recording"));
    // The limit of 64 bytes makes segments short. The next one is soon due, but its directory has
    // been removed.
    let record = RecordOptions {
        directory: path.clone(),
        limit: 64,
    };
    let one = Running::start("r1", |options| options.driver.record = Some(record));
    one.output.wait_for("[WARN] agent: Recording to ");
    fs::remove_dir_all(&path).expect("it was there");
    let mut client = one.client();
    let payload = "x".repeat(400);
    for _ in 0..200 {
        client.event("load", &payload);
    }
    one.output
        .wait_for("[ERR] agent: The recording is interrupted, it cannot be written: ");
    client.event("load", &payload);
    one.wait_for_members("r1 alive");
    let told = one
        .output
        .lines()
        .iter()
        .filter(|line| line.contains("The recording is interrupted"))
        .count();
    assert_eq!(told, 1, "it is said once");
}
