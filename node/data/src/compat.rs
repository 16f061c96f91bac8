//! Released methods that the product no longer uses.

use std::path::Path;

use crate::folder::{DataFolder, DataFolderError, Owner};
use crate::keys::Keys;
use crate::manifest::Manifest;
use crate::rewrite::salvage::Salvage;
use crate::rewrite::watch::Watch;
use crate::rewrite::{Layout, RewriteError};

impl DataFolder {
    /// Locks the folder at `path` for `owner`, and creates it if it is missing.
    pub fn open(path: &Path, owner: &Owner) -> Result<Self, DataFolderError> {
        Self::open_with(path, owner, None, Keys::default())
    }
}

impl Salvage {
    /// Like [`Salvage::examine_with_key`], for a folder that is not encrypted.
    pub fn examine(
        dir: &Path,
        manifest: &Manifest,
        layout: &Layout,
        watch: &mut Watch<'_>,
    ) -> Result<Self, RewriteError> {
        Self::examine_with_key(dir, manifest, layout, None, watch)
    }
}
