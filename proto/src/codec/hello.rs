//! The layouts of the messages that begin and end a link.

use super::DecodeError;
use super::body::{Body, Layout, code, reason, text, zone};
use super::code::Code as _;
use super::encode::{append, cut};
use crate::copy_rules::CopyRules;
use crate::limits::RING_NAME_BYTES_MAX;
use crate::message::{Hello, Refuse};
use crate::peer::{NodeName, RingParams};
use crate::wire;

impl Layout<'_> for Hello {
    fn write(&self, out: &mut Vec<u8>) {
        let hello = wire::Hello {
            role: self.role.to_byte(),
            successors: self.params.successors,
            replication: self.copies.replication,
            write_quorum: self.copies.write_quorum,
            virtual_nodes_max: self.params.virtual_nodes_max,
            value_max: self.params.value_max,
            reach_timeout_ms: self.copies.reach_timeout_ms,
            tombstone_age_s: self.copies.tombstone_age_s,
            features: self.features,
            name: self.name.as_str(),
            ring: &self.params.ring,
            zone: self.copies.zone.as_str(),
        };
        append(out, &hello);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let hello = body.root::<wire::ArchivedHello<'_>>()?;
        let ring = text("ring name", &hello.ring, RING_NAME_BYTES_MAX)?;
        if !RingParams::is_ring_name(ring) {
            let name = ring.to_owned();
            return Err(DecodeError::RingName { name });
        }
        Ok(Self {
            role: code(hello.role)?,
            name: NodeName::parse(&hello.name)?,
            params: RingParams {
                ring: ring.into(),
                successors: hello.successors,
                virtual_nodes_max: hello.virtual_nodes_max.to_native(),
                value_max: hello.value_max.to_native(),
            },
            copies: CopyRules {
                replication: hello.replication,
                write_quorum: hello.write_quorum,
                reach_timeout_ms: hello.reach_timeout_ms.to_native(),
                tombstone_age_s: hello.tombstone_age_s.to_native(),
                zone: zone(&hello.zone)?,
            },
            features: hello.features.to_native(),
        })
    }
}

impl Layout<'_> for Refuse {
    fn write(&self, out: &mut Vec<u8>) {
        let reason = cut(&self.reason);
        append(out, &wire::Refuse { reason });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let refuse = body.root::<wire::ArchivedRefuse<'_>>()?;
        let reason = reason(&refuse.reason)?;
        Ok(Self { reason })
    }
}
