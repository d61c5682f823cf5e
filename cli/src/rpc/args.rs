//! The flags `-rpc-addr` and `-rpc-auth`, and the environment variables that replace them.

use std::ffi::OsString;
use std::path::Path;

use villein::internal::os::address;
use villein_daemon::config::TokenFile;

/// Default RPC address of an agent.
const ADDRESS: &str = "127.0.0.1:7373";

/// The flags for the connection to the agent.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RpcArgs {
    /// RPC address of the agent, HOST:PORT or unix:PATH (default $SERF_RPC_ADDR, else
    /// 127.0.0.1:7373)
    #[arg(long, value_name = "ADDR")]
    pub(crate) rpc_addr: Option<String>,
    /// RPC token, visible to all users of this host (default $SERF_RPC_AUTH, else the content of
    /// $SERF_RPC_AUTH_FILE)
    #[arg(long, value_name = "TOKEN")]
    rpc_auth: Option<OsString>,
}

impl RpcArgs {
    /// Returns the RPC address. The flag takes precedence over the environment, even if it is
    /// empty.
    pub(super) fn address(&self) -> String {
        if let Some(address) = &self.rpc_addr {
            return address.clone();
        }
        match variable("SERF_RPC_ADDR") {
            Some(address) => address.to_string_lossy().into_owned(),
            None => ADDRESS.to_owned(),
        }
    }

    /// Fails if no agent could ever be reached with these flags. The error is a complete message.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let text = self.address();
        if !text.starts_with("unix:") {
            address::split(&text)
                .map_err(|error| format!("Error: invalid RPC address: {error}"))?;
        }
        self.token()?;
        Ok(())
    }

    /// Returns the token, if there is one. An empty flag turns the token of the environment off.
    /// The error is a complete message.
    pub(super) fn token(&self) -> Result<Option<Vec<u8>>, String> {
        match self.rpc_auth.clone().or_else(|| variable("SERF_RPC_AUTH")) {
            Some(token) if token.is_empty() => return Ok(None),
            Some(token) => return Ok(Some(token.into_encoded_bytes())),
            None => {}
        }
        let Some(path) = variable("SERF_RPC_AUTH_FILE") else {
            return Ok(None);
        };
        let file = TokenFile::read(Path::new(&path)).map_err(|refusal| refusal.to_string())?;
        Ok(Some(file.token))
    }
}

/// Returns an environment variable. An empty one counts as unset.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
