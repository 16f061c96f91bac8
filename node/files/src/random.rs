//! Random bytes from the kernel, for keys, passwords and seeds.

use std::io;

use ring::rand::{SecureRandom as _, SystemRandom};

pub fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the kernel gives no random bytes"))?;
    Ok(bytes)
}
