//! The macros behind `zoneward_base::message`, which documents and tests them.

use proc_macro2::{Ident, TokenStream};
use quote::{ToTokens, quote};
use syn::punctuated::Punctuated;
use syn::{Attribute, Data, DeriveInput, Error, Expr, Fields, LitStr, Meta, Token};

/// Takes the arguments of `format!`, and expands to a template and the named arguments for `Text::new`.
#[proc_macro]
pub fn template(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(input.into()).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let mut input = syn::parse::Parser::parse2(Punctuated::<Expr, Token![,]>::parse_terminated, input)?.into_iter();
    let base = input.next();
    let literal: LitStr = syn::parse2(input.next().to_token_stream())?;
    let mut given: Vec<(String, TokenStream)> = Vec::new();
    for (position, argument) in input.enumerate() {
        given.push(match argument {
            Expr::Assign(named) => (named.left.to_token_stream().to_string(), named.right.to_token_stream()),
            value => (position.to_string(), value.to_token_stream()),
        });
    }
    let (template, placeholders) = parse(&literal)?;
    let mut arguments = Vec::new();
    for (name, format) in &placeholders {
        let value = match given.iter().position(|(given, _)| given == name) {
            Some(at) => given.remove(at).1,
            None if name.starts_with(|c: char| c.is_ascii_digit()) => {
                return Err(Error::new(literal.span(), format!("argument {name} is missing")));
            }
            None => Ident::new(name, literal.span()).to_token_stream(),
        };
        let with_format = LitStr::new(&format!("{{:{format}}}"), literal.span());
        arguments.push(match format.as_str() {
            "" => quote!((#name, &&(#value))),
            "t" => quote!((#name, &#base::Text::literal(&(#value)))),
            _ => quote!((#name, &::std::format_args!(#with_format, #value))),
        });
    }
    if let Some((_, unused)) = given.first() {
        return Err(Error::new_spanned(unused, "the template does not use this argument"));
    }
    // The `let` drops the arguments' temporaries, such as lock guards.
    Ok(quote!(({ let text = #base::Text::new(#template, &[#(#arguments),*]); text })))
}

/// Returns the template with a name or number in each placeholder, and each name with its format.
fn parse(literal: &LitStr) -> syn::Result<(String, Vec<(String, String)>)> {
    let text = literal.value();
    let mut rest = text.as_str();
    let mut template = String::new();
    let mut placeholders: Vec<(String, String)> = Vec::new();
    let mut positions = 0..;
    while let Some(at) = rest.find(['{', '}']) {
        template += &rest[..=at];
        let (brace, after) = rest[at..].split_at(1);
        if let Some(after) = after.strip_prefix(brace) {
            rest = after;
            continue;
        }
        let (inner, after) = after.split_once('}').ok_or_else(|| Error::new(literal.span(), "unmatched brace"))?;
        let (name, format) = inner.split_once(':').unwrap_or((inner, ""));
        let name = if name.is_empty() { positions.next().unwrap_or(0).to_string() } else { name.to_owned() };
        template += &format!("{name}}}");
        match placeholders.iter().find(|(known, _)| *known == name) {
            None => placeholders.push((name, format.to_owned())),
            Some((_, known)) if known == format => {}
            Some(_) => return Err(Error::new(literal.span(), format!("{name} is used with two formats"))),
        }
        rest = after;
    }
    Ok((template + rest, placeholders))
}

/// Passes each `#[error("…")]` of a type through `t!`. It stands above `#[derive(thiserror::Error)]`. A field of the
/// type `&'static str` is a message itself.
#[proc_macro_attribute]
pub fn messages(_: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let mut item = syn::parse_macro_input!(item as DeriveInput);
    match &mut item.data {
        Data::Struct(data) => translate(&mut item.attrs, &data.fields),
        Data::Enum(data) => data.variants.iter_mut().for_each(|variant| translate(&mut variant.attrs, &variant.fields)),
        Data::Union(_) => {}
    }
    item.into_token_stream().into()
}

fn translate(attributes: &mut [Attribute], fields: &Fields) {
    let error = attributes.iter_mut().find(|attribute| attribute.path().is_ident("error"));
    let Some(Meta::List(list)) = error.map(|attribute| &mut attribute.meta) else { return };
    let mut tokens = list.tokens.clone().into_iter();
    // `transparent` has no template.
    let Ok(literal) = syn::parse2::<LitStr>(tokens.next().to_token_stream()) else { return };
    let mut arguments: TokenStream = tokens.collect();
    let template = literal.value();
    let given = arguments.to_string();
    for (member, field) in fields.members().zip(fields) {
        let name = member.to_token_stream().to_string();
        let is_used = ['}', ':'].iter().any(|end| template.contains(&format!("{{{name}{end}")));
        if is_used && !given.contains(&format!(", {name} =")) {
            arguments.extend(match field.ty.to_token_stream().to_string().rsplit("::").next().map(str::trim) {
                Some("PathBuf") => quote!(, #member = .#member.display()),
                Some("& 'static str") => quote!(, #member = t!("{:t}", .#member)),
                _ => quote!(, #member = .#member),
            });
        }
    }
    list.tokens = quote!("{}", t!(#literal #arguments));
}
