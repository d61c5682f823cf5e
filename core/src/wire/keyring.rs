//! Encryption keys and the keyring that holds them.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use aes_gcm::aead::AeadInOut;
use aes_gcm::aead::consts::U12;
use aes_gcm::aes::Aes192;
use aes_gcm::{Aes128Gcm, Aes256Gcm, AesGcm, KeyInit};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::base::limits;
pub use crate::wire::nonce::NONCE_BYTES;
use crate::wire::nonce::NonceSource;

/// Maximum messages that all members together may encrypt with one key and random nonces. Above
/// that, two messages share a nonce with a probability of more than 2^-32, which would reveal the
/// authentication key (NIST SP 800-38D, 8.3).
pub const SEALED_MAX: u64 = 1 << 32;
/// Upper bound for the stack that one key expansion, encryption or decryption uses, in bytes.
const CIPHER_STACK: usize = 16 << 10;
/// Upper bound for the stack that operations with keys use below the driver's loop, in bytes.
const DRIVER_STACK: usize = 64 << 10;
/// Bytes of the authentication tag after each ciphertext.
pub const TAG_BYTES: usize = 16;
/// Standard base64. Like Go, it ignores unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// Returns `true` if a member's message is that of [`KeyError::Full`].
pub(crate) fn says_full(message: &[u8]) -> bool {
    message == alloc::format!("{}", KeyError::Full).as_bytes()
}

/// A key of 16, 24 or 32 bytes for AES-128, AES-192 or AES-256. It is compared in constant time and
/// overwritten when dropped.
#[derive(Clone)]
pub struct Key(Zeroizing<Box<[u8]>>);

impl Key {
    /// Makes a key from bytes.
    ///
    /// # Errors
    /// [`KeyError::Size`] if there are not 16, 24 or 32 bytes.
    pub fn new(bytes: &[u8]) -> Result<Self, KeyError> {
        match bytes.len() {
            16 | 24 | 32 => Ok(Self(Zeroizing::new(bytes.into()))),
            _ => Err(KeyError::Size),
        }
    }

    /// Decodes a key from standard base64.
    ///
    /// # Errors
    /// [`KeyError::Base64`] or [`KeyError::Size`].
    pub fn from_base64(text: &str) -> Result<Self, KeyError> {
        Self::new(&decode_base64(text.as_bytes())?)
    }

    /// Encodes the key in base64.
    pub fn to_base64(&self) -> String {
        encode_base64(self.as_bytes())
    }

    /// Returns eight hexadecimal digits that identify the key without revealing it. They are part
    /// of the authentication tag of an empty message.
    pub fn fingerprint(&self) -> String {
        let (_, [a, b, c, d, ..]) = Cipher::new(self).seal(*b"fingerprint.", &[], &mut []);
        alloc::format!("{:08x}", u32::from_be_bytes([a, b, c, d]))
    }

    /// Returns the key's bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes().ct_eq(other.as_bytes()).into()
    }
}

impl Eq for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({} bytes)", self.0.len())
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(KeyVisitor)
    }
}

/// Decodes the bytes into a buffer that is overwritten when dropped. A growing vector would leave
/// copies behind.
struct KeyVisitor;

impl<'de> Visitor<'de> for KeyVisitor {
    type Value = Key;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("16, 24 or 32 bytes")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Key, A::Error> {
        let mut bytes = Zeroizing::new([0; 32]);
        let mut len = 0_usize;
        while let Some(byte) = seq.next_element()? {
            *bytes
                .get_mut(len)
                .ok_or_else(|| serde::de::Error::custom(KeyError::Size))? = byte;
            len += 1;
        }
        bytes
            .get(..len)
            .ok_or(KeyError::Size)
            .and_then(Key::new)
            .map_err(serde::de::Error::custom)
    }
}

/// Encodes bytes in standard base64.
pub fn encode_base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// Decodes standard base64 by the rules of Go's `StdEncoding` (rpc.md 6.5). CR and LF are skipped
/// everywhere, padding is required, and unused bits of the last character are ignored.
///
/// # Errors
/// [`KeyError::Base64`] with the position that Go reports: the invalid character, or the start of
/// the incomplete group.
pub fn decode_base64(text: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    // Allocations of the final size. A growing vector would leave parts of a key behind.
    let mut joined = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut out = Zeroizing::new(Vec::with_capacity(text.len() / 4 * 3 + 3));
    joined.extend(without_newlines(text).map(|(_, byte)| byte));
    match BASE64.decode_vec(&joined, &mut out) {
        Ok(()) => Ok(out),
        Err(_) => Err(KeyError::Base64 {
            at: go_position(text),
        }),
    }
}

