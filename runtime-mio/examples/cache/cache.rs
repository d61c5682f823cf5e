//! A sharded read-through cache. Each key is cached by one member, its owner.
//!
//! A write goes to the store, and an event invalidates the key. While that event cannot arrive, the
//! owner serves the old value.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use villein::{Agent, Event, Feed, Member, Question};

/// The slow source of truth that all members share, such as a database.
pub(crate) trait Store: Send + Sync {
    fn read(&self, key: &str) -> io::Result<String>;
    fn write(&self, key: &str, value: &str) -> io::Result<()>;
}

pub(crate) struct Cache {
    pub(crate) agent: Agent,
    shard: Arc<Mutex<Shard>>,
    writes: AtomicU64,
}

struct Shard {
    store: Arc<dyn Store>,
    entries: BTreeMap<String, String>,
    /// The names of the live members.
    ring: Vec<String>,
}

impl Cache {
    /// Takes a started agent, so that a test can pass a simulated one.
    pub(crate) fn new(agent: Agent, store: Arc<dyn Store>) -> Self {
        let (entries, ring) = (BTreeMap::new(), Vec::new());
        let shard = Arc::new(Mutex::new(Shard {
            store,
            entries,
            ring,
        }));
        tokio::spawn(follow_members(agent.watch_members(), Arc::clone(&shard)));
        tokio::spawn(follow_events(agent.events(), Arc::clone(&shard)));
        let writes = AtomicU64::new(0);
        Self {
            agent,
            shard,
            writes,
        }
    }

    /// Picks the owner by rendezvous hashing, which moves few keys when the members change.
    pub(crate) fn owner(&self, key: &str) -> String {
        let shard = lock(&self.shard);
        let owner = shard.ring.iter().max_by_key(|name| weight(name, key));
        owner.cloned().unwrap_or_else(|| self.agent.name().into())
    }

    pub(crate) async fn get(&self, key: &str) -> Result<String, Box<dyn Error>> {
        let owner = self.owner(key);
        if owner == self.agent.name() {
            return Ok(lock(&self.shard).get(key)?);
        }
        // A busy cache would use a port of its own for this, and announce it in a tag.
        let question = Question::new("get").payload(key).to([owner]);
        let mut answers = self
            .agent
            .query(question.timeout(Duration::from_millis(500)))
            .await?;
        match answers.next().await {
            Some(answer) => Ok(answer.text().into()),
            None => Ok(lock(&self.shard).store.read(key)?),
        }
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<(), Box<dyn Error>> {
        lock(&self.shard).put(key, value)?;
        // Equal events of members that cannot hear each other may count as one, so each has its own version.
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        let payload = format!("{}.{number}\n{key}", self.agent.name());
        Ok(self.agent.event("invalidate", payload).await?)
    }
}

impl Shard {
    fn get(&mut self, key: &str) -> io::Result<String> {
        if !self.entries.contains_key(key) {
            self.entries.insert(key.into(), self.store.read(key)?);
        }
        Ok(self.entries[key].clone())
    }

    fn put(&mut self, key: &str, value: &str) -> io::Result<()> {
        self.entries.remove(key);
        self.store.write(key, value)
    }
}

async fn follow_members(mut watch: Feed<Vec<Member>>, shard: Arc<Mutex<Shard>>) {
    while let Some(members) = watch.next().await {
        let alive = members.into_iter().filter(Member::is_alive);
        lock(&shard).ring = alive.map(|member| member.name).collect();
    }
}

async fn follow_events(mut events: Feed<Event>, shard: Arc<Mutex<Shard>>) {
    while let Some(event) = events.next().await {
        let mut shard = lock(&shard);
        match event {
            Event::User(event) if event.name == "invalidate" => {
                if let Some((_version, key)) = event.text().split_once('\n') {
                    shard.entries.remove(key);
                }
            }
            // Without an answer, the asker reads the store and gets the error itself.
            Event::Query(query) if query.name == "get" => {
                if let Ok(value) = shard.get(&query.text()) {
                    query.answer(value);
                }
            }
            // Invalidations may be missing. A member that was cut off and then crashed has taken its
            // own with it.
            Event::Lost(_) | Event::Missed(_) | Event::Failed(_) | Event::Joined(_) => {
                shard.entries.clear();
            }
            _ => {}
        }
    }
}

/// FNV-1a. All members must agree on it, which the standard library's hasher does not promise.
fn weight(member: &str, key: &str) -> u32 {
    let bytes = member.bytes().chain([0]).chain(key.bytes());
    bytes.fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

fn lock(shard: &Mutex<Shard>) -> MutexGuard<'_, Shard> {
    shard.lock().expect("no task has panicked")
}
