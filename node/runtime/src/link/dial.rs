//! Dials a peer: resolves its name, connects within a deadline and runs the link. A separate thread
//! resolves names, so that a slow resolver never blocks a shard.

use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::rc::Rc;
use std::{io, thread};

use engine::core::Core;
use proto::peer::NodeName;
use socket2::{Domain, Protocol, Socket, Type};

use super::Links;
use super::end::{LinkEnd, report};
use super::session::{self, PeerLink};
use crate::io::deadlines::Watchdog;
use crate::io::notify::{First, race};
use crate::io::socket;
use crate::io::socket::{Closer, Purpose};
use crate::limits::{DIAL_DEADLINE, HANDSHAKE_DEADLINE};
use crate::shell::Shell;

pub(super) async fn live(links: Rc<Links>, name: NodeName, link: Rc<PeerLink>) {
    let shell = &links.shell;
    let end = match connect(&links, &name, &link)
        .await
        .and_then(|far| links.delays.apply(&name, far))
    {
        Ok(stream) => session(&links, &link, stream).await.with_remedy(shell),
        Err(error) => LinkEnd::Unreachable(error.to_string()),
    };
    link.settled.open();
    if matches!(end, LinkEnd::Idle) {
        return;
    }
    let was_up = link.is_up();
    links.remove_dialled(&name);
    if was_up || shell.look(|shard| is_alarming(shard, &name, &end)) {
        report(&links, &link, &end);
    } else {
        tracing::debug!("no link {link}: {end}");
    }
    shell.input(|core, now| {
        if end.is_refusal() {
            core.handle_refusal(&name, end.to_string(), now);
        }
        if !was_up && let Some(roster) = core.roster_mut() {
            roster.handle_dial_failed(&name, end.is_refusal().then(|| end.to_string()), now);
        }
        core.handle_unreachable(&name, was_up, now);
    });
}

/// Whether a failed dial needs an operator. Only shard 0 knows which hosts should answer, and it tries
/// each neighbour that another shard does not reach.
fn is_alarming(core: &Core, name: &NodeName, end: &LinkEnd) -> bool {
    match end {
        LinkEnd::Unreachable(_) => core.roster().is_some_and(|it| it.expects(name)),
        _ => !core.roster().is_some_and(|it| it.is_gone(name)),
    }
}

async fn session(links: &Rc<Links>, link: &Rc<PeerLink>, stream: TcpStream) -> LinkEnd {
    match socket::open(stream, Purpose::Link, &links.shell.first_sends) {
        Ok((reader, writer, closer)) => {
            let watchdog = Watchdog::new(closer);
            let shell = &links.shell;
            shell
                .deadlines
                .arm(&watchdog, shell.now().mono + HANDSHAKE_DEADLINE);
            link.watch(watchdog);
            session::live(links, link, reader, writer).await
        }
        Err(error) => LinkEnd::Unreachable(error.to_string()),
    }
}

/// Connects to the first address of `name` that accepts.
async fn connect(links: &Links, name: &NodeName, link: &PeerLink) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in resolve(links, name).await? {
        let connected = loop {
            link.connecting_since.set(Some(links.shell.now().mono));
            let connected = connect_to(&links.shell, address, link).await;
            if link.connecting_since.take().is_some() || link.is_ending() {
                break connected;
            }
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
        if link.is_ending() {
            break;
        }
    }
    Err(last)
}

/// Connects within the dial deadline. The task only waits until the socket is ready, and the
/// deadline shuts the socket down: so there is never an operation to cancel.
async fn connect_to(shell: &Shell, address: SocketAddr, link: &PeerLink) -> io::Result<TcpStream> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_nonblocking(true)?;
    match socket.connect(&address.into()) {
        Ok(()) => {}
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {}
        Err(error) => return Err(error),
    }
    let stream = TcpStream::from(socket);
    let watchdog = Watchdog::new(Closer::of(stream.try_clone()?));
    link.watch(Rc::clone(&watchdog));
    shell
        .deadlines
        .arm(&watchdog, shell.now().mono + DIAL_DEADLINE);
    let readiness = monoio::net::TcpStream::from_std(stream.try_clone()?)?;
    readiness.writable(false).await?;
    watchdog.disarm();
    if watchdog.has_expired() {
        return Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the connection timed out",
        ));
    }
    match stream.take_error()? {
        Some(error) => Err(error),
        None => Ok(stream),
    }
}

async fn resolve(links: &Links, name: &NodeName) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = name.host().parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, name.port())]);
    }
    let (sender, receiver) = flume::bounded(1);
    let asked = name.clone();
    thread::Builder::new()
        .name("chordite-resolve".into())
        .spawn(move || {
            let found = (asked.host(), asked.port()).to_socket_addrs();
            let _ = sender.send(found.map(Iterator::collect));
        })?;
    match race(receiver.recv_async(), links.closing.opened()).await {
        First::Left(Ok(found)) => found,
        First::Left(Err(_)) => Err(io::Error::other("the resolver ended")),
        First::Right(()) => Err(io::Error::other("this node stops")),
    }
}
