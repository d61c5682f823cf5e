//! An output whose reader takes only what a test allows.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex};

/// A reader of a sink, which may stall.
#[derive(Clone, Default)]
pub struct SlowReader(Arc<(Mutex<Read>, Condvar)>);

#[derive(Default)]
struct Read {
    text: String,
    /// Number of texts that will still be read.
    reads: usize,
    is_gone: bool,
}

/// A stalled reader, and the sink that it reads.
pub fn stalled() -> (SlowReader, SlowReader) {
    let reader = SlowReader::default();
    (reader.clone(), reader)
}

impl SlowReader {
    /// Reads this many more texts.
    pub fn read(&self, texts: usize) {
        self.0.0.lock().expect("no panic").reads = texts;
        self.0.1.notify_all();
    }

    /// Reads everything from now on.
    pub fn read_on(&self) {
        self.read(usize::MAX);
    }

    /// Makes the next write fail like one to a closed pipe.
    pub fn close(&self) {
        self.0.0.lock().expect("no panic").is_gone = true;
        self.read_on();
    }

    /// Returns the text read so far.
    pub fn text(&self) -> String {
        self.0.0.lock().expect("no panic").text.clone()
    }
}

impl Write for SlowReader {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (read, changed) = &*self.0;
        let mut read = changed
            .wait_while(read.lock().expect("no panic"), |read| read.reads == 0)
            .expect("no panic");
        if read.is_gone {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        read.reads -= 1;
        read.text
            .push_str(std::str::from_utf8(bytes).expect("text"));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
