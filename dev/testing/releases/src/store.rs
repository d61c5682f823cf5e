//! Writes a serialized `Config` and the checkpoints of a busy cluster: `store DIRECTORY`.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use villein_core::{Command, KeyRequest, Question};
use villein_releases::{Cluster, addr, config, describe, event};

fn main() -> Result<(), Box<dyn Error>> {
    let directory = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: store DIRECTORY")?);
    let serialized = postcard::to_vec(&config(1)).map_err(|error| error.to_string())?;
    fs::write(directory.join("config.postcard"), serialized)?;

    // n1 to n3 keep running, n4 fails, and n5 leaves.
    let mut cluster = Cluster::default();
    (1..=5).for_each(|number| cluster.start(number));
    cluster.run(10);
    cluster.command(2, event("delivered", false));
    cluster.command(3, Command::Key(KeyRequest::Install([3; 24].into())));
    let set = [(b"version".into(), b"7".into())].into();
    let delete = Vec::new();
    cluster.command(1, Command::SetTags { set, delete });
    cluster.command(5, Command::Leave);
    cluster.nodes.remove(&4);
    cluster.run(30);
    cluster.nodes.remove(&5);

    // Work that is in flight at the checkpoint.
    let question = Question {
        name: b"load"[..].into(),
        payload: [].into(),
        filters: Vec::new(),
        ack: true,
        relay_factor: 1,
        timeout: Some(Duration::from_secs(20)),
    };
    cluster.command(1, Command::Query(Box::new(question)));
    cluster.command(1, Command::Why(None));
    cluster.run(1);
    cluster.command(1, event("held", true));
    cluster.command(2, Command::Key(KeyRequest::List));
    let targets = vec![addr(1).to_string().as_str().into()];
    let replay = true;
    cluster.command(3, Command::Join { targets, replay });

    for (number, node) in &cluster.nodes {
        let path = directory.join(format!("n{number}"));
        fs::write(path.with_extension("checkpoint"), node.checkpoint())?;
        fs::write(path.with_extension("txt"), describe(node))?;
    }
    Ok(())
}
