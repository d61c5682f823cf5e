//! A program in a cluster of HashiCorp's Serf.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use villein::{Agent, Event};
use villein_testing::{KEY, hashicorp_serf, wait_until};

/// An agent of HashiCorp's Serf, which is killed when this is dropped.
struct Original<'a> {
    program: &'a Path,
    ip: &'a str,
    agent: Child,
}

impl<'a> Original<'a> {
    fn start(program: &'a Path, ip: &'a str, words: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args([
            "agent",
            "-node=original",
            "-bind",
            ip,
            "-rpc-addr",
            &format!("{ip}:7373"),
        ]);
        let agent = command
            .args(words)
            .stdout(Stdio::null())
            .spawn()
            .expect("starts");
        let original = Self { program, ip, agent };
        wait_until(|| original.ask(&["members"]).contains("alive"));
        original
    }

    fn ask(&self, words: &[&str]) -> String {
        let output = Command::new(self.program)
            .args(words)
            .env("SERF_RPC_ADDR", format!("{}:7373", self.ip))
            .output();
        let output = output.expect("runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr)
    }
}

impl Drop for Original<'_> {
    fn drop(&mut self) {
        self.agent
            .kill()
            .and_then(|()| self.agent.wait())
            .expect("is ours");
    }
}

/// The program of the package's documentation. Returns the names of the members that it has seen or
/// that have asked it.
async fn program(ip: &str, member: &str, key: Option<&str>) -> Result<Vec<String>, villein::Error> {
    let me = Agent::builder("web-7")
        .bind(ip)
        .join([member])
        .tag("role", "web");
    let me = if let Some(key) = key { me.key(key) } else { me }.start()?;
    let mut events = me.events();
    let mut seen = Vec::new();
    while let Some(event) = events.next().await {
        match event {
            Event::Joined(member) => {
                seen.push(member.name);
                me.event("deploy", "v2").await?;
            }
            Event::User(event) if event.name == "stop" => break,
            Event::Query(query) => {
                query.answer("0.3");
                seen.push(format!("{} asks", query.from));
            }
            _ => {}
        }
    }
    Ok(seen)
}

#[test]
fn a_program_is_a_member_of_a_cluster_of_hashicorps_agents() {
    let Some(serf) = hashicorp_serf().filter(|_| villein_testing::has_loopback_aliases()) else {
        return;
    };
    let play = |net: &str, key: Option<&str>| {
        let [ip, member] = [1, 2].map(|host| format!("{net}.{host}"));
        let encrypt = key.map(|key| format!("-encrypt={key}"));
        let original = Original::start(&serf, &member, encrypt.as_deref().as_slice());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        std::thread::scope(|scope| {
            let seen = scope.spawn(|| runtime.block_on(program(&ip, &member, key)));
            wait_until(|| {
                original
                    .ask(&["members", "-status=alive", "-tag=role=web"])
                    .contains("web-7")
            });
            wait_until(|| {
                original
                    .ask(&["query", "-no-ack", "load"])
                    .contains("Response from 'web-7': 0.3")
            });
            original.ask(&["event", "stop"]);
            let seen = seen.join().expect("no panic").expect("no error");
            assert!(
                ["original", "web-7", "original asks"]
                    .iter()
                    .all(|name| seen.iter().any(|seen| seen == name)),
                "{seen:?}"
            );
        });
        wait_until(|| original.ask(&["members", "-status=left"]).contains("web-7"));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| play("127.0.96", None));
        scope.spawn(|| play("127.0.97", Some(KEY)));
    });
}
