//! Tests of recordings on disks that are full, hang or cannot delete files.

use std::fs::File;
use std::io::Read as _;
#[cfg(unix)]
use std::os::fd::OwnedFd as Owned;
#[cfg(windows)]
use std::os::windows::io::OwnedHandle as Owned;
use std::path::Path;

use super::*;
use crate::os::sys::files::permissions;
use villein_core::internal::record::{EXTENSION, Entry, Reader};
use villein_core::{
    Config, GossipAddr, Name, Profile, Saved, Seed, Stimulus, StreamEvent, StreamId,
};

/// Maximum time to wait for the writing thread.
const PATIENCE: Duration = Duration::from_secs(30);

fn node() -> Node {
    let addr = GossipAddr::from_bytes(&[127, 0, 0, 1], 7946).expect("4 bytes");
    let config = Config::new(Name::from("a"), addr, Profile::Lan);
    Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default()).expect("a node")
}

const fn at_second(second: u64) -> Time {
    Time::from_millis(second * 1_000)
}

fn begin(directory: &Path, limit: u64, node: &Node) -> Recorder {
    Recorder::begin(
        RecordOptions {
            directory: directory.to_owned(),
            limit,
        },
        0,
        node,
    )
    .expect("a recording")
}

/// Records an input and passes it to the node.
fn give(
    recorder: &mut Recorder,
    node: &mut Node,
    at: Time,
    stimulus: Stimulus<'_>,
) -> Option<Notice> {
    let input = Input { at, stimulus };
    let notice = recorder.input(node, &input);
    let outputs = node.handle(input);
    recorder.outputs(node, &outputs);
    notice
}

/// Records a tick and waits until the writing thread is idle.
fn tick(recorder: &mut Recorder, node: &mut Node, second: u64) -> Option<Notice> {
    let notice = give(recorder, node, at_second(second), Stimulus::Tick);
    assert!(recorder.writer.drain(PATIENCE));
    notice
}

/// Ends the recording and waits for its files. A drop would give up on a slow disk.
fn finish(mut recorder: Recorder) {
    assert!(recorder.finish(PATIENCE));
}

fn files(directory: &Path) -> Vec<PathBuf> {
    segments(directory)
        .expect("the directory")
        .into_iter()
        .map(|(_, path)| path)
        .collect()
}

/// Replays a segment. Returns its head, the node at its end, its last entry and the number of
/// inputs.
fn replay(bytes: &[u8]) -> (Head, Node, Entry<'static>, usize) {
    let (head, mut reader) = Reader::open(bytes).expect("a segment").expect("a head");
    let mut node = Node::restore_exact(&head.checkpoint).expect("a checkpoint");
    let mut outputs = record::OutputHash::new((0, 0));
    let mut inputs = 0;
    loop {
        match reader.entry().expect("no damage").expect("an end") {
            Entry::Input { hash, at, stimulus } => {
                assert_eq!(hash, outputs.short(), "before input {inputs}");
                node.handle(Input { at, stimulus })
                    .iter()
                    .for_each(|out| outputs.output(out));
                inputs += 1;
            }
            Entry::End { hash } => {
                assert_eq!(hash, outputs.short(), "at the end");
                return (head, node, Entry::End { hash }, inputs);
            }
            Entry::Cut => return (head, node, Entry::Cut, inputs),
        }
    }
}

fn replay_file(path: &Path) -> (Head, Node, Entry<'static>, usize) {
    replay(&std::fs::read(path).expect("a segment"))
}

#[test]
fn the_oldest_segments_go_and_the_rest_replays() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("deep").join("recording");
    let (mut node, limit) = (node(), 64 << 10);
    let mut recorder = begin(&path, limit, &node);
    for second in 0..2_000 {
        let event = StreamEvent::Bytes(&[0; 100]);
        let given = give(
            &mut recorder,
            &mut node,
            at_second(second),
            Stimulus::Stream {
                id: StreamId(1),
                event,
            },
        );
        assert_eq!(given, None);
    }
    finish(recorder);
    let left = files(&path);
    assert!(
        left.len() > 3 && !left[0].ends_with(format!("00000000.{EXTENSION}")),
        "{left:?}"
    );
    let sizes = left
        .iter()
        .map(|path| std::fs::metadata(path).expect("it is there"));
    let total: u64 = sizes
        .map(|meta| {
            assert!(cfg!(windows) || permissions(&meta).mode == 0o600);
            meta.len()
        })
        .sum();
    assert!(total <= limit + limit / PARTS, "{total} bytes");
    let directory = std::fs::metadata(&path).expect("it is there");
    assert!(cfg!(windows) || permissions(&directory).mode == 0o700);
    let (head, again, _, inputs) = replay_file(&left[0]);
    let next = replay_file(&left[1]).0;
    assert_eq!(
        (again.checkpoint(), head.number + 1),
        (next.checkpoint, next.number)
    );
    assert!(inputs > 10);
}

