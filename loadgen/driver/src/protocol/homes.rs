//! Asks a target for the hosts of its ring and the slots that each serves.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use proto::slot::{SLOTS, Slot};
use rustls::{ClientConnection, Stream};

use crate::plan::Target;
use crate::plan::homes::Served;
use crate::protocol::dialect::{Dialect, Fault, OnAnswer, Setup};

/// Slots with the name of the host that serves them.
pub(crate) type HostOfSlots = (String, Served);

/// The hosts and their slots, as one target knows them.
pub(crate) fn ask(setup: &dyn Setup, target: &Target) -> Result<Vec<HostOfSlots>, String> {
    let hosts = Call::dial(target).and_then(|call| setup.hosts(target, call));
    hosts.map_err(|fault| format!("{}: {fault}", target.name))
}

/// A connection for a few questions beside the load. It blocks.
pub(crate) struct Call {
    stream: TcpStream,
    tls: Option<ClientConnection>,
    timeout: Duration,
}

impl Call {
    pub(crate) fn dial(target: &Target) -> Result<Self, Fault> {
        Self::dial_within(target, ANSWER_MAX)
    }

    /// `timeout` limits the dial, and each wait for the target.
    pub(crate) fn dial_within(target: &Target, timeout: Duration) -> Result<Self, Fault> {
        let stream = TcpStream::connect_timeout(&target.address, timeout).and_then(|stream| {
            stream.set_read_timeout(Some(timeout))?;
            stream.set_nodelay(true)?;
            Ok(stream)
        });
        let stream = stream.map_err(|error| Fault::Io(error.to_string()))?;
        Ok(Self {
            stream,
            tls: None,
            timeout,
        })
    }

    pub(crate) fn encrypt(&mut self, tls: ClientConnection) {
        self.tls = Some(tls);
    }

    /// Sends the dialect's closing message. All answers are known, so a failure does not matter.
    pub(crate) fn end(mut self, dialect: &mut dyn Dialect) {
        let mut out = Vec::new();
        dialect.close();
        dialect.flush(&mut out);
        let _ = self.stream.write_all(&out);
    }

    /// Sends `out` and what the dialect has queued, and passes on the next answers that arrive.
    /// `input` keeps the bytes of an incomplete answer.
    pub(crate) fn converse(
        &mut self,
        dialect: &mut dyn Dialect,
        mut out: Vec<u8>,
        input: &mut Vec<u8>,
        each: OnAnswer<'_>,
    ) -> Result<(), Fault> {
        dialect.flush(&mut out);
        input.append(&mut self.exchange(&out)?);
        let used = dialect.receive(input, each)?;
        input.drain(..used);
        Ok(())
    }

    /// Sends these bytes, and returns the next ones that arrive.
    pub(crate) fn exchange(&mut self, bytes: &[u8]) -> Result<Vec<u8>, Fault> {
        let mut received = vec![0; 64 * 1024];
        let read = match &mut self.tls {
            Some(tls) => round_trip(Stream::new(tls, &mut self.stream), bytes, &mut received),
            None => round_trip(&self.stream, bytes, &mut received),
        };
        match read {
            Ok(0) => return Err(Fault::Closed),
            Ok(read) => received.truncate(read),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let seconds = self.timeout.as_secs();
                return Err(Fault::Io(format!("no answer within {seconds} s")));
            }
            Err(error) => return Err(Fault::Io(error.to_string())),
        }
        Ok(received)
    }
}

fn round_trip(mut stream: impl Read + Write, bytes: &[u8], into: &mut [u8]) -> io::Result<usize> {
    stream.write_all(bytes)?;
    stream.read(into)
}

/// The hosts in an answer to `CLUSTER NODES`: lines of words, of which the second is the address,
/// and those from the ninth on are the slots.
pub(crate) fn parse_nodes(answer: &str) -> Result<Vec<HostOfSlots>, Fault> {
    let unclear =
        |line: &str| Fault::violation(&format!("`{line}` in the answer to CLUSTER NODES"));
    let lines = answer.lines().map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        let address = words.get(1).and_then(|word| word.split('@').next());
        let ranges = words.iter().skip(8).filter(|range| !range.starts_with('['));
        let mut slots = Vec::new();
        for range in ranges {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (Ok(first), Ok(last @ ..SLOTS)) = (first.parse::<u16>(), last.parse()) else {
                return Err(unclear(line));
            };
            slots.extend((first..=last).map(Slot::new));
        }
        Ok((address.ok_or_else(|| unclear(line))?.to_owned(), slots))
    });
    let hosts: Result<Vec<_>, _> = lines.collect();
    Ok(hosts?
        .into_iter()
        .filter(|(_, slots)| !slots.is_empty())
        .collect())
}

const ANSWER_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::homes::Homes;

    #[test]
    fn the_slots_of_an_answer_belong_to_its_hosts() {
        let answer = "a 127.0.0.1:7@17 myself,master - 0 0 1 connected 0-8191 16383\n\
                      b [::1]:8@18,name master - 0 0 2 connected 8192-16382 [5->-c]\n\
                      c 127.0.0.1:9@19 slave a 0 0 1 connected\n";
        let hosts = parse_nodes(answer).unwrap();
        let names: Vec<_> = hosts.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["127.0.0.1:7", "[::1]:8"]);
        let served: Vec<_> = hosts.into_iter().map(|(_, slots)| slots).collect();
        let targets = Homes::new(&served, false).unwrap().targets;
        assert_eq!(
            [0, 8_191, 8_192, 16_382, 16_383].map(|slot| targets[slot]),
            [0, 0, 1, 1, 0]
        );
        assert_eq!(Homes::new(&served[..1], false), None);
        for wrong in ["a", "a b - - - - - - 1-x", "a b - - - - - - 16384"] {
            assert!(parse_nodes(wrong).is_err(), "{wrong}");
        }
    }
}