/// Returns all bytes but CR and LF, with their positions.
fn without_newlines(text: &[u8]) -> impl Iterator<Item = (usize, u8)> + Clone {
    let bytes = text.iter().copied().enumerate();
    bytes.filter(|(_, byte)| !matches!(byte, b'\r' | b'\n'))
}

/// Returns the position that Go reports for invalid base64. The package reports other positions.
fn go_position(text: &[u8]) -> usize {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let mut rest = without_newlines(text);
    let digits = rest.clone().take_while(|&(_, byte)| is_digit(byte)).count();
    match (digits % 4, rest.nth(digits), rest.next(), rest.next()) {
        // Go subtracts the number of digits and ignores the line breaks between them.
        (incomplete, None, ..) => text.len() - incomplete,
        // Something follows the complete padding.
        (3, Some((_, b'=')), Some((at, _)), _)
        | (2, Some((_, b'=')), Some((_, b'=')), Some((at, _))) => at,
        // The second `=` is missing.
        (2, Some((_, b'=')), next, _) => next.map_or(text.len(), |(at, _)| at - 1),
        (_, Some((at, _)), ..) => at,
    }
}

/// The reason why a key is invalid or the keyring cannot be changed. The texts are upstream's where
/// they exist there.
// See rpc.md 6.5.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyError {
    /// The length is not valid for AES.
    #[error("key size must be 16, 24 or 32 bytes")]
    Size,
    /// The text is not valid base64.
    #[error("illegal base64 data at input byte {at}")]
    Base64 {
        /// The position in bytes, as Go reports it.
        at: usize,
    },
    /// The new primary key is not on the keyring.
    #[error("Requested key is not in the keyring")]
    Unknown,
    /// The primary key cannot be removed.
    #[error("Removing the primary key is not allowed")]
    Primary,
    /// The keyring already holds the maximum number of keys.
    #[error("the keyring is full: it holds at most {} keys", limits::KEYS_MAX)]
    Full,
}

/// The keys of a node, primary first. It encrypts with the primary key and decrypts with any. An
/// empty keyring means no encryption.
///
/// A clone shares the keys and their ciphers.
#[derive(Clone, Default)]
pub struct Keyring(Vec<KeyEntry>);

/// A key on a keyring.
#[derive(Clone)]
struct KeyEntry {
    ready: Arc<Ready>,
    wear: Wear,
}

/// Usage of a key.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Wear {
    /// Messages that this node has encrypted with it.
    sealed: u64,
    /// Quarters of [`SEALED_MAX`] that have been reported.
    told: u64,
}

/// A key with its expanded cipher.
struct Ready {
    key: Key,
    cipher: Cipher,
}

impl Ready {
    fn new(key: Key) -> Arc<Self> {
        let cipher = Cipher::new(&key);
        Arc::new(Self { key, cipher })
    }
}

/// Runs an operation of a cipher, and overwrites the round keys that it has left on the stack. That
/// cannot wait, because the padding of a later value could carry them to the heap.
fn without_traces<T>(operation: impl FnOnce() -> T) -> T {
    #[inline(never)]
    fn in_own_frame<T>(operation: impl FnOnce() -> T) -> T {
        operation()
    }
    let result = in_own_frame(operation);
    wipe_below::<CIPHER_STACK>();
    result
}

/// Overwrites the stack below the caller's frame.
#[inline(never)]
fn wipe_below<const BYTES: usize>() {
    core::hint::black_box(&mut [0_u8; BYTES]);
}

/// Overwrites what earlier calls left on the stack. Messages about keys pass through it.
///
/// A driver with keys calls this regularly from its loop, where the stack is shallow. Otherwise
/// traces of a removed key would stay until another call reaches the same depth.
pub fn wipe_stack() {
    wipe_below::<DRIVER_STACK>();
}

impl Keyring {
    /// Makes a keyring, primary key first. Duplicate keys are dropped. So are keys beyond
    /// [`limits::KEYS_MAX`], which `Config::validate` rejects.
    pub fn new(keys: Vec<Key>) -> Self {
        let mut ring = Self::default();
        for key in keys {
            if ring.add(key).is_err() {
                break;
            }
        }
        ring
    }