#[test]
fn datagrams_that_cannot_be_read_do_not_push_the_rest_out() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut node, limit) = (node(), 1 << 20);
    let mut recorder = begin(directory.path(), limit, &node);
    let junk = vec![0xab; 60_000];
    for number in 0..2_000 {
        // The node decodes and rejects some packets in each second and drops the rest unread.
        let at = Time::from_millis(number);
        let from = "127.0.0.2:7946".parse().expect("an address");
        assert_eq!(
            give(
                &mut recorder,
                &mut node,
                at,
                Stimulus::Datagram { from, bytes: &junk }
            ),
            None
        );
        assert_eq!(give(&mut recorder, &mut node, at, Stimulus::Tick), None);
    }
    assert_eq!(node.stats().rejected, 2_000);
    finish(recorder);
    let left = files(directory.path());
    assert!(
        left[0].ends_with(format!("00000000.{EXTENSION}")),
        "the beginning is gone: {left:?}"
    );
    let bytes: u64 = left
        .iter()
        .map(|path| std::fs::metadata(path).expect("it is there").len())
        .sum();
    assert!(bytes < 500_000, "{bytes} bytes");
    let (_, again, end, _) = replay_file(left.last().expect("a segment"));
    assert!(matches!(end, Entry::End { .. }), "{end:?}");
    assert_eq!(again.checkpoint(), node.checkpoint());
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[test]
fn nothing_is_written_behind_what_could_not_be() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = node();
    let (segment, head) = Segment::begin(0, 0, &node);
    let mut files_of_it = Segments::new(RecordOptions {
        directory: directory.path().to_owned(),
        limit: 1 << 20,
    });
    files_of_it
        .write(&Job::Begin(0, head))
        .expect("it is written");
    let mut record = Vec::new();
    segment.record.input(
        &Input {
            at: Time::ZERO,
            stimulus: Stimulus::Tick,
        },
        &mut record,
    );
    // One complete entry and half of another are written before the disk is full.
    files_of_it
        .write(&Job::Append(
            [&record[..], &record[..record.len() / 2]].concat(),
        ))
        .expect("it is written");
    let full = File::options().write(true).open("/dev/full").expect("full");
    let real = files_of_it.file.replace(full).expect("a segment");
    let error = files_of_it
        .write(&Job::Append(record.clone()))
        .expect_err("the disk is full");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert!(
        files_of_it.file.is_none(),
        "a later entry would stand behind half of one"
    );
    files_of_it
        .write(&Job::Append(record))
        .expect("it is left out");
    drop(real);
    let (_, _, end, inputs) = replay_file(&files(directory.path())[0]);
    assert_eq!((end, inputs), (Entry::Cut, 1));
}

/// Redirects the current segment to another file.
fn write_to(file: File, recorder: &mut Recorder, directory: &Path) {
    let mut files = Segments::new(RecordOptions {
        directory: directory.to_owned(),
        limit: recorder.limit,
    });
    files.file = Some(file);
    recorder.writer = Writer::start(files).expect("a thread");
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[test]
fn a_recording_goes_on_when_it_can_be_written_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, away) = (
        directory.path().join("recording"),
        directory.path().join("away"),
    );
    let mut node = node();
    let mut recorder = begin(&path, 1 << 20, &node);
    assert_eq!(tick(&mut recorder, &mut node, 0), None);
    write_to(
        File::options().write(true).open("/dev/full").expect("full"),
        &mut recorder,
        &path,
    );
    assert_eq!(tick(&mut recorder, &mut node, 1), None);
    let interrupted = Some(Notice::Interrupted("no space left on device".to_owned()));
    assert_eq!(tick(&mut recorder, &mut node, 2), interrupted);
    std::fs::rename(&path, &away).expect("moved");
    for second in 3..100 {
        assert_eq!(
            tick(&mut recorder, &mut node, second),
            None,
            "it is said once"
        );
    }
    std::fs::rename(&away, &path).expect("moved");
    let resumed =
        (100..132).find(|&second| tick(&mut recorder, &mut node, second) == Some(Notice::Resumed));
    assert!(resumed.is_some(), "half a minute is enough");
    finish(recorder);
    let left = files(&path);
    let heads: Vec<Head> = left.iter().map(|path| replay_file(path).0).collect();
    assert_eq!(heads.len(), 2, "attempts that failed leave nothing");
    assert_eq!(heads[0].run, heads[1].run);
    assert!(
        heads[1].number > heads[0].number + 1,
        "the second is not what follows the first"
    );
    let (_, _, end, inputs) = replay_file(&left[0]);
    assert_eq!((end, inputs), (Entry::Cut, 1));
    let (_, again, end, inputs) = replay_file(&left[1]);
    assert!(matches!(end, Entry::End { .. }), "{end:?}");
    assert_eq!(
        (again.checkpoint(), inputs),
        (node.checkpoint(), 2),
        "from then on all is there"
    );
}

