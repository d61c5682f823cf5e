//! The only test in its process, because it limits and counts what the process has.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, reason = "tests may wait")]

use std::fs::File;
use std::io::{self, Seek as _};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use villein::Agent;
use villein::testing::Cluster;

#[test]
fn a_simulated_cluster_opens_no_socket_or_file_and_starts_no_thread() {
    let mut status = File::open("/proc/self/status").unwrap();
    let mut threads = || {
        status.rewind().unwrap();
        let text = io::read_to_string(&status).unwrap();
        text.lines()
            .find(|it| it.starts_with("Threads:"))
            .unwrap()
            .to_owned()
    };
    let (before, limit) = (threads(), getrlimit(Resource::Nofile));
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(0),
            ..limit
        },
    )
    .unwrap();
    assert!(std::net::UdpSocket::bind("127.0.0.1:0").is_err());

    let cluster = Cluster::new(1);
    let own = std::thread::current().id();
    let [a, b] = ["a", "b"].map(|name| {
        let builder = Agent::builder(name)
            .join(["a"])
            .snapshot("snapshot")
            .key(villein_testing::KEY);
        let builder = builder.log(move |_, _| assert_eq!(std::thread::current().id(), own));
        cluster.start(builder).unwrap()
    });
    b.on_query("ping", |_| "pong").unwrap();
    let (joined, _watch) = (a.joined(Duration::from_secs(9)), a.watch_members());
    assert_eq!(threads(), before);
    joined.wait().unwrap();
    assert_eq!(
        a.query("ping").wait().unwrap().wait().unwrap().text(),
        "pong"
    );
    b.shutdown().wait().unwrap();
    assert_eq!(threads(), before);
    setrlimit(Resource::Nofile, limit).unwrap();
}
