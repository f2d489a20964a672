//! The attribute [`macro@boxed`], which shortens builds.
//!
//! `async-recursion` and `async-trait` also box futures, but they add `where` clauses for lifetimes. rustc then proves
//! again for every function that all types in it are `Send`, which makes its checks of the client take 50 % longer.

use proc_macro::TokenStream;
use quote::quote;
use syn::parse::Nothing;
use syn::visit_mut::{self, VisitMut};
use syn::{ItemFn, Lifetime, ReceiverKind, ReturnType, TypeReference, parse_macro_input, parse_quote};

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
pub fn boxed(arguments: TokenStream, function: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as Nothing);
    let ItemFn { attrs, vis, mut sig, block, .. } = parse_macro_input!(function);
    if sig.asyncness.take().is_none() || !sig.generics.params.is_empty() {
        let error = syn::Error::new_spanned(sig, "`boxed` expects an `async fn` without generic parameters");
        return error.into_compile_error().into();
    }
    let lifetime: Lifetime = parse_quote!('future);
    sig.inputs.iter_mut().for_each(|input| NameLifetimes(&lifetime).visit_fn_arg_mut(input));
    let output = match &sig.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    sig.generics = parse_quote!(<#lifetime>);
    sig.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> + Send + #lifetime>>);
    quote!(#(#attrs)* #vis #sig { Box::pin(async move #block) }).into()
}

/// Replaces elided lifetimes.
struct NameLifetimes<'a>(&'a Lifetime);

impl VisitMut for NameLifetimes<'_> {
    fn visit_receiver_kind_mut(&mut self, receiver: &mut ReceiverKind) {
        if let ReceiverKind::Reference(_, lifetime, _) = receiver {
            lifetime.get_or_insert_with(|| self.0.clone());
        }
        visit_mut::visit_receiver_kind_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.0.clone());
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.clone_from(self.0);
        }
    }
}