/// Redirects the first segment to a pipe. Returns its bytes so far, and the reader for the rest.
fn write_to_pipe(recorder: &mut Recorder, directory: &Path) -> (Vec<u8>, io::PipeReader) {
    let written = std::fs::read(&files(directory)[0]).expect("a segment");
    let (reader, writer) = io::pipe().expect("a pipe");
    write_to(File::from(Owned::from(writer)), recorder, directory);
    (written, reader)
}

#[test]
fn a_disk_that_hangs_stops_nobody_and_the_segment_ends_whole() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = node();
    let mut recorder = begin(directory.path(), 1 << 30, &node);
    // A pipe accepts only a few bytes until it is read.
    let (mut segment, mut disk) = write_to_pipe(&mut recorder, directory.path());
    let bytes = vec![0; 1 << 20];
    let megabyte = || Stimulus::Stream {
        id: StreamId(1),
        event: StreamEvent::Bytes(&bytes),
    };
    let fit = RECORDING_WAITING_BYTES_MAX / bytes.len();
    for number in 0..fit {
        assert_eq!(
            give(&mut recorder, &mut node, Time::ZERO, megabyte()),
            None,
            "{number}"
        );
    }
    let notice = give(&mut recorder, &mut node, Time::ZERO, megabyte());
    assert!(
        matches!(&notice, Some(Notice::Interrupted(why)) if why.ends_with(" bytes wait for the disk")),
        "{notice:?}"
    );
    assert_eq!(
        give(&mut recorder, &mut node, at_second(31), megabyte()),
        None,
        "it still hangs"
    );
    assert!(
        !recorder.writer.drain(Duration::ZERO),
        "nobody has read the pipe"
    );

    // The thread closes the pipe when it begins the next segment.
    let reading = std::thread::spawn(move || disk.read_to_end(&mut segment).map(|_| segment));
    assert!(recorder.writer.drain(PATIENCE));
    assert_eq!(tick(&mut recorder, &mut node, 62), None);
    assert_eq!(tick(&mut recorder, &mut node, 63), Some(Notice::Resumed));
    let (_, _, end, inputs) = replay(&reading.join().expect("no panic").expect("it is read"));
    assert!(matches!(end, Entry::End { .. }), "{end:?}");
    assert_eq!(inputs, fit);
    finish(recorder);
    let (_, again, _, inputs) = replay_file(&files(directory.path())[1]);
    assert_eq!((again.checkpoint(), inputs), (node.checkpoint(), 2));
}

#[test]
fn dropping_a_recorder_ends_its_segment() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = node();
    let mut recorder = begin(directory.path(), 1 << 20, &node);
    // Reading a pipe to its end waits for the writing thread, even if the drop has given up on it.
    let (mut segment, mut disk) = write_to_pipe(&mut recorder, directory.path());
    assert_eq!(tick(&mut recorder, &mut node, 0), None);
    drop(recorder);
    disk.read_to_end(&mut segment).expect("it is read");
    let (_, _, end, inputs) = replay(&segment);
    assert!(matches!(end, Entry::End { .. }), "{end:?}");
    assert_eq!(inputs, 1);
}

