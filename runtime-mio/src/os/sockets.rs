//! Opens the agent's listening sockets, with Go's error messages (cli.md 3.3, steps 12 and 14).

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, TcpKeepalive, Type};

use crate::os::errors::os_error;
use crate::os::sys::{AsSocket, lacks_ipv6, reuse_address};

/// Backlog of a listener, as in Go. The system reduces it to its own maximum.
const BACKLOG: i32 = 4_096;
/// Receive buffer size in bytes that memberlist requests. The system may grant less.
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;
/// On macOS and FreeBSD, the send buffer limits the size of a datagram, by default to 9,216 bytes.
const SEND_BUFFER_BYTES_MIN: usize = 64 << 10;
/// Attempts to find a random port. The system chooses a port that is free for TCP, but it may be in
/// use for UDP.
const RANDOM_PORT_TRIES: usize = 10;
/// The ports from here up belong to no service (RFC 6335).
const DYNAMIC_PORTS_START: u16 = 0xc000;

/// Idle time before the first keep-alive probe of a connection, and the interval of further ones.
/// Go sets the same.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Enables TCP keep-alive. The system closes the connection about 150 s after the other host has
/// vanished, and firewalls do not forget it while it is idle.
pub fn keep_alive(socket: &impl AsSocket) {
    let times = TcpKeepalive::new()
        .with_time(KEEP_ALIVE)
        .with_interval(KEEP_ALIVE);
    // If this fails, the connection works, but may outlive its other end.
    let _ = SockRef::from(socket).set_tcp_keepalive(&times);
}

/// The TCP and UDP sockets for gossip, on the same port.
pub(crate) struct Gossip {
    /// For gossip streams.
    pub(crate) tcp: TcpListener,
    /// For gossip datagrams.
    pub(crate) udp: UdpSocket,
    /// The common port.
    pub(crate) port: u16,
}

impl Gossip {
    /// Opens both sockets. With port 0, the system chooses a port that is free for both.
    ///
    /// # Errors
    /// Fails if the address is in use or not local, for example.
    pub(crate) fn open(bind: SocketAddr) -> Result<Self, GossipError> {
        on_free_port(bind, Self::try_open)
    }

    fn try_open(bind: SocketAddr) -> Result<Self, GossipError> {
        let tcp_error = |source| GossipError {
            protocol: "tcp",
            addr: bind,
            source,
        };
        let tcp = listen(bind).map_err(tcp_error)?;
        let bound = tcp
            .local_addr()
            .map_err(failed("getsockname"))
            .map_err(tcp_error)?;
        let port = bound.port();
        let addr = SocketAddr::new(bind.ip(), port);
        let udp = bind_udp(addr).map_err(|source| GossipError {
            protocol: "udp",
            addr,
            source,
        })?;
        Ok(Self { tcp, udp, port })
    }
}

/// The reason why a gossip socket cannot be opened. `Display` writes Go's message.
#[derive(Debug)]
pub(crate) struct GossipError {
    /// `tcp` or `udp`.
    protocol: &'static str,
    addr: SocketAddr,
    source: SyscallError,
}

impl GossipError {
    /// Returns the kind of the system's error.
    pub(crate) fn kind(&self) -> ErrorKind {
        self.source.error.kind()
    }
}

impl fmt::Display for GossipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            protocol,
            addr,
            source,
        } = self;
        write!(
            f,
            "Failed to start {} listener on \"{}\" port {}: listen {protocol} {addr}: {source}",
            protocol.to_ascii_uppercase(),
            addr.ip(),
            addr.port()
        )
    }
}

/// Calls `open`, and for port 0 tries random ports if that fails. Asking the system again would not
/// help on Windows, which assigns ports in sequence and reserves blocks of 100 for UDP alone.
fn on_free_port<T, E>(bind: SocketAddr, open: impl Fn(SocketAddr) -> Result<T, E>) -> Result<T, E> {
    let first = open(bind);
    if first.is_ok() || bind.port() != 0 {
        return first;
    }
    for _ in 0..RANDOM_PORT_TRIES {
        let Ok(random) = getrandom::u32() else {
            continue;
        };
        let mut addr = bind;
        addr.set_port(DYNAMIC_PORTS_START | random as u16);
        if let Ok(opened) = open(addr) {
            return Ok(opened);
        }
    }
    first
}

/// A failed system call while opening a socket.
#[derive(Debug)]
struct SyscallError {
    call: &'static str,
    error: io::Error,
}

/// Returns a function that attributes an error to a system call.
fn failed(call: &'static str) -> impl Fn(io::Error) -> SyscallError {
    move |error| SyscallError { call, error }
}

impl fmt::Display for SyscallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.call, os_error(&self.error))
    }
}

