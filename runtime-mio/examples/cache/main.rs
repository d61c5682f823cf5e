//! A sharded cache for the files in a directory: `cargo run --example cache -- DIR NAME IP [MEMBER]`.
//!
//! It reads the commands `get KEY` and `put KEY VALUE` from standard input.
//! `cargo test --example cache` tests it on a simulated cluster.

#![allow(clippy::disallowed_methods, reason = "a program may wait")]

mod cache;
#[cfg(test)]
mod tests;

use std::env::args;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use tokio::task::spawn_blocking;
use villein::Agent;

use crate::cache::{Cache, Store};

/// A store with one file per key.
struct Directory(PathBuf);

impl Directory {
    fn path(&self, key: &str) -> io::Result<PathBuf> {
        if key.is_empty() || !key.chars().all(char::is_alphanumeric) {
            return Err(io::Error::other("a key has only letters and digits"));
        }
        Ok(self.0.join(key))
    }
}

impl Store for Directory {
    fn read(&self, key: &str) -> io::Result<String> {
        fs::read_to_string(self.path(key)?)
    }

    fn write(&self, key: &str, value: &str) -> io::Result<()> {
        fs::write(self.path(key)?, value)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let [Some(directory), Some(name), Some(ip), member] = [1, 2, 3, 4].map(|it| args().nth(it))
    else {
        return Err("usage: cache DIR NAME IP [MEMBER]".into());
    };
    let agent = Agent::builder(name).bind(ip).join(member).start()?;
    let cache = Cache::new(agent, Arc::new(Directory(directory.into())));
    while let Some(line) = spawn_blocking(|| io::stdin().lines().next()).await? {
        let result = match Vec::from_iter(line?.trim().splitn(3, ' '))[..] {
            ["get", key] => cache.get(key).await,
            ["put", key, value] => cache.put(key, value).await.map(|()| "ok".into()),
            _ => Err("write 'get KEY' or 'put KEY VALUE'".into()),
        };
        match result {
            Ok(text) => println!("{text}"),
            Err(error) => eprintln!("error: {error}"),
        }
    }
    Ok(cache.agent.shutdown().await?)
}