#[test]
fn the_input_of_a_core_that_hangs_or_panics_is_there() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = node();
    let mut recorder = begin(directory.path(), 1 << 20, &node);
    assert_eq!(tick(&mut recorder, &mut node, 0), None);
    let path = files(directory.path()).remove(0);
    let before = std::fs::metadata(&path).expect("it is there").len();
    let entropy = |byte| Input {
        at: at_second(1),
        stimulus: Stimulus::Entropy { bytes: [byte; 32] },
    };
    assert_eq!(recorder.input(&node, &entropy(1)), None);
    let clock = Clock::start();
    while std::fs::metadata(&path).expect("it is there").len() == before {
        assert!(clock.now() < Time::ZERO + PATIENCE, "it is not written");
        std::thread::yield_now();
    }
    recorder.outputs(&node, &[]);
    let panicked = std::thread::spawn(move || {
        assert_eq!(recorder.input(&node, &entropy(2)), None);
        std::panic::resume_unwind(Box::new("as the core would"));
    });
    panicked.join().expect_err("a panic");
    let (_, _, end, inputs) = replay_file(&path);
    assert_eq!((end, inputs), (Entry::Cut, 3));
}

#[test]
fn a_checkpoint_larger_than_a_segment_is_not_written_before_every_input() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut node = node();
    // A limit of 128 bytes means segments of 16 bytes. Every checkpoint is larger.
    let mut recorder = begin(directory.path(), 128, &node);
    let head = recorder.segment.as_ref().expect("a segment").head_bytes;
    for second in 0..400 {
        assert_eq!(tick(&mut recorder, &mut node, second), None);
        assert!(
            recorder
                .segment
                .as_ref()
                .is_some_and(|segment| segment.bytes < segment.head_bytes * 2 + 100)
        );
    }
    assert!(recorder.next_segment > 1, "there is a next segment");
    assert!(
        recorder.next_segment * head < 400 * 100,
        "{} checkpoints of {head} bytes",
        recorder.next_segment
    );
    let left = files(directory.path());
    assert_eq!(left.len(), 1, "the one that is written is left: {left:?}");
}

/// Starts segments of 1,000 bytes, numbered from `first`, until one is refused, but at most 50.
/// Returns the error.
fn fill(files: &mut Segments, first: u64) -> Option<io::Error> {
    (first..first + 50).find_map(|number| files.write(&Job::Begin(number, vec![0; 1_000])).err())
}

/// Creates a segment that cannot be deleted, because it is a directory.
fn undeletable(directory: &Path, number: u64) {
    std::fs::create_dir(directory.join(format!("{number:08}.{EXTENSION}"))).expect("a directory");
}

#[test]
fn segments_that_cannot_be_deleted_stop_a_recording_only_if_they_are_many() {
    for (count, goes_on) in [(1, true), (PARTS, true), (PARTS + 1, false)] {
        let directory = tempfile::tempdir().expect("a directory");
        (0..count).for_each(|number| undeletable(directory.path(), number));
        let mut segments = Segments::new(RecordOptions {
            directory: directory.path().to_owned(),
            limit: 8_000,
        });
        let refused = fill(&mut segments, count);
        assert_eq!(refused.is_none(), goes_on, "{refused:?}");
        let first = directory.path().join(format!("00000000.{EXTENSION}"));
        let problem = format!("{} cannot be deleted: ", first.display());
        let told = refused
            .map(|error| error.to_string())
            .or_else(|| segments.warning.take())
            .expect("one is told");
        assert!(told.starts_with(&problem), "{told}");
        let left = files(directory.path()).len() as u64 - count;
        assert!(left <= PARTS, "{left} others are left");
    }
}

#[test]
fn a_later_run_does_not_write_over_an_earlier_one() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = RecordOptions {
        directory: directory.path().to_owned(),
        limit: 1 << 20,
    };
    for run in 0..2 {
        drop(Recorder::begin(options.clone(), run, &node()).expect("a recording"));
    }
    assert_eq!(files(directory.path()).len(), 2);
}

#[test]
fn a_segment_with_the_last_number_is_named() {
    for number in [NUMBER_MAX, u64::MAX] {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(format!("{number}.{EXTENSION}"));
        std::fs::write(&path, "").expect("a file");
        let options = RecordOptions {
            directory: directory.path().to_owned(),
            limit: 1 << 20,
        };
        let refusal = Recorder::begin(options, 0, &node())
            .err()
            .expect("is refused")
            .to_string();
        assert_eq!(
            refusal,
            format!("no number is left for a segment behind {}", path.display())
        );
    }
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(
        directory
            .path()
            .join(format!("{}.{EXTENSION}", NUMBER_MAX - 1)),
        "",
    )
    .expect("a file");
    let mut node = node();
    let mut recorder = begin(directory.path(), 1 << 20, &node);
    assert_eq!(tick(&mut recorder, &mut node, 1), None);
    assert!(
        directory
            .path()
            .join(format!("{NUMBER_MAX}.{EXTENSION}"))
            .exists()
    );
}
