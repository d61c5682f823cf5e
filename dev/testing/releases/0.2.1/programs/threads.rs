//! A member of a cluster in a program with threads: `cargo run --example threads -- NAME IP
//! [MEMBER]`.
//!
//! It asks the others for their uptime whenever somebody sends the event `survey`, and answers such a
//! query itself.

#![allow(clippy::disallowed_methods, reason = "a program may wait")]

use std::env::args;
use std::time::Instant;

use villein::{Agent, Error, Event};

fn main() -> Result<(), Error> {
    let [name, ip] =
        [1, 2].map(|number| args().nth(number).expect("usage: threads NAME IP [MEMBER]"));
    let me = Agent::builder(name).bind(ip).join(args().nth(3)).start()?;
    let started = Instant::now();
    me.on_query("uptime", move |_| format!("{:.0?}", started.elapsed()))
        .expect("a thread");
    for event in me.events() {
        match event {
            Event::User(event) if event.name == "survey" => {
                for answer in me.query("uptime").wait()? {
                    println!("{}: {}", answer.from, answer.text().trim());
                }
            }
            Event::User(event) if event.name == "stop" => break,
            _ => {}
        }
    }
    Ok(())
}
