//! The one loop that serves the requests in a receive buffer, for each protocol of clients. It
//! parses a batch, and hands it to the shard.

use std::rc::Rc;

use engine::core::Core;
use engine::owner::Located;
use engine::request::AHEAD_MAX;
use proto::key::Key;
use proto::time::Now;
use storage::store::prefetch;

use super::connection::{ApiConnection, Served};
use super::connections::ApiConnections;
use super::ordered::ApiQueue;
use crate::io::receive_buffer::ReceiveBuffer;
use crate::limits::{RECEIVE_BYTES_MAX, SLICE_WORK};

/// A connection's slice of a turn.
pub(super) struct Slice<'a> {
    pub(super) connections: &'a Rc<ApiConnections>,
    pub(super) connection: &'a ApiConnection,
    pub(super) queue: &'a mut ApiQueue,
    pub(super) now: Now,
    /// The load that the connection may still add.
    pub(super) room: usize,
    pub(super) work: &'a mut usize,
}

pub(super) struct Head {
    /// Its first key.
    pub(super) key: Key,
    pub(super) bytes: usize,
    /// Its place in the batch.
    pub(super) at: usize,
}

pub(super) trait Dialect {
    /// The reason why some bytes are no whole request.
    type Gap;

    /// The first key and the length of the request at the start of `bytes`.
    fn parse(&mut self, at: usize, bytes: &[u8]) -> Result<(Key, usize), Self::Gap>;

    fn must_pause(&self, slice: &Slice<'_>) -> bool;

    /// Carries out the request at the start of `bytes`. The error says why it has to wait, or that it
    /// has ended the session.
    fn serve(
        &mut self,
        slice: &mut Slice<'_>,
        core: &mut Core,
        request: (&Head, &Located),
        bytes: &[u8],
    ) -> Result<(), Served>;

    /// The request has to wait, and will be the first one of a later batch.
    fn put_off(&mut self, _: &Head) {}

    /// All requests before the gap are served.
    fn end(&mut self, slice: &mut Slice<'_>, gap: Self::Gap) -> Served;
}

impl Slice<'_> {
    /// Serves the complete requests in `buffer`, up to a slice of work.
    pub(super) fn serve(
        &mut self,
        dialect: &mut impl Dialect,
        core: &mut Core,
        buffer: &mut ReceiveBuffer,
    ) -> Served {
        let (mut rest, mut heads) = (buffer.unread(), self.connections.heads.borrow_mut());
        let served = loop {
            if dialect.must_pause(self) {
                break Served::Paused;
            }
            let gap = parse_batch(dialect, rest, &mut heads);
            let served = core.handle_batch(
                &mut heads,
                |head| &head.key,
                #[inline(always)]
                |core, head, located| {
                    let served = self
                        .admit(dialect)
                        .and_then(|()| dialect.serve(self, core, (head, located), rest));
                    if let Ok(()) | Err(Served::Finished) = served {
                        self.connection.note_paid();
                        *self.work += 1;
                        rest = &rest[head.bytes..];
                    } else {
                        dialect.put_off(head);
                    }
                    served
                },
            );
            match (served, gap) {
                (Err(served), _) => break served,
                (_, Some(_)) if dialect.must_pause(self) => break Served::Paused,
                (_, Some(gap)) => break dialect.end(self, gap),
                (_, None) => {}
            }
        };
        buffer.consume(buffer.unread().len() - rest.len());
        self.connection.account.set_load(self.queue.load());
        served
    }

    fn admit(&self, dialect: &impl Dialect) -> Result<(), Served> {
        if dialect.must_pause(self) {
            return Err(Served::Paused);
        }
        if *self.work >= SLICE_WORK {
            return Err(Served::Slice);
        }
        self.connection.pay().map_err(Served::Limited)
    }
}

/// Parses the next requests. Returns why there are no more, unless the batch is full.
fn parse_batch<D: Dialect>(
    dialect: &mut D,
    unread: &[u8],
    heads: &mut Vec<Head>,
) -> Option<D::Gap> {
    heads.clear();
    let mut rest = unread;
    // A long command takes many slices, and those behind it would be parsed for each.
    while heads.len() < AHEAD_MAX && unread.len() - rest.len() < RECEIVE_BYTES_MAX / 4 {
        LINES_AHEAD
            .iter()
            .filter_map(|at| rest.get(*at))
            .for_each(prefetch);
        let at = heads.len();
        match dialect.parse(at, rest) {
            Ok((key, bytes)) => {
                rest = &rest[bytes..];
                heads.push(Head { key, bytes, at });
            }
            Err(gap) => return Some(gap),
        }
    }
    None
}

/// Offsets from the current request at which the receive buffer is prefetched. The receives of
/// other connections have evicted it from the fastest cache.
const LINES_AHEAD: [usize; 2] = [512, 576];
