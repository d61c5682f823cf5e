//! Keeps the agent's tag at the newest result.
//!
//! An agent without a tags file loses the tag at a restart or reload. So the tag is read at an
//! interval, which involves only the local agent, and is set only if it differs.

use std::thread;
use std::time::Duration;

use villein_core::Level;
use villein_daemon::rpc_protocol::Request;

use super::tag::Health;
use crate::client::service::{Link, log};
use crate::rpc::{Client, ConnectError, RpcArgs, RpcError, statistic};

const READ_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after the agent has refused the tag, for example because its tags are too long.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Connects, and keeps the tag until the connection fails. Unpark the thread after a new result.
pub(super) fn keep(
    rpc: &RpcArgs,
    link: &mut Link,
    key: &str,
    health: impl Fn() -> Option<Health>,
) -> Result<!, ConnectError> {
    let mut client = Client::connect(rpc)?;
    link.greet(&mut client)?;
    loop {
        let (stats, mut pause) = (client.try_stats()?, READ_INTERVAL);
        if let Some(value) = health().map(Health::as_str)
            && statistic(&stats, "tags", key) != Some(value.as_bytes())
        {
            let (tags, delete) = (vec![(key.into(), value.into())], Vec::new());
            match client.ask(&Request::Tags { tags, delete }) {
                Ok(_) => log(Level::Info, format!("Set the tag {key}={value}")),
                Err(error @ RpcError::Refused(_)) => {
                    // An agent applies the tag even if it cannot save it.
                    if statistic(&client.try_stats()?, "tags", key) == Some(value.as_bytes()) {
                        log(
                            Level::Warn,
                            format!("Set the tag {key}={value}, but cannot save it: {error}"),
                        );
                    } else {
                        log(Level::Err, format!("Cannot set {key}: {error}"));
                        pause = RETRY_DELAY;
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        thread::park_timeout(pause);
    }
}
