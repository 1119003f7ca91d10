//! The attribute [`macro@boxed`].
//!
//! It does the job of the crates async-recursion and async-trait, but without their `where` clauses for lifetimes. Below such
//! a clause, rustc caches no proof that a type is `Send`, and repeats it for all that each function awaits
//! (docs/develop/decisions/0106).

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Error, FnArg, GenericParam, ImplItem, ImplItemFn, ItemImpl, Lifetime, Pat, Result, ReturnType, Signature,
    Type, parse_quote,
};

/// On an `async fn`: returns its future in a box. Its body is then compiled once, in its own crate. The body of a plain
/// `async fn` is compiled again in every crate that awaits it. All elided lifetimes of the arguments become one.
///
/// On the `impl` of a trait that is declared with `#[async_trait]`: replaces that attribute. Each `async fn` must take `&self`
/// and borrow nothing else, as in gRPC services.
#[proc_macro_attribute]
pub fn boxed(_options: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = match syn::parse::<ItemImpl>(item.clone()) {
        Ok(block) => box_methods(block),
        Err(_) => syn::parse(item).and_then(box_function).map(|function| function.into_token_stream().into()),
    };
    expanded.unwrap_or_else(|error| error.into_compile_error().into())
}

fn box_function(mut function: ImplItemFn) -> Result<ImplItemFn> {
    let signature = &mut function.sig;
    if signature.asyncness.take().is_none() {
        return Err(Error::new_spanned(signature.fn_token, "only an `async fn` can be boxed"));
    }
    let lifetime = name_lifetimes(signature);
    let (patterns, names) = name_arguments(signature);
    let (output, body) = (output_of(signature), &function.block.stmts);
    signature.output = boxed_future(&output, &lifetime);
    function.block = parse_quote!({
        ::std::boxed::Box::pin(async move {
            // As in an `async fn`, the future owns all arguments, and the declared output guides coercions.
            #(let #names = #names; let #patterns = #names;)*
            if let ::std::option::Option::Some(never) = ::std::option::Option::None::<#output> {
                return never;
            }
            #(#body)*
        })
    });
    Ok(function)
}

/// Moves the body of each `async fn` to a boxed method of the type itself, which the trait's method calls.
fn box_methods(mut block: ItemImpl) -> Result<TokenStream> {
    let Some(name) = block.trait_.as_ref().and_then(|(path, _)| path.segments.last()) else {
        return Err(Error::new_spanned(block.impl_token, "box each function of this `impl` on its own"));
    };
    let prefix = name.ident.to_string().to_lowercase();
    let mut bodies = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(method) = item else { continue };
        if method.sig.asyncness.is_none() {
            continue;
        }
        let mut body = box_function(method.clone())?;
        body.sig.ident = format_ident!("{prefix}_{}_boxed", method.sig.ident);
        let (body_name, (_, names)) = (&body.sig.ident, name_arguments(&mut method.sig));
        method.block = parse_quote!({ self.#body_name(#(#names),*) });
        method.attrs.clear();
        match_async_trait(&mut method.sig);
        bodies.push(body);
    }
    let (generics, _, bounds) = block.generics.split_for_impl();
    let own_type = &block.self_ty;
    Ok(quote!(#block impl #generics #own_type #bounds { #(#bodies)* }).into())
}

/// Gives a method the signature that `#[async_trait]` has given it in the trait.
fn match_async_trait(signature: &mut Signature) {
    signature.asyncness = None;
    signature.generics = parse_quote!(<'own, 'future>);
    signature.generics.where_clause = Some(parse_quote!(where 'own: 'future, Self: 'future));
    signature.inputs[0] = parse_quote!(&'own self);
    signature.output = boxed_future(&output_of(signature), &parse_quote!('future));
}

fn output_of(signature: &Signature) -> Type {
    match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    }
}

fn boxed_future(output: &Type, lifetime: &Lifetime) -> ReturnType {
    parse_quote!(-> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + Send + #lifetime>>)
}

/// Replaces the pattern of each argument by a name. Returns the patterns and the names.
fn name_arguments(signature: &mut Signature) -> (Vec<Pat>, Vec<syn::Ident>) {
    let typed = signature.inputs.iter_mut().filter_map(|input| match input {
        FnArg::Receiver(_) => None,
        FnArg::Typed(typed) => Some(typed),
    });
    let replaced = typed.enumerate().map(|(index, typed)| {
        // The documentation shows these names.
        let name = if let Pat::Ident(plain) = &*typed.pat {
            plain.ident.clone()
        } else {
            format_ident!("argument_{index}")
        };
        (std::mem::replace(&mut *typed.pat, parse_quote!(#name)), name)
    });
    replaced.unzip()
}

/// Returns a lifetime that all arguments outlive, and adds it to the signature.
fn name_lifetimes(signature: &mut Signature) -> Lifetime {
    let mut namer = LifetimeNamer { lifetime: parse_quote!('call), is_used: false };
    signature.inputs.iter_mut().for_each(|input| namer.visit_fn_arg_mut(input));
    namer.visit_return_type_mut(&mut signature.output);
    let LifetimeNamer { lifetime, is_used } = namer;
    if !is_used && signature.generics.params.is_empty() {
        return parse_quote!('static);
    }
    for parameter in signature.generics.params.clone() {
        let bound = match parameter {
            GenericParam::Lifetime(syn::LifetimeParam { lifetime: other, .. }) => {
                parse_quote!(#other: #lifetime)
            }
            GenericParam::Type(syn::TypeParam { ident, .. }) => parse_quote!(#ident: #lifetime),
            GenericParam::Const(_) => continue,
        };
        signature.generics.make_where_clause().predicates.push(bound);
    }
    signature.generics.params.insert(0, parse_quote!(#lifetime));
    lifetime
}

struct LifetimeNamer {
    lifetime: Lifetime,
    is_used: bool,
}

impl LifetimeNamer {
    fn take(&mut self) -> Lifetime {
        self.is_used = true;
        self.lifetime.clone()
    }
}

impl VisitMut for LifetimeNamer {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let syn::ReceiverKind::Reference(_, elided @ None, _) = &mut receiver.kind {
            *elided = Some(self.take());
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }
    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.take());
        visit_mut::visit_type_reference_mut(self, reference);
    }
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.take();
        }
    }
    fn visit_type_impl_trait_mut(&mut self, opaque: &mut syn::TypeImplTrait) {
        visit_mut::visit_type_impl_trait_mut(self, opaque);
        opaque.bounds.push(syn::TypeParamBound::Lifetime(self.take()));
    }
    // The lifetimes in `Fn(&T)` and `fn(&T)` belong to those functions.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
    fn visit_type_fn_ptr_mut(&mut self, _: &mut syn::TypeFnPtr) {}
}
