//! Released items that the product no longer uses.

use proto::message::scan::ScanFilter;

use crate::packed::Type;
use crate::reply::Reply;

impl Type {
    /// The bits that choose it in the `database` of a scan.
    #[must_use]
    pub fn scan_bits(self) -> u8 {
        ScanFilter::new(0, Some(self.payload())).encode().0
    }
}

impl Reply {
    /// Writes the answer to a read that has found a hash.
    #[cold]
    pub fn write_hash(self, expiry_ms: u64, wall_ms: u64, out: &mut Vec<u8>) {
        self.write_collection(Type::Hash, expiry_ms, wall_ms, out);
    }
}
