//! Helpers for tests that use real sockets.

use std::net::UdpSocket;

/// Waits until all packets that this thread has sent over loopback have arrived. This works because
/// the kernel delivers them in order.
pub fn settle() {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("binds");
    socket
        .send_to(b"x", socket.local_addr().expect("is bound"))
        .expect("sends");
    socket.recv(&mut [0; 1]).expect("arrives");
}

/// Waits for an event. Other tests of the process cause signals, which interrupt a poll.
pub fn wait_for_events(poll: &mut mio::Poll, events: &mut mio::Events) {
    while let Err(error) = poll.poll(events, Some(crate::PATIENCE)) {
        assert_eq!(error.kind(), std::io::ErrorKind::Interrupted, "{error}");
    }
}

/// Keeps tests that open dozens of files from running at the same time. All tests of the process
/// share one limit, which is 256 on macOS.
pub fn lock_many_files() -> std::sync::MutexGuard<'static, ()> {
    static LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());
    LOCK.lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}
