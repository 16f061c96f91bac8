//! A cache of facts about long values, each valid for one version. It has two generations: when the
//! young one is full, it replaces the old one.

use std::collections::BTreeMap;

use proto::key::Key;
use proto::version::Version;

#[derive(Debug)]
pub struct Recent<T> {
    /// Each item with its version and its bytes.
    young: BTreeMap<Key, (Version, usize, T)>,
    old: BTreeMap<Key, (Version, usize, T)>,
    young_bytes: usize,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self {
            young: BTreeMap::new(),
            old: BTreeMap::new(),
            young_bytes: 0,
        }
    }
}

impl<T> Recent<T> {
    pub(crate) fn get(&self, key: &Key, version: Version) -> Option<&T> {
        let (found, _, item) = self.young.get(key).or_else(|| self.old.get(key))?;
        (*found == version).then_some(item)
    }

    /// Removes the item of a key, and returns it if it has this version.
    pub fn take(&mut self, key: &Key, version: Version) -> Option<T> {
        let young = self
            .young
            .remove(key)
            .inspect(|(_, bytes, _)| self.young_bytes -= bytes);
        let (found, _, item) = young.or_else(|| self.old.remove(key))?;
        (found == version).then_some(item)
    }

    /// The cache keeps `bytes_max`, or two items if these are larger.
    pub fn insert(
        &mut self,
        key: Key,
        version: Version,
        (item, bytes): (T, usize),
        bytes_max: usize,
    ) {
        self.take(&key, version);
        if self.young_bytes + bytes > bytes_max / 2 && !self.young.is_empty() {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
        self.young_bytes += bytes;
        self.young.insert(key, (version, bytes, item));
    }

    /// Lets the item of one version stand for the next one.
    pub fn renew(&mut self, key: &Key, old: Version, new: Version) {
        let found = self.young.get_mut(key).or_else(|| self.old.get_mut(key));
        if let Some((version, ..)) = found.filter(|(version, ..)| *version == old) {
            *version = new;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_items_in_use_within_its_bytes() {
        let (mut cache, version) = (Recent::default(), Version::default());
        let key = |number: usize| Key::from_name(number.to_string());
        for number in 1..100 {
            cache.insert(key(number), version, (number, 10), 100);
            let hot = cache.take(&key(1), version).expect("it is in use");
            cache.insert(key(1), version, (hot, 10), 100);
        }
        let kept = (1..100).filter(|it| cache.get(&key(*it), version).is_some());
        assert!((5..=10).contains(&kept.count()));
        assert_eq!(
            cache.take(
                &key(1),
                Version {
                    stamp: 1,
                    source: 0
                }
            ),
            None
        );
    }
}
