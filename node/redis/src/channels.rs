//! The channels on which clients must not publish.

/// Clients of Sentinel log in at the address that a message on this channel names.
pub const SWITCH_MASTER: &[u8] = b"+switch-master";

/// Refuses a client's message on a channel of the nodes.
pub fn check(channel: &[u8]) -> Result<(), String> {
    if channel == SWITCH_MASTER {
        return Err("NOPERM only nodes publish on +switch-master: use another channel".into());
    }
    Ok(())
}
