//! The watcher, which gets every input and output of the shards as text, and the hash of them, which
//! must be the same in two runs of one seed. Text is only made when there is a watcher.

use std::fmt;
use std::time::Duration;

use proto::codec::{self, frames, kind};
use proto::frame::Header;
use proto::message::peers::Tunnel;
use proto::message::{Action, Answer, Message, Request};
use proto::peer::RingParams;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// One line of the trace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Line<'a> {
    pub at: Duration,
    pub node: usize,
    /// The shard; `None` when the line concerns the whole host.
    pub shard: Option<u8>,
    pub text: &'a str,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at,
            node,
            shard,
            text,
        } = self;
        let seconds = at.as_secs_f64();
        match shard {
            Some(shard) => write!(f, "{seconds:>11.6} {node}.{shard} {text}"),
            None => write!(f, "{seconds:>11.6} {node}   {text}"),
        }
    }
}

/// Gets every line of the trace.
pub type Watcher = Box<dyn FnMut(&Line<'_>)>;

/// A hash of all inputs and outputs of the shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Digest(u64);

impl Digest {
    pub(super) const fn new() -> Self {
        Self(0)
    }

    /// Adds a tag and bytes to the hash.
    pub(super) fn take(&mut self, tag: u64, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0.rotate_left(7) ^ tag);
    }

    pub(super) const fn value(self) -> u64 {
        self.0
    }
}

/// The `Debug` text of a value.
pub(super) fn plain(thing: &impl fmt::Debug) -> String {
    format!("{thing:?}")
}

/// Shows frames as text, separated by semicolons.
pub(super) struct Spoken<'a>(pub(super) &'a RingParams, pub(super) &'a [u8]);

impl fmt::Display for Spoken<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, frame) in frames(self.1).enumerate() {
            if index > 0 {
                f.write_str("; ")?;
            }
            let Ok(frame) = frame else {
                f.write_str("a truncated frame")?;
                continue;
            };
            show(self.0, &frame.header, frame.body, f)?;
        }
        Ok(())
    }
}

fn show(
    params: &RingParams,
    header: &Header,
    body: &[u8],
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    write!(f, "#{:x} ", header.request.0)?;
    match header.kind {
        kind::APPEND | kind::RANKED_APPEND => match codec::split_append(header.kind, body) {
            Ok((span, records)) => write!(
                f,
                "Append {span:?} {:?}",
                Vec::from_iter(records.iter().map(codec::Appended::key))
            ),
            Err(error) => write!(f, "{error}"),
        },
        kind::BATCH => write!(f, "Batch [{}]", Spoken(params, body)),
        kind::REQUEST_BATCH | kind::VOTED_BATCH => codec::request_batch::entries(body)
            .try_for_each(|it| write!(f, "Entry #{:x} {:?}; ", it.id.0, it.request())),
        _ => match codec::decode(params, header, body) {
            Ok(Message::Tunnel(Tunnel::Frames(frames) | Tunnel::From(_, frames))) => {
                write!(f, "Tunnel [{}]", Spoken(params, frames))
            }
            Ok(Message::RoundAnswer(mut answer)) => {
                let slots = answer.slots.take().map(|it| Vec::from_iter(it.iter()));
                write!(f, "{answer:?} with {slots:?}")
            }
            Ok(message) => write!(f, "{}", Shown(&message)),
            Err(error) => write!(f, "{error}"),
        },
    }
}

/// Shows a message without the bytes of its value.
struct Shown<'a>(&'a Message<'a>);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Message::Request(Request {
                key,
                action: Action::Put { value, .. },
                ..
            }) => write!(f, "Put {key} {} B", value.len()),
            Message::Answer(Answer::Value(value)) => {
                write!(f, "Value {} {} B", value.version, value.value.len())
            }
            other => write!(f, "{other:?}"),
        }
    }
}
