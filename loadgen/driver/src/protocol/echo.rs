//! The client side of the echo protocol: the server returns frames of one size unchanged.
//!
//! Frames hold the same checked values as requests of the DHT API and cost the generator as much.
//! So a bare echo server shows the lowest cost that any server can reach.

use std::sync::Arc;

use crate::plan::Target;
use crate::protocol::dialect::{Answer, Body, Dialect, Fault, OnAnswer, Setup};
use crate::workload::Request;
use crate::workload::dataset::Dataset;

struct Echo {
    setup: EchoSetup,
}

#[derive(Clone)]
pub(crate) struct EchoSetup {
    data: Arc<Dataset>,
    frame_bytes: usize,
}

impl EchoSetup {
    pub(crate) fn new(frame_bytes: u32, data: &Arc<Dataset>) -> Self {
        Self {
            data: data.clone(),
            frame_bytes: frame_bytes as usize,
        }
    }
}

impl Setup for EchoSetup {
    fn open(&self, _target: &Target) -> Result<Box<dyn Dialect>, Fault> {
        Ok(Box::new(Echo {
            setup: self.clone(),
        }))
    }
}

impl Dialect for Echo {
    fn is_ready(&self) -> bool {
        true
    }

    fn ask(&mut self, _id: u64, request: &Request, out: &mut Vec<u8>) -> bool {
        self.setup
            .data
            .value(out, request.key, request.sequence, request.bytes);
        true
    }

    fn flush(&mut self, _out: &mut Vec<u8>) -> bool {
        false
    }

    fn receive(&mut self, bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault> {
        let mut frames = bytes.chunks_exact(self.setup.frame_bytes);
        for frame in &mut frames {
            each(Answer::plain(Body::Frame(frame)))?;
        }
        Ok(bytes.len() - frames.remainder().len())
    }
}
