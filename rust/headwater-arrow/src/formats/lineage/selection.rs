//! Removes the fields that a table leaves out from its [`Lineage`].

use std::collections::HashSet;

use super::{Lineage, Member, Node};

impl Lineage {
    /// Forgets the fields that no path in `columns` selects. `path_of` returns the path of a top-level field.
    pub(crate) fn keep_selected(&mut self, path_of: &dyn Fn(&str) -> String, columns: &[String]) {
        self.root.keep_selected(path_of, columns);
        // Each read adds the other fields again, which must neither reach the limit nor change the stored form.
        self.bytes = 0;
        self.bytes = self.to_stored().to_string().len();
    }
}

impl Node {
    fn keep_selected(&mut self, path_of: &dyn Fn(&str) -> String, columns: &[String]) {
        if let Some(items) = &mut self.items {
            items.keep_selected(path_of, columns);
        }
        let mut is_selected = Vec::new();
        let mut known_names = HashSet::new();
        for member in &mut self.members {
            let path = path_of(&member.column);
            let parent = format!("{path}.");
            let is_whole = columns.contains(&path);
            let has_parts = columns.iter().any(|column| column.starts_with(&parent));
            if has_parts && !is_whole {
                member.node.keep_selected(&|name| format!("{parent}{name}"), columns);
            }
            if is_whole || has_parts {
                known_names.extend(member.names.iter().cloned());
            }
            is_selected.push(is_whole || has_parts);
        }
        self.is_partial |= is_selected.contains(&false);
        let members = std::mem::take(&mut self.members).into_iter().zip(is_selected);
        let kept = members.filter_map(
            |(member, is_selected)| if is_selected { Some(member) } else { member.left_out(&known_names) },
        );
        self.members = kept.collect();
    }
}

impl Member {
    /// Returns what keeps the values of a field that is left out from filling a selected column of the same name.
    ///
    /// That is the number of a Protobuf field. Avro only has names, so a field stays if it has had a `known` one.
    fn left_out(self, known: &HashSet<String>) -> Option<Member> {
        if self.keys.iter().all(|(_, key)| key.contains('#')) {
            return Some(Member { keys: self.keys, ..Member::default() });
        }
        self.names.iter().any(|name| known.contains(name)).then_some(self)
    }
}
