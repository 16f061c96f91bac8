//! Carries the fences of gateways between the cores. A fence is a frame without a body, which never
//! leaves the node. Its request id names the core that waits for it, the slot, and the
//! fence's number.

use proto::frame::Header;
use proto::message::{ReplyTo, RequestId, Role};
use proto::slot::Slot;

use super::{Core, NO_LINK};
use crate::gateway::fences::Fence;
use crate::mail::Mail;

impl Core {
    /// Mails a fence of this core to the core of its slot.
    pub(super) fn send_fence(&mut self, fence: Fence) {
        let id = RequestId::of(self.config.core, 0, fence.slot.number(), fence.number);
        self.mail_fence(fence.slot.core(self.config.cores), id);
    }

    /// Handles the fence of another core, or one of this core that has returned.
    pub(super) fn take_fence(&mut self, id: RequestId) {
        let fence = Fence {
            slot: Slot::new(id.instance()),
            number: id.sequence(),
        };
        if id.core() == self.config.core {
            self.gateway.handle_fence(fence);
        } else if self.gateway.may_return_fence(id.core(), fence) {
            self.mail_fence(id.core(), id);
        }
    }

    fn mail_fence(&mut self, to: u8, request: RequestId) {
        let mail = Mail::Frame {
            reply: ReplyTo {
                core: self.config.core,
                link: NO_LINK,
                request,
            },
            from: self.config.name.clone(),
            role: Role::Node,
            header: Header {
                kind: KIND,
                flags: 0,
                request,
                body_len: 0,
            },
            body: Vec::new(),
        };
        self.outbox.mail(to, mail);
    }
}

/// Whether a mailed frame is a fence.
pub(super) const fn is_fence(reply: &ReplyTo, header: &Header) -> bool {
    reply.link == NO_LINK && header.kind == KIND
}

/// No message has this kind.
const KIND: u8 = u8::MAX;