/// Listens on `addr`, which is `host:port`.
#[expect(clippy::disallowed_methods, reason = "runs only at the start")]
pub fn tcp_listener(addr: &str) -> io::Result<TcpListener> {
    let addr = crate::os::address::resolve_with_port(addr)
        .map_err(|error| io::Error::other(format!("listen tcp: {error}")))?;
    listen(addr).map_err(|failure| {
        io::Error::new(
            failure.error.kind(),
            format!("listen tcp {addr}: {failure}"),
        )
    })
}

fn listen(addr: SocketAddr) -> Result<TcpListener, SyscallError> {
    let socket = open(addr, Type::STREAM, Protocol::TCP)?;
    socket.listen(BACKLOG).map_err(failed("listen"))?;
    Ok(socket.into())
}

fn bind_udp(addr: SocketAddr) -> Result<UdpSocket, SyscallError> {
    let socket = open(addr, Type::DGRAM, Protocol::UDP)?;
    // Take the largest buffer that the system accepts.
    let mut bytes = RECEIVE_BUFFER_BYTES;
    while bytes > 0 && socket.set_recv_buffer_size(bytes).is_err() {
        bytes /= 2;
    }
    if socket
        .send_buffer_size()
        .is_ok_and(|bytes| bytes < SEND_BUFFER_BYTES_MIN)
    {
        // If this fails, small datagrams still work. Only those above the default limit fail.
        let _ = socket.set_send_buffer_size(SEND_BUFFER_BYTES_MIN);
    }
    Ok(socket.into())
}

/// Opens and binds a non-blocking socket. If bound to all addresses, it accepts both IP versions,
/// if the system supports both.
fn open(addr: SocketAddr, kind: Type, protocol: Protocol) -> Result<Socket, SyscallError> {
    if addr.ip().is_unspecified() {
        let any = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), addr.port());
        match open_one(any, kind, protocol) {
            Err(SyscallError { error, .. }) if addr.is_ipv4() && lacks_ipv6(&error) => {}
            result => return result,
        }
    }
    open_one(addr, kind, protocol)
}

fn open_one(addr: SocketAddr, kind: Type, protocol: Protocol) -> Result<Socket, SyscallError> {
    let domain = Domain::for_address(addr);
    let socket = Socket::new(domain, kind, Some(protocol)).map_err(failed("socket"))?;
    socket.set_nonblocking(true).map_err(failed("fcntl"))?;
    if domain == Domain::IPV6 {
        let is_dual_stack = addr.ip().is_unspecified();
        socket
            .set_only_v6(!is_dual_stack)
            .map_err(failed("setsockopt"))?;
    }
    if kind == Type::STREAM {
        reuse_address(&socket).map_err(failed("setsockopt"))?;
    }
    socket.bind(&SockAddr::from(addr)).map_err(failed("bind"))?;
    Ok(socket)
}

/// Opens a UDP socket at the address from which this host reaches `addr`. It sends nothing.
#[expect(clippy::disallowed_methods, reason = "it looks up no name")]
pub fn connect_udp(addr: SocketAddr) -> io::Result<UdpSocket> {
    let any = if addr.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    let socket = UdpSocket::bind(any)?;
    socket.connect(addr)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sockets_have_one_port_and_its_second_user_is_told() {
        let first = Gossip::open("127.0.0.1:0".parse().expect("an address")).expect("opens");
        assert_eq!(first.udp.local_addr().expect("is bound").port(), first.port);
        let taken = SocketAddr::new([127, 0, 0, 1].into(), first.port);
        let port = first.port;
        let problem = |kind, network| {
            let text = format!(
                "Failed to start {kind} listener on \"127.0.0.1\" port {port}: listen {network} 127.0.0.1:{port}: bind: \
                 address already in use"
            );
            Some((ErrorKind::AddrInUse, text))
        };
        let open = || {
            Gossip::open(taken)
                .err()
                .map(|error| (error.kind(), error.to_string()))
        };
        assert_eq!(open(), problem("TCP", "tcp"));
        drop(first.tcp);
        villein_testing::wait_until(|| open() == problem("UDP", "udp"));
    }

    #[test]
    fn the_rpc_address_needs_a_port() {
        assert_eq!(
            tcp_listener("127.0.0.1").unwrap_err().to_string(),
            "listen tcp: address 127.0.0.1: missing port in address"
        );
        let first = tcp_listener("127.0.0.1:0").expect("opens");
        let taken = first.local_addr().expect("is bound").to_string();
        let error = tcp_listener(&taken).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
        assert_eq!(
            error.to_string(),
            format!("listen tcp {taken}: bind: address already in use")
        );
    }

    #[test]
    fn only_port_0_moves_to_a_random_port() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let open = |addr: SocketAddr| match addr.port() {
            port @ ..49_152 => Err(port),
            _ => Ok(addr.ip()),
        };
        assert_eq!(on_free_port(at(0), open), Ok(at(0).ip()));
        assert_eq!(on_free_port(at(7946), open), Err(7946));
        assert_eq!(on_free_port(at(0), Err::<(), _>), Err(at(0)));
    }
}