    /// Returns the keys, each with the number of messages that were encrypted with it.
    #[cfg(feature = "record")]
    pub(crate) fn with_usage(&self) -> Vec<(Key, u64)> {
        let usage = self.0.iter().map(|entry| entry.wear.sealed);
        self.keys().cloned().zip(usage).collect()
    }

    /// Makes a keyring from the result of [`Self::with_usage`].
    #[cfg(feature = "record")]
    pub(crate) fn from_usage(keys: Vec<(Key, u64)>) -> Self {
        let (keys, usage): (Vec<Key>, Vec<u64>) = keys.into_iter().unzip();
        let mut ring = Self::new(keys);
        for (entry, sealed) in ring.0.iter_mut().zip(usage) {
            entry.wear.sealed = sealed;
        }
        ring
    }

    /// Makes a keyring without keys.
    pub const fn empty() -> Self {
        Self(Vec::new())
    }

    /// Returns `true` if there is no key, so gossip is not encrypted.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the primary key, which encrypts.
    pub fn primary(&self) -> Option<&Key> {
        self.0.first().map(|entry| &entry.ready.key)
    }

    /// Returns all keys, primary first.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.0.iter().map(|entry| &entry.ready.key)
    }

    /// Adds a key at the end. The first key becomes the primary one. A key that is already there
    /// keeps its position.
    ///
    /// # Errors
    /// [`KeyError::Full`].
    pub fn add(&mut self, key: Key) -> Result<(), KeyError> {
        if self.position(&key).is_some() {
            return Ok(());
        }
        if self.0.len() >= limits::KEYS_MAX {
            return Err(KeyError::Full);
        }
        let ready = without_traces(|| Ready::new(key));
        self.0.push(KeyEntry {
            ready,
            wear: Wear::default(),
        });
        Ok(())
    }

    /// Counts a message that is encrypted with the primary key.
    pub(crate) fn count_sealed(&mut self) {
        if let Some(primary) = self.0.first_mut() {
            primary.wear.sealed = primary.wear.sealed.saturating_add(1);
        }
    }

    /// Returns the used percentage of [`SEALED_MAX`] for the primary key, if `members` nodes
    /// encrypt as much as this one. Reports 50 percent and each further 25 percent once, otherwise
    /// `None`.
    pub(crate) fn take_worn(&mut self, members: u64) -> Option<u64> {
        let quarters = self.sealed_by(members) / (SEALED_MAX / 4);
        let wear = &mut self.0.first_mut()?.wear;
        (quarters >= 2 && quarters > wear.told).then(|| {
            wear.told = quarters;
            quarters.saturating_mul(25)
        })
    }

    /// Returns the number of messages that this node has encrypted with the primary key, or 0
    /// without keys.
    pub fn sealed(&self) -> u64 {
        self.0.first().map_or(0, |primary| primary.wear.sealed)
    }

    /// Estimates the number of messages encrypted with the primary key if `members` nodes encrypt
    /// as much as this one.
    pub(crate) fn sealed_by(&self, members: u64) -> u64 {
        self.sealed().saturating_mul(members)
    }

    /// Makes a key of the keyring the primary one. The others keep their order.
    ///
    /// # Errors
    /// [`KeyError::Unknown`].
    pub(crate) fn make_primary(&mut self, key: &Key) -> Result<(), KeyError> {
        let at = self.position(key).ok_or(KeyError::Unknown)?;
        if let Some(head) = self.0.get_mut(..=at) {
            head.rotate_right(1);
        }
        Ok(())
    }

    /// Removes a key. A missing key is not an error.
    ///
    /// # Errors
    /// [`KeyError::Primary`].
    pub fn remove(&mut self, key: &Key) -> Result<(), KeyError> {
        match self.position(key) {
            Some(0) => Err(KeyError::Primary),
            Some(at) => {
                self.0.remove(at);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Replaces the keys by those of `other`. A key that stays keeps its usage count.
    pub(crate) fn adopt(&mut self, mut other: Self) {
        for entry in &mut other.0 {
            if let Some(own) = self.0.iter().find(|it| it.ready.key == entry.ready.key) {
                entry.wear = own.wear;
            }
        }
        *self = other;
    }

    /// Returns the primary key's cipher, or `None` without keys.
    pub(crate) fn sealer(&self) -> Option<&Cipher> {
        self.0.first().map(|entry| &entry.ready.cipher)
    }

    /// Encrypts `buffer` in place with the primary key and a given nonce, and returns the tag. Without keys
    /// it returns `None` and `buffer` is unchanged.
    pub fn seal(
        &self,
        nonce: &[u8; NONCE_BYTES],
        aad: &[u8],
        buffer: &mut [u8],
    ) -> Option<[u8; TAG_BYTES]> {
        let (_, tag) = self.sealer()?.seal(*nonce, aad, buffer);
        Some(tag)
    }

    /// Decrypts `buffer` in place with the first key that works. Returns `false` if none does.
    /// `buffer` is unchanged then.
    #[must_use]
    pub fn open(
        &self,
        nonce: &[u8; NONCE_BYTES],
        aad: &[u8],
        buffer: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        self.0
            .iter()
            .any(|entry| entry.ready.cipher.open(nonce, aad, buffer, tag))
    }

    fn position(&self, key: &Key) -> Option<usize> {
        self.keys().position(|other| other == key)
    }
}

impl PartialEq for Keyring {
    fn eq(&self, other: &Self) -> bool {
        self.keys().eq(other.keys())
    }
}

impl Eq for Keyring {}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keys()).finish()
    }
}

