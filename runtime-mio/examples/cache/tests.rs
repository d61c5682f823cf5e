use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use villein::Agent;
use villein::testing::Cluster;

use crate::cache::{Cache, Store};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Default)]
struct Memory {
    values: Mutex<BTreeMap<String, String>>,
    reads: AtomicUsize,
}

impl Store for Memory {
    fn read(&self, key: &str) -> io::Result<String> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Ok(self.values.lock().unwrap()[key].clone())
    }

    fn write(&self, key: &str, value: &str) -> io::Result<()> {
        self.values.lock().unwrap().insert(key.into(), value.into());
        Ok(())
    }
}

struct Site {
    cluster: Cluster,
    driver: JoinHandle<()>,
    store: Arc<Memory>,
}

impl Site {
    /// Returns three caches, and a key that the first one has cached with the value "old".
    async fn new(seed: u64) -> (Self, [Cache; 3], String) {
        let cluster = Cluster::new(seed);
        let driver = tokio::spawn(cluster.clone().drive(tokio::time::sleep));
        let store = Arc::default();
        let site = Self {
            cluster,
            driver,
            store,
        };
        let caches = NAMES.map(|name| site.start(name));
        sleep(5).await;

        let mut keys = (0..100).map(|number| format!("key{number}"));
        let key = keys.find(|key| caches[0].owner(key) == "a").unwrap();
        site.store.write(&key, "old").unwrap();
        assert_all_get(&caches, &key, "old").await;
        assert_eq!(site.store.reads.load(Ordering::Relaxed), 1);
        (site, caches, key)
    }

    fn start(&self, name: &str) -> Cache {
        let agent = self
            .cluster
            .start(Agent::builder(name).join(NAMES))
            .unwrap();
        Cache::new(agent, self.store.clone())
    }
}

async fn sleep(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn assert_all_get(caches: &[Cache], key: &str, wanted: &str) {
    for cache in caches {
        assert_eq!(
            cache.get(key).await.unwrap(),
            wanted,
            "at {}",
            cache.agent.name()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn caches_recover_after_a_partition() {
    let (site, [a, b, c], key) = Site::new(7).await;
    site.cluster.cut(&["a", "b"], &["c"]);
    sleep(60).await;
    assert_eq!(b.get(&key).await.unwrap(), "old");
    c.put(&key, "new").await.unwrap();
    assert_eq!(c.owner(&key), "c");
    assert_eq!(b.get(&key).await.unwrap(), "old");

    site.cluster.heal();
    sleep(15).await;
    assert_eq!(c.owner(&key), "a");
    assert_all_get(&[a, b, c], &key, "new").await;
    insta::assert_snapshot!(site.cluster.timeline());
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_short_partition_can_write_one_key() {
    let (site, caches, key) = Site::new(7).await;
    let [a, b, c] = &caches;
    site.cluster.cut(&["a", "b"], &["c"]);
    b.put(&key, "first").await.unwrap();
    sleep(1).await;
    assert_eq!(a.get(&key).await.unwrap(), "first");
    c.put(&key, "second").await.unwrap();
    site.cluster.heal();
    sleep(60).await;
    assert_all_get(&caches, &key, "second").await;
}

#[tokio::test(start_paused = true)]
async fn a_write_survives_the_crash_and_restart_of_its_writer() {
    let (site, mut caches, key) = Site::new(7).await;
    site.cluster.cut(&["a", "b"], &["c"]);
    caches[2].put(&key, "new").await.unwrap();
    site.cluster.crash("c");
    site.cluster.heal();
    sleep(10).await;
    assert_all_get(&caches[..2], &key, "new").await;

    caches[2] = site.start("c");
    sleep(5).await;
    caches[2].put(&key, "newer").await.unwrap();
    sleep(1).await;
    assert_all_get(&caches, &key, "newer").await;
}

#[tokio::test(start_paused = true)]
async fn invalidations_arrive_despite_packet_loss() {
    write_under_packet_loss(0..3).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "run by .ci/run"]
async fn slow_invalidations_arrive_with_many_seeds() {
    write_under_packet_loss(3..100).await;
}

async fn write_under_packet_loss(seeds: Range<u64>) {
    for seed in seeds {
        let (site, caches, key) = Site::new(seed).await;
        site.cluster.loss(0.2);
        for (writer, value) in caches.iter().zip(["one", "two", "three"]) {
            writer.put(&key, value).await.unwrap();
            sleep(10).await;
            assert_all_get(&caches, &key, value).await;
        }
        site.driver.abort();
    }
}
