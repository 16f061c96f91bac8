//! A B+ tree that counts its items, so that it finds them by rank as well as by order. The caller
//! defines the order, because items point into a value. The tree can undo its changes.

use std::mem;
use std::ops::Range;

use storage::store::prefetch_start;

#[derive(Debug, Default)]
pub(super) struct Tree<T> {
    root: Node<T>,
    /// The number of nodes below the root.
    nodes: usize,
    /// The changes since the last commit. Those after a replacement need no record.
    journal: Vec<Change<T>>,
    replaced: Option<Box<Self>>,
}

#[derive(Debug, Default)]
struct Node<T> {
    /// In an inner node, the last item of each child.
    items: Vec<T>,
    children: Vec<Self>,
    /// For each child, the number of items up to its end.
    ends: Vec<u32>,
}

#[derive(Clone, Copy, Debug)]
enum Change<T> {
    Inserted(u32),
    Removed(u32, T),
}

impl<T: Copy + Default> Tree<T> {
    pub(super) fn new(sorted: &[T]) -> Self {
        let mut tree = Self::default();
        if sorted.len() <= WIDTH {
            tree.root.items = sorted.to_vec();
            return tree;
        }
        let mut level = Vec::from_iter(sorted.chunks(WIDTH).map(|it| Node::leaf(it)));
        while level.len() > 1 {
            tree.nodes += level.len();
            let (count, mut below) = (level.len().div_ceil(WIDTH), level.into_iter());
            level = (0..count)
                .map(|_| Node::inner(below.by_ref().take(WIDTH).collect()))
                .collect();
        }
        tree.root = level.remove(0);
        tree
    }

    pub(super) fn len(&self) -> usize {
        self.root.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let entry_bytes = size_of::<Node<T>>() + size_of::<(T, u32)>();
        // The lists of a parent may be half empty.
        self.nodes * (WIDTH * size_of::<T>() + 2 * entry_bytes)
            + self.root.items.capacity() * size_of::<T>()
    }

    /// The number of first items for which `is_before` holds, and the item after them.
    #[inline]
    pub(super) fn search(&self, is_before: impl Fn(T) -> bool) -> (usize, Option<T>) {
        let (mut node, mut rank) = (&self.root, 0);
        loop {
            let place = node.items.partition_point(|it| is_before(*it));
            if node.children.is_empty() {
                return (rank + place, node.items.get(place).copied());
            }
            rank += node.start(place);
            let Some(child) = node.children.get(place) else {
                return (rank, None);
            };
            prefetch_start(&child.items);
            node = child;
        }
    }

    /// The items from a rank to the end of its leaf.
    pub(super) fn run_at(&self, mut rank: usize) -> &[T] {
        let mut node = &self.root;
        while !node.children.is_empty() {
            let place = node.place(rank);
            (rank, node) = (rank - node.start(place), &node.children[place]);
        }
        &node.items[rank..]
    }

    pub(super) fn range(&self, ranks: Range<usize>) -> Vec<T> {
        assert!(ranks.end <= self.len(), "the tree has these ranks");
        let mut items = Vec::with_capacity(ranks.len());
        while items.len() < ranks.len() {
            let run = self.run_at(ranks.start + items.len());
            items.extend_from_slice(&run[..run.len().min(ranks.len() - items.len())]);
        }
        items
    }

    pub(super) fn to_vec(&self) -> Vec<T> {
        self.range(0..self.len())
    }

    pub(super) fn insert(&mut self, rank: usize, item: T) {
        if self.root.items.len() == WIDTH {
            self.root = Node::inner(vec![mem::take(&mut self.root)]);
            self.nodes += 1;
        }
        self.root.insert(rank, item, &mut self.nodes);
        self.note(Change::Inserted(rank as u32));
    }

    pub(super) fn remove(&mut self, rank: usize) {
        let item = self.root.remove(rank, &mut self.nodes);
        while self.root.children.len() == 1 {
            self.root = self.root.children.remove(0);
            self.nodes -= 1;
        }
        self.note(Change::Removed(rank as u32, item));
    }

    /// Replaces all items, which is faster than changing many.
    pub(super) fn replace(&mut self, sorted: &[T]) {
        let mut old = mem::replace(self, Self::new(sorted));
        self.replaced = old.replaced.take().or_else(|| Some(Box::new(old)));
    }

    pub(super) fn commit(&mut self) {
        (self.journal, self.replaced) = (Vec::new(), None);
    }

    /// Returns to the items of the last commit.
    pub(super) fn undo(&mut self) {
        if let Some(old) = self.replaced.take() {
            *self = *old;
        }
        for change in mem::take(&mut self.journal).into_iter().rev() {
            match change {
                Change::Inserted(rank) => self.remove(rank as usize),
                Change::Removed(rank, item) => self.insert(rank as usize, item),
            }
        }
        self.commit();
    }

    fn note(&mut self, change: Change<T>) {
        if self.replaced.is_none() {
            self.journal.push(change);
        }
    }
}

