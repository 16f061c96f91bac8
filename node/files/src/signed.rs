//! The envelope of a signed value. `docs/SECURITY.md` has its bytes.

use ring::signature::{ED25519, Ed25519KeyPair, UnparsedPublicKey};

/// The first bytes of an envelope, and of the signed message.
pub const MAGIC: &[u8; 8] = b"CHORDSG1";

/// The only place at which a signature is valid.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    pub ring: &'a str,
    pub name: &'a [u8],
}

impl Address<'_> {
    #[must_use]
    pub fn sign(self, key: &Ed25519KeyPair, sequence: u64, value: &[u8]) -> Vec<u8> {
        let sequence = sequence.to_be_bytes();
        [
            MAGIC,
            &sequence,
            key.sign(&self.message(sequence, value)).as_ref(),
            value,
        ]
        .concat()
    }

    /// The sequence number and the value, if this key has signed them for this address.
    #[must_use]
    pub fn verify<'e>(self, key: &[u8; 32], envelope: &'e [u8]) -> Option<(u64, &'e [u8])> {
        let (sequence, rest) = envelope.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (signature, value) = rest.split_at_checked(64)?;
        UnparsedPublicKey::new(&ED25519, key)
            .verify(&self.message(*sequence, value), signature)
            .ok()?;
        Some((u64::from_be_bytes(*sequence), value))
    }

    fn message(self, sequence: [u8; 8], value: &[u8]) -> Vec<u8> {
        let [ring_bytes, name_bytes] =
            [self.ring.len(), self.name.len()].map(|it| (it as u64).to_be_bytes());
        [
            MAGIC,
            &ring_bytes,
            self.ring.as_bytes(),
            &name_bytes,
            self.name,
            &sequence,
            value,
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use ring::signature::KeyPair as _;

    use super::*;

    #[test]
    fn every_change_is_noticed() {
        let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
        let public = key.public_key().as_ref().try_into().unwrap();
        let address = Address {
            ring: "ab",
            name: b"c",
        };
        let envelope = address.sign(&key, 7, b"value");
        assert_eq!(address.verify(public, &envelope), Some((7, &b"value"[..])));
        assert_eq!(
            Address {
                ring: "a",
                name: b"bc"
            }
            .verify(public, &envelope),
            None
        );
        for at in 0..envelope.len() {
            let mut changed = envelope.clone();
            changed[at] ^= 1;
            assert_eq!(address.verify(public, &changed), None);
            assert_eq!(address.verify(public, &envelope[..at]), None);
        }
    }
}