impl Serialize for Keyring {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|entry| (&entry.ready.key, entry.wear)))
    }
}

impl<'de> Deserialize<'de> for Keyring {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut ring = Self::default();
        for (key, wear) in Vec::<(Key, Wear)>::deserialize(deserializer)? {
            ring.add(key).map_err(serde::de::Error::custom)?;
            if let Some(entry) = ring.0.last_mut() {
                entry.wear = wear;
            }
        }
        Ok(ring)
    }
}

/// AES-GCM with one expanded key.
pub struct Cipher(Algorithm);

enum Algorithm {
    Aes128(Aes128Gcm),
    Aes192(AesGcm<Aes192, U12>),
    Aes256(Aes256Gcm),
}

impl Cipher {
    fn new(key: &Key) -> Self {
        let bytes = key.as_bytes();
        let cipher = match bytes.len() {
            16 => Aes128Gcm::new_from_slice(bytes).map(Algorithm::Aes128),
            24 => AesGcm::new_from_slice(bytes).map(Algorithm::Aes192),
            _ => Aes256Gcm::new_from_slice(bytes).map(Algorithm::Aes256),
        };
        Self(cipher.expect("a key has 16, 24 or 32 bytes"))
    }

    /// Encrypts `buffer` in place, and returns the nonce and the tag.
    ///
    /// # Panics
    /// Panics if `buffer` is longer than 64 GiB, the limit of AES-GCM.
    pub fn seal(
        &self,
        source: impl NonceSource,
        aad: &[u8],
        buffer: &mut [u8],
    ) -> ([u8; NONCE_BYTES], [u8; TAG_BYTES]) {
        // The hash leaves traces too, of a plaintext that may contain a key.
        without_traces(|| {
            let nonce = source.nonce(aad, buffer);
            (nonce, self.encrypt(&nonce, aad, buffer))
        })
    }

    fn encrypt(&self, nonce: &[u8; NONCE_BYTES], aad: &[u8], buffer: &mut [u8]) -> [u8; TAG_BYTES] {
        let nonce = nonce.into();
        let buffer = buffer.into();
        let tag = match &self.0 {
            Algorithm::Aes128(cipher) => cipher.encrypt_inout_detached(nonce, aad, buffer),
            Algorithm::Aes192(cipher) => cipher.encrypt_inout_detached(nonce, aad, buffer),
            Algorithm::Aes256(cipher) => cipher.encrypt_inout_detached(nonce, aad, buffer),
        };
        tag.expect("a message is shorter than 64 GiB").into()
    }

    /// Decrypts `buffer` in place. Returns `false` if the key is wrong. `buffer` is unchanged then.
    #[must_use]
    pub fn open(
        &self,
        nonce: &[u8; NONCE_BYTES],
        aad: &[u8],
        buffer: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        let nonce = nonce.into();
        let tag = tag.into();
        let buffer = buffer.into();
        without_traces(|| match &self.0 {
            Algorithm::Aes128(cipher) => cipher.decrypt_inout_detached(nonce, aad, buffer, tag),
            Algorithm::Aes192(cipher) => cipher.decrypt_inout_detached(nonce, aad, buffer, tag),
            Algorithm::Aes256(cipher) => cipher.decrypt_inout_detached(nonce, aad, buffer, tag),
        })
        .is_ok()
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Algorithm::Aes128(_) => "Cipher(AES-128-GCM)",
            Algorithm::Aes192(_) => "Cipher(AES-192-GCM)",
            Algorithm::Aes256(_) => "Cipher(AES-256-GCM)",
        })
    }
}
