//! Recordings: round trips of all inputs, and detection of damaged or truncated files.

use std::assert_matches;

use villein_core::internal::record::{
    Entry, Head, Problem, Reader, RecordError, Writer, build, guard,
};

use crate::*;

fn head() -> Head {
    Head {
        build: build(),
        run: 7,
        number: 0,
        checkpoint: vec![1, 2, 3],
    }
}

fn addrs() -> [SocketAddr; 2] {
    ["10.0.0.1:7946", "[fe80::1%3]:80"].map(|text| match text.parse() {
        Ok(addr) => addr,
        // For standard libraries that cannot parse a scope in brackets. The current one can.
        Err(_) => {
            std::net::SocketAddrV6::new("fe80::1".parse().expect("an address"), 80, 9, 3).into()
        }
    })
}

/// Returns at least one command of each kind.
fn commands() -> Vec<Command> {
    let bytes = |text: &str| Box::<[u8]>::from(text.as_bytes());
    let tags = || tags(&[("role", "web")]);
    let filters = vec![
        Filter::Nodes(vec![Name::from("n1"), Name::from("n2")]),
        Filter::Tag {
            key: bytes("role"),
            pattern: bytes("^w"),
        },
        Filter::Unreadable,
    ];
    let question = |timeout| Question {
        name: bytes("load"),
        payload: bytes("now"),
        filters: filters.clone(),
        ack: true,
        relay_factor: 2,
        timeout,
    };
    vec![
        Command::Join {
            targets: vec![JoinTarget::from("n2/[fe80::1%eth0]:7946")],
            replay: true,
        },
        Command::Leave,
        Command::Rejoin,
        Command::ForceLeave {
            node: Name::from("n2"),
            prune: true,
        },
        Command::UserEvent {
            name: bytes("deploy"),
            payload: bytes("v1"),
            coalesce: true,
        },
        Command::Query(Box::new(question(None))),
        Command::Query(Box::new(question(Some(Duration::from_nanos(
            1_500_000_001,
        ))))),
        Command::Respond {
            query: QueryKey {
                ltime: LamportTime(u64::MAX),
                id: QueryId(7),
            },
            payload: bytes("42"),
        },
        Command::SetTags {
            set: tags(),
            delete: vec![b"old".to_vec()],
        },
        Command::ReplaceTags(tags()),
        Command::Key(KeyRequest::Install(bytes("0123456789abcdef"))),
        Command::Key(KeyRequest::Use(bytes("0123456789abcdef"))),
        Command::Key(KeyRequest::Remove(bytes("0123456789abcdef"))),
        Command::Key(KeyRequest::List),
        Command::Ping(vec![name(1)]),
        Command::Stop,
    ]
}

/// Returns stimuli of each kind, with every stream error, every activity and all of `commands`.
fn every_stimulus() -> Vec<Stimulus<'static>> {
    let errors = [
        StreamError::Refused,
        StreamError::TimedOut,
        StreamError::Reset,
        StreamError::HostUnreachable,
        StreamError::NetworkUnreachable,
        StreamError::Closed,
        StreamError::Other(-104),
    ];
    let mut all = stimuli();
    let failed = |error| Stimulus::Stream {
        id: StreamId(u64::MAX),
        event: StreamEvent::Failed(error),
    };
    all.extend(errors.map(failed));
    for activity in ACTIVITIES {
        all.extend(addrs().map(|to| Stimulus::SendFailed { to, activity }));
        all.extend([
            Stimulus::Stalled { activity },
            Stimulus::Resumed { activity },
        ]);
    }
    all.extend(commands().into_iter().map(|command| Stimulus::Command {
        id: RequestId(u64::MAX),
        command,
    }));
    all
}

