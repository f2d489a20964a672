//! Reads the docstrings and signatures of a Python stub, and gives them to the PyO3 items of the same names.
//!
//! The stub is formatted by ruff, so its indentation alone tells where a class, a method or a docstring ends.

use syn::{
    Attribute, Error, Fields, ImplItem, ImplItemFn, Item, ItemImpl, ItemStruct, Meta, Type, parse_quote,
};

const QUOTES: &str = "\"\"\"";

/// A class or a method of the stub.
struct Definition {
    /// The text from the name up to the colon before the body.
    head: String,
    docstring: Option<String>,
    /// The lines of the body, without its indentation.
    body: String,
}

impl Definition {
    /// Finds the class or the function with this name among the lines of `text` that are not indented.
    fn find(text: &str, name: &str) -> Option<Definition> {
        let begins_it = |line: &&str| {
            let rest = line.strip_prefix("class ").or_else(|| line.strip_prefix("def "));
            rest.and_then(|rest| rest.strip_prefix(name)).is_some_and(|rest| rest.starts_with(['(', ':']))
        };
        let mut lines = text.lines().skip_while(|line| !begins_it(line));
        let mut head = String::new();
        while !(head.ends_with(':') || head.ends_with(": ...")) {
            head.push_str(lines.next()?.trim());
        }
        let body =
            lines.map_while(|line| if line.is_empty() { Some(line) } else { line.strip_prefix("    ") });
        let body = Vec::from_iter(body).join("\n");
        let docstring = body.strip_prefix(QUOTES).and_then(|rest| rest.split_once(QUOTES));
        Some(Definition { head, docstring: docstring.map(|(text, _)| text.trim_end().to_owned()), body })
    }

    /// Returns the parameters without their annotations, as `__text_signature__` has them.
    fn text_signature(&self) -> String {
        let mut parameters = vec![String::new()];
        let mut depth = 0;
        let mut is_annotation = false;
        for char in self.head.chars().skip_while(|char| *char != '(') {
            let is_outermost =
                depth == 1 && parameters.last().is_some_and(|last| last.matches('"').count() % 2 == 0);
            depth += i32::from("([{".contains(char)) - i32::from(")]}".contains(char));
            match char {
                _ if depth == 0 => break,
                '(' if depth == 1 => {}
                ',' if is_outermost => {
                    is_annotation = false;
                    parameters.push(String::new());
                }
                ':' if is_outermost => is_annotation = true,
                ' ' if is_outermost => {}
                _ => {
                    // A default value follows the annotation, and is kept.
                    if is_outermost && char == '=' {
                        is_annotation = false;
                    }
                    if !is_annotation && let Some(last) = parameters.last_mut() {
                        last.push(char);
                    }
                }
            }
        }
        let parameters = parameters.iter().filter(|parameter| !["", "cls"].contains(&parameter.as_str()));
        let parameters = parameters.map(|parameter| if parameter == "self" { "$self" } else { parameter });
        format!("({})", Vec::from_iter(parameters).join(", "))
    }
}

/// Documents a struct or an `impl` block.
pub(crate) fn document(stub: &str, item: &mut Item) -> Result<(), Error> {
    let name = match &*item {
        Item::Struct(class) => Some(class.ident.clone()),
        Item::Impl(ItemImpl { self_ty, .. }) if let Type::Path(ty) = &**self_ty => {
            ty.path.get_ident().cloned()
        }
        _ => None,
    };
    let class = name.and_then(|name| Definition::find(stub, &name.to_string()));
    let class =
        class.ok_or_else(|| Error::new_spanned(&item, "expected a class of the stub, or its methods"))?;
    match item {
        Item::Struct(ItemStruct { attrs, fields, .. }) => {
            set_docstring(attrs, &class);
            let Fields::Named(fields) = fields else { return Ok(()) };
            for field in &mut fields.named {
                let property =
                    field.ident.as_ref().and_then(|name| Definition::find(&class.body, &name.to_string()));
                if let Some(property) = &property {
                    set_docstring(&mut field.attrs, property);
                }
            }
        }
        Item::Impl(methods) => {
            for item in &mut methods.items {
                if let ImplItem::Fn(method) = item {
                    document_method(&class, method);
                }
            }
        }
        _ => {}
    }
    Ok(())
}

fn document_method(class: &Definition, method: &mut ImplItemFn) {
    let has = |name| method.attrs.iter().any(|attribute| attribute.path().is_ident(name));
    let is_new = has("new");
    let is_property = has("getter");
    let name = if is_new { "__new__".to_owned() } else { method.sig.ident.to_string() };
    let Some(definition) = Definition::find(&class.body, &name) else { return };
    set_docstring(&mut method.attrs, &definition);
    if is_new || !(is_property || name.starts_with('_')) {
        let signature = definition.text_signature();
        method.attrs.push(parse_quote!(#[pyo3(text_signature = #signature)]));
    }
}

fn set_docstring(attributes: &mut Vec<Attribute>, definition: &Definition) {
    let Some(text) = &definition.docstring else { return };
    attributes
        .retain(|attribute| !matches!(&attribute.meta, Meta::NameValue(pair) if pair.path.is_ident("doc")));
    // PyO3 removes the space that follows `///`. Rust's tools would take the text for Markdown.
    let lines = text.lines().map(|line| format!(" {line}"));
    attributes.extend(lines.map(|line| parse_quote!(#[doc = #line])));
}
