//! The JSON in which exports and SQL sinks store a [`Lineage`]. It is a file format, which
//! `tools/docs/contributing/export-format.md` describes, so no name in it comes from a Rust type.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{Form, Lineage, Member, Node};
use crate::formats::conversion::Constant;
use crate::values::stored::{elements, members, optional, required};

impl Lineage {
    pub(crate) fn to_stored(&self) -> Value {
        json!({
            "versions": self.versions,
            "families": self.families,
            "root": write_node(&self.root),
            "bytes": self.bytes,
        })
    }

    /// Reads the result of [`Lineage::to_stored`]; `None` if it is damaged.
    pub(crate) fn from_stored(stored: &Value) -> Option<Lineage> {
        Some(Lineage {
            versions: required(stored, "versions")?,
            families: required(stored, "families")?,
            root: read_node(stored.get("root")?)?,
            bytes: required(stored, "bytes")?,
            warnings: BTreeSet::new(),
        })
    }
}

fn write_node(Node { form, is_repeated, is_partial, members, items }: &Node) -> Value {
    let mut stored = json!({});
    match form {
        Form::Unknown => {}
        Form::Single(names) => stored["form"] = json!({"single": names}),
        Form::Union => stored["form"] = "union".into(),
    }
    if *is_repeated {
        stored["is_repeated"] = true.into();
    }
    if *is_partial {
        stored["is_partial"] = true.into();
    }
    if !members.is_empty() {
        stored["members"] = members.iter().map(write_member).collect();
    }
    if let Some(items) = items {
        stored["items"] = write_node(items);
    }
    stored
}

fn read_node(stored: &Value) -> Option<Node> {
    let mut node = Node {
        is_repeated: optional(stored, "is_repeated")?,
        is_partial: optional(stored, "is_partial")?,
        ..Node::default()
    };
    if let Some(form) = stored.get("form") {
        node.form = if form == "union" { Form::Union } else { Form::Single(required(form, "single")?) };
    }
    if let Some(members) = stored.get("members") {
        node.members = elements(members, read_member)?;
    }
    if let Some(items) = stored.get("items") {
        node.items = Some(Box::new(read_node(items)?));
    }
    Some(node)
}

fn write_member(Member { column, names, keys, aliases, defaults, node }: &Member) -> Value {
    let mut stored = json!({"column": column, "names": names, "keys": keys});
    stored["place"] = write_node(node);
    if !aliases.is_empty() {
        stored["aliases"] = json!(aliases);
    }
    for (family, by_version) in defaults {
        let by_version =
            by_version.iter().map(|(version, default)| (version.to_string(), write_default(default)));
        stored["defaults"][family.to_string()] = Map::from_iter(by_version).into();
    }
    stored
}

fn read_member(stored: &Value) -> Option<Member> {
    let defaults = match stored.get("defaults") {
        Some(by_family) => members(by_family, |by_version| members(by_version, read_default))?,
        None => BTreeMap::new(),
    };
    Some(Member {
        column: required(stored, "column")?,
        names: required(stored, "names")?,
        keys: required(stored, "keys")?,
        aliases: optional(stored, "aliases")?,
        defaults,
        node: read_node(stored.get("place")?)?,
    })
}

fn write_default(default: &Constant) -> Value {
    match default {
        Constant::Null => "null".into(),
        Constant::Text(text) => json!({"text": text}),
        Constant::Json(text) => json!({"json": text}),
        Constant::Cell(cell, sql_type) => json!({"cell": [cell, sql_type]}),
    }
}

fn read_default(stored: &Value) -> Option<Constant> {
    if stored == "null" {
        return Some(Constant::Null);
    }
    let text = required(stored, "text").map(Constant::Text);
    let json = || required(stored, "json").map(Constant::Json);
    let cell = || required(stored, "cell").map(|(cell, sql_type)| Constant::Cell(cell, sql_type));
    text.or_else(json).or_else(cell)
}
