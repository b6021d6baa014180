//! Mistakes in a command line, as texts that can be translated. clap has its messages in English only, so they are
//! made again here from the facts of its error.

use std::error::Error;
use std::num::{IntErrorKind, ParseIntError};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use zoneward_base::message::Text;

/// clap's message without its `error: `. `None` for a kind of mistake that our commands hardly allow.
pub(crate) fn describe(e: &clap::Error) -> Option<Text> {
    let mut paragraphs = vec![Text::join(std::iter::once(what(e)?).chain(choices(e)), "\n  ")];
    let tips = tips(e);
    if !tips.is_empty() {
        paragraphs.push(Text::join(tips.iter().map(|tip| t!("  tip: {tip}")), "\n"));
    }
    paragraphs.extend(facts(e, ContextKind::Usage).iter().map(|usage| super::usage(usage)));
    paragraphs.push(t!("For more information, try '--help'."));
    Some(Text::join(paragraphs, "\n\n"))
}

/// The first line of the message.
pub(crate) fn what(e: &clap::Error) -> Option<Text> {
    if let Some(ours) = e.get(ContextKind::Custom) {
        return Some(Text::of(ours));
    }
    let arg = facts(e, ContextKind::InvalidArg).concat();
    let value = facts(e, ContextKind::InvalidValue).concat();
    let command = facts(e, ContextKind::InvalidSubcommand).concat();
    Some(match e.kind() {
        ErrorKind::UnknownArgument => t!("unexpected argument '{arg}' found"),
        ErrorKind::InvalidSubcommand => t!("unrecognized subcommand '{command}'"),
        ErrorKind::MissingSubcommand => t!("'{command}' requires a subcommand but one was not provided"),
        ErrorKind::MissingRequiredArgument => {
            t!("the following required arguments were not provided:\n  {}", lines(e, ContextKind::InvalidArg))
        }
        ErrorKind::InvalidValue if value.is_empty() => t!("a value is required for '{arg}' but none was supplied"),
        ErrorKind::InvalidValue => t!("invalid value '{value}' for '{arg}'"),
        ErrorKind::ValueValidation => t!("invalid value '{value}' for '{arg}': {}", reason(e.source()?)),
        ErrorKind::TooManyValues => t!("unexpected value '{value}' for '{arg}' found; no more were expected"),
        ErrorKind::ArgumentConflict => match facts(e, ContextKind::PriorArg).as_slice() {
            [] => return None,
            [other] if *other == arg => t!("the argument '{arg}' cannot be used multiple times"),
            [other] => t!("the argument '{arg}' cannot be used with '{other}'"),
            _ => t!("the argument '{arg}' cannot be used with:\n  {}", lines(e, ContextKind::PriorArg)),
        },
        _ => return None,
    })
}

/// The values or commands that would have been accepted.
pub(crate) fn choices(e: &clap::Error) -> Option<Text> {
    let values = Text::join(facts(e, ContextKind::ValidValue), ", ");
    let commands = Text::join(facts(e, ContextKind::ValidSubcommand), ", ");
    match values.is_empty() {
        false => Some(t!("[possible values: {}]", values)),
        true => (!commands.is_empty()).then(|| t!("[subcommands: {}]", commands)),
    }
}

/// Why a parser refused a value.
fn reason(error: &(dyn Error + 'static)) -> Text {
    match error.downcast_ref::<ParseIntError>().map(ParseIntError::kind) {
        Some(IntErrorKind::Empty) => t!("cannot parse integer from empty string"),
        Some(IntErrorKind::InvalidDigit) => t!("invalid digit found in string"),
        Some(IntErrorKind::PosOverflow) => t!("number too large to fit in target type"),
        _ => Text::of(error),
    }
}

fn tips(e: &clap::Error) -> Vec<Text> {
    let mut tips = Vec::new();
    match facts(e, ContextKind::SuggestedSubcommand).as_slice() {
        [] => {}
        [name] => tips.push(t!("a similar subcommand exists: '{name}'")),
        all => tips.push(t!("some similar subcommands exist: {}", Text::join(all.iter().map(|n| t!("'{n}'")), ", "))),
    }
    tips.extend(facts(e, ContextKind::SuggestedArg).iter().map(|name| t!("a similar argument exists: '{name}'")));
    tips.extend(facts(e, ContextKind::SuggestedValue).iter().map(|name| t!("a similar value exists: '{name}'")));
    // clap gives its other tips as finished English. Only the usual one can be made from the facts.
    let arg = facts(e, ContextKind::InvalidArg).concat();
    let usual = t!("to pass '{arg}' as a value, use '-- {arg}'");
    for tip in facts(e, ContextKind::Suggested) {
        tips.push(if usual == tip.as_str() { usual.clone() } else { Text::plain(tip) });
    }
    tips
}

fn facts(e: &clap::Error, kind: ContextKind) -> Vec<String> {
    match e.get(kind) {
        None | Some(ContextValue::None) => Vec::new(),
        Some(ContextValue::Strings(all)) => all.clone(),
        Some(ContextValue::StyledStrs(all)) => all.iter().map(ToString::to_string).collect(),
        Some(one) => vec![one.to_string()],
    }
}

fn lines(e: &clap::Error, kind: ContextKind) -> String {
    facts(e, kind).join("\n  ")
}
