//! Carries the fences of gateways between the cores. A fence is a frame without a body, which never
//! leaves the node. Its request id names the core that waits for it, the slot, and the
//! fence's number.

use proto::frame::Header;
use proto::message::{ReplyTo, RequestId, Role};
use proto::slot::Slot;

use super::{Core, NO_LINK};
use crate::gateway::fences::{self, Fence};
use crate::mail::Mail;

/// Mails a fence of this core to the core of its slot.
pub(super) fn send(core: &mut Core, fence: Fence) {
    let id = RequestId::of(core.config.core, 0, fence.slot.number(), fence.number);
    mail(core, fence.slot.core(core.config.cores), id);
}

/// Whether a mailed frame is a fence.
pub(super) const fn is_fence(reply: &ReplyTo, header: &Header) -> bool {
    reply.link == NO_LINK && header.kind == KIND
}

/// Handles the fence of another core, or one of this core that has returned.
pub(super) fn take(core: &mut Core, id: RequestId) {
    let fence = Fence {
        slot: Slot::new(id.instance()),
        number: id.sequence(),
    };
    if id.core() == core.config.core {
        fences::handle_returned(&mut core.gateway, fence);
    } else if fences::may_return(&core.gateway, id.core(), fence) {
        mail(core, id.core(), id);
    }
}

fn mail(core: &mut Core, to: u8, request: RequestId) {
    let mail = Mail::Frame {
        reply: ReplyTo {
            core: core.config.core,
            link: NO_LINK,
            request,
        },
        from: core.config.name.clone(),
        role: Role::Node,
        header: Header {
            kind: KIND,
            flags: 0,
            request,
            body_len: 0,
        },
        body: Vec::new(),
    };
    core.outbox.mail(to, mail);
}

/// No message has this kind.
const KIND: u8 = u8::MAX;
