//! No id is given to two schemas, and in the end the registry has each acknowledged schema once, with its id.

use std::collections::BTreeMap;

use super::{Event, Invariant, Nodes, Violation};

#[derive(Default)]
pub(super) struct SchemasKeepTheirIds {
    acknowledged: BTreeMap<i64, String>,
    longest_list: Vec<(i64, String)>,
}

impl Invariant for SchemasKeepTheirIds {
    fn on_event(&mut self, event: &Event) {
        match event {
            Event::SchemaRegistered { id, schema } => {
                assert_eq!(self.acknowledged.insert(*id, schema.clone()), None, "id {id} was given twice");
            }
            Event::SchemasListed(all) if all.len() > self.longest_list.len() => {
                self.longest_list.clone_from(all)
            }
            _ => {}
        }
    }

    fn at_end(&self, _nodes: &Nodes) -> Result<(), Violation> {
        let stored = &self.longest_list;
        let acknowledged = Vec::from_iter(self.acknowledged.clone());
        if *stored == acknowledged {
            Ok(())
        } else {
            Err(format!("the registry has {stored:?}, not {acknowledged:?}"))
        }
    }
}
