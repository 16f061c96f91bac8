//! Released items that the product no longer uses.

use proto::message::scan::ScanFilter;

use crate::packed::Type;

impl Type {
    /// The bits that choose it in the `database` of a scan.
    #[must_use]
    pub fn scan_bits(self) -> u8 {
        ScanFilter::new(0, Some(self.payload())).encode().0
    }
}
