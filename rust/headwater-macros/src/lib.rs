//! The attributes [`macro@boxed`], which shortens builds, and [`macro@from_stub`], which documents Python classes.
//!
//! `async-recursion` and `async-trait` also box futures, but they add `where` clauses for lifetimes. rustc then proves
//! again for every function that all types in it are `Send`, which makes its checks of the client take 50 % longer.

mod stub;

use proc_macro::TokenStream;
use quote::quote;
use syn::parse::Nothing;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Ident, ItemFn, Lifetime, PatIdent, Receiver, ReceiverKind, ReturnType, TypeReference, parse_macro_input,
    parse_quote,
};

/// Gives a `#[pyclass]`, or its `#[pymethods]`, the docstrings and signatures that the Python stub has for them.
///
/// So editors, the reference and `help()` have one source. Put it before the attribute of PyO3.
#[proc_macro_attribute]
pub fn from_stub(options: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(options as Nothing);
    let mut item = parse_macro_input!(item);
    let folder = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
    let path = format!("{folder}/../../python/headwater/_headwater.pyi");
    let stub = std::fs::read_to_string(&path).unwrap_or_default();
    match stub::document(&stub, &mut item) {
        // The constant makes cargo compile the crate again if the stub changes.
        Ok(()) => quote!(#item const _: &[u8] = include_bytes!(#path);).into(),
        Err(error) => error.into_compile_error().into(),
    }
}

/// Makes an `async fn` return a boxed future, so that it is compiled once, in its own crate.
///
/// Otherwise every crate that awaits the function compiles it again, together with all that it awaits. Use it for
/// public functions, unless they are small, generic, or run for each record. The future is `Send`, and all elided
/// lifetimes of the arguments become its lifetime.
///
/// ```
/// # use std::pin::Pin;
/// # use std::task::{Context, Poll, Waker};
/// #[headwater_macros::boxed]
/// async fn length(words: &[&str]) -> usize {
///     words.concat().len()
/// }
///
/// let mut future: Pin<Box<dyn Future<Output = usize> + Send>> = length(&["head", "water"]);
/// assert_eq!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(9));
/// ```
#[proc_macro_attribute]
pub fn boxed(options: TokenStream, function: TokenStream) -> TokenStream {
    parse_macro_input!(options as Nothing);
    let ItemFn { attrs, vis, mut sig, block, .. } = parse_macro_input!(function);
    if sig.asyncness.take().is_none() || !sig.generics.params.is_empty() {
        let error = syn::Error::new_spanned(sig, "`boxed` expects an `async fn` without generic parameters");
        return error.into_compile_error().into();
    }
    let lifetime: Lifetime = parse_quote!('future);
    let mut arguments = Arguments { lifetime: &lifetime, names: Vec::new() };
    for input in &mut sig.inputs {
        arguments.visit_fn_arg_mut(input);
    }
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    sig.generics = parse_quote!(<#lifetime>);
    sig.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + #lifetime>>);
    // A block captures only the fields that it uses. Another field, such as a lock, would be dropped before it runs.
    let names = arguments.names;
    let statements = block.stmts;
    quote!(#(#attrs)* #vis #sig { Box::pin(async move { #(let _whole = &#names;)* #(#statements)* }) }).into()
}

/// Collects the names of arguments, and replaces their elided lifetimes.
struct Arguments<'a> {
    lifetime: &'a Lifetime,
    names: Vec<Ident>,
}

impl VisitMut for Arguments<'_> {
    fn visit_pat_ident_mut(&mut self, pattern: &mut PatIdent) {
        self.names.push(pattern.ident.clone());
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        self.names.push(receiver.self_token.into());
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| self.lifetime.clone());
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.lifetime.clone());
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.clone_from(self.lifetime);
        }
    }
}