/// Returns at least one stimulus of each kind.
fn stimuli() -> Vec<Stimulus<'static>> {
    let [v4, v6] = addrs();
    let stream = |event| Stimulus::Stream {
        id: StreamId(3),
        event,
    };
    vec![
        Stimulus::Tick,
        Stimulus::Datagram {
            from: v6,
            bytes: b"ping",
        },
        Stimulus::Unusable {
            from: v6,
            error: WireError::Label {
                got: b"a".as_slice().into(),
                want: [].into(),
            },
        },
        Stimulus::SendFailed {
            to: v4,
            activity: Activity::Gossip,
        },
        stream(StreamEvent::Accepted { from: v6 }),
        stream(StreamEvent::Connected),
        stream(StreamEvent::Bytes(b"bytes")),
        stream(StreamEvent::Closed),
        stream(StreamEvent::Failed(StreamError::Reset)),
        Stimulus::Resolved {
            id: ResolveId(1),
            result: Ok(Box::new([v4, v6])),
        },
        Stimulus::Resolved {
            id: ResolveId(2),
            result: Err(ResolveError(String::from("no such host"))),
        },
        Stimulus::Persisted {
            id: PersistId(1),
            result: Ok(()),
        },
        Stimulus::Persisted {
            id: PersistId(2),
            result: Err(PersistError(String::from("disk full"))),
        },
        Stimulus::Stalled {
            activity: Activity::Probe,
        },
        Stimulus::Resumed {
            activity: Activity::Probe,
        },
        Stimulus::Entropy { bytes: [9; 32] },
        Stimulus::Command {
            id: RequestId(4),
            command: Command::Key(KeyRequest::List),
        },
    ]
}

fn segment(stimuli: &[Stimulus<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let writer = Writer::begin(&head(), &mut bytes);
    for (second, stimulus) in (1..).zip(stimuli) {
        let at = Time::ZERO + Duration::from_secs(second);
        writer.input(
            &Input {
                at,
                stimulus: stimulus.clone(),
            },
            &mut bytes,
        );
    }
    writer.end(&mut bytes);
    bytes
}

/// Reads all entries.
fn read(bytes: &[u8]) -> Result<Vec<Entry<'_>>, RecordError> {
    let Some((_, mut reader)) = Reader::open(bytes)? else {
        return Ok(vec![Entry::Cut]);
    };
    let mut entries = Vec::new();
    while let Some(entry) = reader.entry()? {
        entries.push(entry);
    }
    Ok(entries)
}

#[test]
fn every_stimulus_is_read_as_it_was_written() {
    let (stimuli, bytes) = (every_stimulus(), segment(&every_stimulus()));
    let (read_head, _) = Reader::open(&bytes).expect("a segment").expect("a head");
    assert_eq!(read_head, head());
    let entries = read(&bytes).expect("a whole segment");
    assert_eq!(entries.len(), stimuli.len() + 1);
    for (stimulus, entry) in stimuli.iter().zip(&entries) {
        let Entry::Input { stimulus: read, .. } = entry else {
            panic!("{entry:?}")
        };
        // The `Debug` output contains all fields, even an IPv6 scope.
        assert_eq!(read, stimulus);
    }
    assert_matches!(entries.last(), Some(Entry::End { .. }));
}

#[test]
fn a_file_that_was_cut_off_or_ends_in_zeros_is_read_up_to_there() {
    let bytes = segment(&stimuli());
    let whole = read(&bytes).expect("a whole segment");
    let (_, reader) = Reader::open(&bytes).expect("a segment").expect("a head");
    let first_entry = reader.offset();
    let assert_torn = |bytes: &[u8], length: usize| {
        let read = read(bytes).unwrap_or_else(|error| panic!("{error} after {length} bytes"));
        let (last, before) = read.split_last().expect("an entry");
        assert!(
            *last == Entry::Cut && whole.starts_with(before),
            "after {length} bytes"
        );
    };
    for length in 0..bytes.len() {
        assert_torn(&bytes[..length], length);
    }
    // A power failure can leave zeros in place of the last bytes.
    for length in first_entry..bytes.len() - 1 {
        let mut torn = bytes.clone();
        torn[length..].fill(0);
        assert_torn(&torn, length);
    }
}

#[test]
fn a_turned_bit_is_found_wherever_it_is() {
    let bytes = segment(&stimuli());
    for place in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[place / 8] ^= 1 << (place % 8);
        // If the flipped bit makes the last byte 0, the file looks truncated by a power failure.
        let is_torn = damaged.last() == Some(&0);
        match read(&damaged) {
            Err(error) => assert!(error.offset <= place / 8, "{error} for bit {place}"),
            Ok(entries) => assert!(
                is_torn && entries.last() == Some(&Entry::Cut),
                "bit {place}"
            ),
        }
    }
    assert_eq!(
        Reader::open(b"[run]\n").expect_err("no recording").problem,
        Problem::Magic
    );
}

#[test]
fn a_length_that_was_damaged_does_not_look_like_a_cut() {
    let mut bytes = segment(&stimuli());
    let (_, mut reader) = Reader::open(&bytes).expect("a segment").expect("a head");
    let _ = reader.entry();
    let offset = reader.offset();
    bytes[offset + 2] ^= 0x40;
    assert_eq!(
        read(&bytes),
        Err(RecordError {
            offset,
            problem: Problem::Sum
        })
    );
}

