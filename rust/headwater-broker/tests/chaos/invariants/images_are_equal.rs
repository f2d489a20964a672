//! Metadata images with the same index are equal, on all nodes and after every restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_controller::MetadataImage;

use super::{Invariant, NodeState};

#[derive(Default)]
pub(super) struct ImagesAreEqual {
    by_index: BTreeMap<u64, Arc<MetadataImage>>,
    /// The last image of each node, which need not be compared again.
    by_node: BTreeMap<i32, Arc<MetadataImage>>,
}

impl Invariant for ImagesAreEqual {
    fn on_node(&mut self, node: &NodeState) {
        let last = self.by_node.insert(node.id, node.image.clone());
        if last.is_none_or(|last| !Arc::ptr_eq(&last, &node.image)) {
            let first = self.by_index.entry(node.image.index).or_insert_with(|| node.image.clone());
            assert_eq!(*first, node.image, "node {} has other metadata", node.id);
        }
    }
}
