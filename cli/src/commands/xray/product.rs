//! The products that are built on memberlist: their ports, keys and transports.

use std::path::{Path, PathBuf};

use villein::internal::limits::SMALL_FILE_BYTES_MAX;
use villein::internal::os::bounded;
use villein::internal::os::errors::os_error;
use villein_core::Key;
use villein_core::internal::limits::LABEL_BYTES_MAX;
use villein_core::internal::saved_text::decode;
use villein_daemon::config::state_files::read_keys;

/// The flags that describe the cluster.
#[derive(Debug, clap::Args)]
pub(super) struct ProductArgs {
    /// Product: serf, consul, consul-wan, nomad, alertmanager, metallb or dskit
    #[arg(long = "as", value_name = "PRODUCT", default_value = "serf")]
    product: String,
    /// The cluster's encryption key, in base64
    #[arg(long, value_name = "KEY")]
    encrypt: Option<String>,
    /// File with one key, or a keyring file of Serf, Consul or Nomad
    #[arg(long, value_name = "FILE")]
    keyring_file: Option<PathBuf>,
    /// File with MetalLB's memberlist secret
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Cluster label
    #[arg(long, value_name = "NAME", default_value = "")]
    label: String,
}

/// What differs between products.
pub(super) struct Product {
    pub(super) name: &'static str,
    /// Its default gossip port.
    pub(super) port: u16,
    /// The keyring file of its usual package. It is read if it exists and no flag has a key.
    keyring: Option<&'static str>,
    /// `true` for dskit's transport, which has no UDP and begins a stream with a byte of its own.
    pub(super) is_tcp_only: bool,
    /// `true` if it turns encryption on in stages, in which a member has a key and does not use it.
    pub(super) encrypts_in_stages: bool,
}

const fn product(name: &'static str, port: u16, keyring: Option<&'static str>) -> Product {
    Product {
        name,
        port,
        keyring,
        is_tcp_only: false,
        encrypts_in_stages: false,
    }
}

const PRODUCTS: [Product; 7] = [
    product("serf", 7946, None),
    Product {
        encrypts_in_stages: true,
        ..product("consul", 8301, Some("/opt/consul/serf/local.keyring"))
    },
    Product {
        encrypts_in_stages: true,
        ..product("consul-wan", 8302, Some("/opt/consul/serf/remote.keyring"))
    },
    product("nomad", 4648, Some("/opt/nomad/data/server/serf.keyring")),
    product("alertmanager", 9094, None),
    product("metallb", 7946, None),
    Product {
        is_tcp_only: true,
        ..product("dskit", 7946, None)
    },
];

/// SHA-256 of no bytes. MetalLB appends it to its secret, and takes the first 32 bytes as the key.
const EMPTY_HASH: [u8; 32] = *b"\xe3\xb0\xc4\x42\x98\xfc\x1c\x14\x9a\xfb\xf4\xc8\x99\x6f\xb9\x24\x27\xae\x41\xe4\x64\x9b\x93\x4c\xa4\x95\x99\x1b\x78\x52\xb8\x55";

impl ProductArgs {
    pub(super) fn product(&self) -> Result<&'static Product, String> {
        let name = match self.product.to_ascii_lowercase().as_str() {
            "loki" | "mimir" | "tempo" => "dskit".to_owned(),
            "villein" => "serf".to_owned(),
            other => other.to_owned(),
        };
        PRODUCTS
            .iter()
            .find(|product| product.name == name)
            .ok_or_else(|| {
                let names = PRODUCTS.map(|product| product.name).join(", ");
                format!("invalid -as '{}': expected one of {names}", self.product)
            })
    }

    pub(super) fn label(&self) -> Result<Vec<u8>, String> {
        if self.label.len() > LABEL_BYTES_MAX {
            return Err(format!(
                "invalid -label: it is longer than {LABEL_BYTES_MAX} bytes"
            ));
        }
        Ok(self.label.clone().into_bytes())
    }

    /// Returns the keys from the flags, or else from the product's usual file. There may be none.
    pub(super) fn keys(&self, product: &Product) -> Result<Vec<Key>, String> {
        let read = |path: &Path| {
            bounded::read(path, SMALL_FILE_BYTES_MAX)
                .map_err(|error| format!("{}: {}", path.display(), os_error(&error)))
        };
        let listed = |path: &Path| keys_in(&read(path)?, &path.to_string_lossy());
        let usual = product.keyring.map(Path::new).filter(|path| path.exists());
        let keys = match (&self.encrypt, &self.keyring_file, &self.secret_file) {
            (Some(text), None, None) => vec![
                Key::from_base64(text.trim())
                    .map_err(|error| format!("invalid -encrypt: {error}"))?,
            ],
            (None, Some(path), None) => listed(path)?,
            (None, None, Some(path)) => vec![metallb_key(&read(path)?)],
            (None, None, None) => match usual {
                Some(path) => listed(path)?,
                None => Vec::new(),
            },
            _ => {
                return Err(
                    "only one of -encrypt, -keyring-file and -secret-file can be used".to_owned(),
                );
            }
        };
        Ok(keys)
    }
}

/// Parses a keyring file, or a file with one key. The parser's own error is replaced, because it is
/// worded for an agent and would advise generating a new key.
fn keys_in(bytes: &[u8], path: &str) -> Result<Vec<Key>, String> {
    if let Ok(key) = Key::from_base64(decode(bytes).text.trim()) {
        return Ok(vec![key]);
    }
    match read_keys(bytes, path) {
        Ok((keys, _)) => Ok(keys),
        Err(_) => Err(format!(
            "{path}: expected the cluster's keys in base64: one alone, or a JSON list like [\"KEY\"]"
        )),
    }
}

/// Derives MetalLB's key from a secret. The secret is not trimmed, so a final newline counts.
fn metallb_key(secret: &[u8]) -> Key {
    Key::new(&[secret, &EMPTY_HASH].concat()[..EMPTY_HASH.len()]).expect("32 bytes are a key")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_key_of_metallb_is_its_secret_and_a_part_of_a_hash() {
        let key = super::metallb_key(b"5K8x2m0yV3dZq1oTnB4uRw");
        assert_eq!(
            key.to_base64(),
            "NUs4eDJtMHlWM2RacTFvVG5CNHVSd+OwxEKY/BwUmvs="
        );
    }
}