impl<T: Copy + Default> Node<T> {
    fn leaf(items: &[T]) -> Self {
        let mut node = Self::default();
        node.items.reserve_exact(WIDTH);
        node.items.extend_from_slice(items);
        node
    }

    fn inner(children: Vec<Self>) -> Self {
        let mut node = Self {
            children,
            ..Self::default()
        };
        node.summarise();
        node
    }

    /// Computes the items and the ends of an inner node.
    fn summarise(&mut self) {
        self.items.clear();
        self.ends.clear();
        let mut end = 0;
        for child in &self.children {
            end += child.len() as u32;
            self.items.push(child.last());
            self.ends.push(end);
        }
    }

    fn len(&self) -> usize {
        self.ends.last().map_or(self.items.len(), |it| *it as usize)
    }

    fn last(&self) -> T {
        *self.items.last().expect("no child is empty")
    }

    /// The number of items before a child.
    fn start(&self, place: usize) -> usize {
        place.checked_sub(1).map_or(0, |it| self.ends[it] as usize)
    }

    /// The child with a rank. The rank after all items belongs to the last one.
    fn place(&self, rank: usize) -> usize {
        let is_before = self.ends.iter().map(|it| u32::from(*it <= rank as u32));
        (is_before.fold(0, u32::wrapping_add) as usize).min(self.ends.len() - 1)
    }

    /// The node must not be full.
    fn insert(&mut self, rank: usize, item: T, nodes: &mut usize) {
        if self.children.is_empty() {
            return self.items.insert(rank, item);
        }
        let mut place = self.place(rank);
        if self.children[place].items.len() == WIDTH {
            let right = self.children[place].split();
            self.items.insert(place, self.children[place].last());
            self.ends
                .insert(place, self.ends[place] - right.len() as u32);
            self.children.insert(place + 1, right);
            (place, *nodes) = (self.place(rank), *nodes + 1);
        }
        let rank = rank - self.start(place);
        self.children[place].insert(rank, item, nodes);
        self.items[place] = self.children[place].last();
        self.ends[place..]
            .iter_mut()
            .for_each(|it| *it = it.wrapping_add(1));
    }

    fn split(&mut self) -> Self {
        let right = match self.children.is_empty() {
            true => Self::leaf(&self.items[WIDTH / 2..]),
            false => Self::inner(self.children.split_off(WIDTH / 2)),
        };
        self.items.truncate(WIDTH / 2);
        self.ends.truncate(WIDTH / 2);
        right
    }

    fn remove(&mut self, rank: usize, nodes: &mut usize) -> T {
        if self.children.is_empty() {
            return self.items.remove(rank);
        }
        let place = self.place(rank);
        let rank = rank - self.start(place);
        let item = self.children[place].remove(rank, nodes);
        let left = place.saturating_sub(1);
        let is_sparse = |pair: &[Self]| pair[0].items.len() + pair[1].items.len() <= WIDTH * 3 / 4;
        if self.children[place].items.is_empty() {
            self.children.remove(place);
        } else if self.children.get(left..left + 2).is_some_and(is_sparse) {
            let right = self.children.remove(left + 1);
            self.children[left].join(right);
        } else {
            self.items[place] = self.children[place].last();
            self.ends[place..]
                .iter_mut()
                .for_each(|it| *it = it.wrapping_sub(1));
            return item;
        }
        *nodes -= 1;
        self.summarise();
        item
    }

    fn join(&mut self, right: Self) {
        let start = self.len() as u32;
        self.ends.extend(right.ends.iter().map(|it| start + it));
        self.items.extend(right.items);
        self.children.extend(right.children);
    }
}

/// The most items or children of a node. Tests get deep trees from few items.
const WIDTH: usize = if cfg!(test) { 4 } else { 64 };

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nodes(node: &Node<u8>) -> usize {
        assert!(node.items.len() <= WIDTH);
        node.children.iter().map(|it| 1 + nodes(it)).sum()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn a_tree_follows_a_sorted_list(steps in prop::collection::vec((0..100u8, any::<u8>()), 600)) {
            let (mut tree, mut model, mut committed) = (Tree::default(), Vec::new(), Vec::new());
            for (turn, (step, item)) in steps.into_iter().enumerate() {
                let rank = model.partition_point(|it| *it < item);
                prop_assert_eq!(tree.search(|it| it < item), (rank, model.get(rank).copied()));
                if step == 0 {
                    tree.undo();
                    model.clone_from(&committed);
                } else if step == 1 {
                    model.dedup();
                    tree.replace(&model);
                } else if step < 5 {
                    tree.commit();
                    committed.clone_from(&model);
                } else if (step < 25) == (turn < 250) && rank < model.len() {
                    tree.remove(rank);
                    model.remove(rank);
                } else {
                    tree.insert(rank, item);
                    model.insert(rank, item);
                }
                prop_assert_eq!(&tree.to_vec(), &model);
                prop_assert_eq!(tree.nodes, nodes(&tree.root));
            }
        }
    }
}