#[test]
fn an_entry_of_the_largest_length_may_be_cut_off_and_a_longer_one_is_none() {
    let mut bytes = segment(&stimuli());
    let (_, mut reader) = Reader::open(&bytes).expect("a segment").expect("a head");
    let _ = reader.entry();
    let offset = reader.offset();
    let mut with_length = |length: usize| {
        let length = u32::try_from(length).expect("32 bits");
        bytes[offset..offset + 4].copy_from_slice(&length.to_le_bytes());
        bytes[offset + 4..offset + 6].copy_from_slice(&guard(length));
        read(&bytes).map(|entries| entries.last() == Some(&Entry::Cut))
    };
    assert_eq!(with_length(limits::RECORD_BYTES_MAX), Ok(true));
    let problem = Problem::Length(limits::RECORD_BYTES_MAX as u32 + 1);
    assert_eq!(
        with_length(limits::RECORD_BYTES_MAX + 1),
        Err(RecordError { offset, problem })
    );
}

#[test]
fn junk_with_a_right_checksum_is_refused_and_reserves_nothing() {
    let mut rng = Random::new(1);
    let start = segment(&[]).len() - {
        let mut end = Vec::new();
        Writer::begin(&head(), &mut Vec::new()).end(&mut end);
        end.len()
    };
    for seed in 0..20_000 {
        let len = rng.below(64);
        let mut content = rng.bytes(len);
        // In 7 of 8 cases the entry is an input, followed by a random kind of stimulus.
        if let Some(first) = content.first_mut().filter(|_| seed % 8 != 0) {
            *first = 1;
        }
        let length = u32::try_from(content.len())
            .expect("it is short")
            .to_le_bytes();
        let mut bytes = segment(&[]);
        bytes.truncate(start);
        bytes.extend(length);
        bytes.extend(&crc32fast::hash(&length).to_le_bytes()[..2]);
        bytes.extend(crc32fast::hash(&content).to_le_bytes());
        bytes.extend(content);
        match read(&bytes) {
            Ok(entries) => assert!(entries.len() <= 2, "junk {seed}"),
            Err(error) => assert_eq!(
                error,
                RecordError {
                    offset: start,
                    problem: Problem::Entry
                },
                "junk {seed}"
            ),
        }
    }
}

#[test]
fn a_node_that_lives_again_puts_out_the_same() {
    let mut node = Node::new(
        config(0, Profile::Lan),
        Seed::simulated(1),
        Time::ZERO,
        Saved::default(),
    )
    .expect("a node");
    let head = Head {
        checkpoint: node.checkpoint(),
        ..head()
    };
    let mut bytes = Vec::new();
    let mut writer = Writer::begin(&head, &mut bytes);
    for (second, stimulus) in (0..).zip([Stimulus::Tick].into_iter().chain(stimuli())) {
        let input = Input {
            at: Time::ZERO + Duration::from_secs(second),
            stimulus,
        };
        writer.input(&input, &mut bytes);
        writer.outputs(&node.handle(input));
    }
    writer.end(&mut bytes);
    let (head, mut reader) = Reader::open(&bytes).expect("a segment").expect("a head");
    let mut again = Node::restore_exact(&head.checkpoint).expect("the checkpoint");
    let mut hash = villein_core::internal::record::OutputHash::new((0, 0));
    while let Some(entry) = reader.entry().expect("a whole entry") {
        match entry {
            Entry::Input {
                hash: before,
                at,
                stimulus,
            } => {
                assert_eq!(before, hash.short(), "before the input at {at}");
                let outputs = again.handle(Input { at, stimulus });
                outputs.iter().for_each(|output| hash.output(output));
            }
            Entry::End { hash: end } => assert_eq!(end, hash.short()),
            Entry::Cut => panic!("the segment has only whole inputs"),
        }
    }
    assert_eq!(again.checkpoint(), node.checkpoint());
}

#[test]
fn a_changed_configuration_is_checked_as_a_new_one_is() {
    let config = config(0, Profile::Lan);
    let node = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default()).expect("a node");
    let bytes = node.checkpoint();
    let changed = Node::restore_exact_with(&bytes, |config| config.swim.gossip_nodes = 1)
        .expect("a valid configuration");
    assert_eq!(changed.config().swim.gossip_nodes, 1);
    let refused =
        Node::restore_exact_with(&bytes, |config| config.swim.probe_interval = Duration::ZERO);
    assert_matches!(refused, Err(villein_core::error::RestoreError::Config(_)));
}
