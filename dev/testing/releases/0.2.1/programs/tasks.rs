//! A member of a cluster in a program with tokio: `cargo run --example tasks -- NAME IP [MEMBER]`.
//!
//! `serf event stop` ends it, and it answers `serf query version`.

use std::env::args;
use std::error::Error;

use villein::{Agent, Event};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let [name, ip] =
        [1, 2].map(|number| args().nth(number).expect("usage: tasks NAME IP [MEMBER]"));
    let me = Agent::builder(name)
        .bind(ip)
        .join(args().nth(3))
        .tag("role", "web")
        .start()?;
    let mut events = me.events();
    me.event("deploy", "v2").await?;
    while let Some(event) = events.next().await {
        match event {
            Event::Joined(member) => println!("{} joined: {:?}", member.name, member.tags),
            Event::Left(member) | Event::Failed(member) => println!("{} is gone", member.name),
            Event::User(event) if event.name == "stop" => break,
            Event::Query(query) if query.name == "version" => query.answer("0.3"),
            _ => {}
        }
    }
    me.leave().await?;
    Ok(())
}
