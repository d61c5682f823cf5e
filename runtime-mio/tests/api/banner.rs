//! The fixed service of runtime-mio/TESTING.md, which shows only the part that has changed.

use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use villein::{Agent, Error, Event, testing::Cluster};

struct Banner {
    agent: Agent,
    state: Arc<Mutex<(u64, String)>>,
}

impl Banner {
    fn new(agent: Agent) -> Self {
        let state = Arc::new(Mutex::new((0, String::new())));
        let (mut events, shared) = (agent.events(), state.clone());
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if let Event::User(event) = event {
                    let payload = event.text();
                    let (version, text) = payload.split_once(' ').unwrap();
                    let mut state = shared.lock().unwrap();
                    *state = state.clone().max((version.parse().unwrap(), text.into()));
                }
            }
        });
        Self { agent, state }
    }

    async fn set(&self, text: &str) -> Result<(), Error> {
        let version = self.state.lock().unwrap().0 + 1;
        self.agent
            .event("banner", format!("{version} {text}"))
            .await
    }

    fn get(&self) -> String {
        self.state.lock().unwrap().1.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn hosts_agree_after_a_partition() -> Result<(), Error> {
    let cluster = Cluster::new(7);
    tokio::spawn(cluster.clone().drive(sleep));
    let a = Banner::new(cluster.start(Agent::builder("a"))?);
    let b = Banner::new(cluster.start(Agent::builder("b").join(["a"]))?);
    sleep(Duration::from_secs(5)).await;

    cluster.cut(&["a"], &["b"]);
    a.set("sale").await?;
    b.set("closed").await?;
    sleep(Duration::from_secs(60)).await;
    cluster.heal();
    sleep(Duration::from_secs(15)).await;

    assert_eq!(a.get(), b.get());
    Ok(())
}

#[test]
fn the_guide_shows_this_service() {
    let (_, rest) = include_str!("../../TESTING.md")
        .split_once("```rust,ignore")
        .unwrap();
    let (shown, _) = rest.split_once("```").unwrap();
    let compact = |code: &str| String::from_iter(code.split_whitespace());
    assert!(compact(include_str!("banner.rs")).contains(&compact(shown)));
}
