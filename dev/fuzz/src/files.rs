//! Files that an agent reads when it starts, and those of the simulator.

use villein_core::Node;
use villein_core::internal::record::Reader;
use villein_core::internal::snapshot::{NoticeKind, parse};
use villein_daemon::config::json_file::JsonFile;
use villein_daemon::config::{Settings, config_file, state_files};
use villein_sim::scenario::Scenario;

/// Parses a snapshot, writes the result and checks that it parses the same.
pub(crate) fn snapshot(bytes: &[u8]) {
    for rejoin in [false, true] {
        let book = parse(bytes, rejoin).book;
        let again = parse(&book.compact(), rejoin);
        // The leave record is kept. If `rejoin` is set, it is reported as ignored again.
        let only_that = again
            .notices
            .iter()
            .all(|notice| rejoin && notice.kind == NoticeKind::LeaveIgnored);
        assert!(only_that && !again.torn, "{:?}", again.notices);
        assert!(
            book.alive().eq(again.book.alive()),
            "who is alive is forgotten"
        );
        assert!(
            book.failed().eq(again.book.failed()),
            "who has failed is forgotten"
        );
        assert_eq!(
            (book.numbers(), book.has_left()),
            (again.book.numbers(), again.book.has_left())
        );
    }
}

pub(crate) fn tags(bytes: &[u8]) {
    let tags = state_files::read_tags(bytes, "tags.json");
    if let Ok(tags) = tags {
        let again = state_files::encode_tags(&tags)
            .and_then(|text| state_files::read_tags(&text, "tags.json"));
        assert_eq!(again.as_ref(), Ok(&tags));
    }
}

pub(crate) fn keyring(bytes: &[u8]) {
    let read_keys = |text: &[u8]| state_files::read_keys(text, "keys.json").map(|(keys, _)| keys);
    let keys = read_keys(bytes);
    if let Ok(keys) = keys {
        let again = state_files::encode_keys(&keys).and_then(|text| read_keys(&text));
        assert_eq!(again.as_ref(), Ok(&keys));
    }
}

pub(crate) fn config(bytes: &[u8]) {
    let _ = config_file::merge(
        &JsonFile::new("agent.json", bytes),
        &mut Settings::default(),
    );
}

pub(crate) fn scenario(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Err(error) = Scenario::parse("fuzz.toml", &text) {
        assert!(error.to_string().starts_with("fuzz.toml"), "{error}");
    }
}

pub(crate) fn checkpoint(bytes: &[u8]) {
    let _ = Node::restore(bytes, &[9; 32]);
}

pub(crate) fn recording(bytes: &[u8]) {
    if let Ok(Some((_, mut reader))) = Reader::open(bytes) {
        let has_ended = (0..=bytes.len()).any(|_| !matches!(reader.entry(), Ok(Some(_))));
        assert!(has_ended, "more entries than bytes");
    }
}
