//! Small queries on an untrusted XML response. Whole listings are read with serde.

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::Event;

fn reader(body: &str) -> Reader<&[u8]> {
    let mut reader = Reader::from_str(body);
    // Some stores do not escape the URL or the key that they quote.
    reader.config_mut().allow_dangling_amp = true;
    reader
}

/// The text of the first element of this name, in any namespace; `None` if there is none, or it is truncated.
pub(crate) fn text_of(body: &[u8], name: &str) -> Option<String> {
    let body = String::from_utf8_lossy(body);
    let mut reader = reader(&body);
    let mut text: Option<String> = None;
    loop {
        match (reader.read_event().ok()?, &mut text) {
            (Event::Start(tag), None) if tag.local_name().as_ref() == name => text = Some(String::new()),
            (Event::End(tag), Some(text)) if tag.local_name().as_ref() == name => {
                return Some(text.trim().to_owned());
            }
            (Event::Text(part), Some(text)) => text.push_str(&part),
            (Event::CData(part), Some(text)) => text.push_str(&part),
            (Event::GeneralRef(entity), Some(text)) => match entity.resolve_char_ref() {
                Ok(Some(c)) => text.push(c),
                _ => text.push_str(resolve_xml_entity(&entity).unwrap_or("\u{fffd}")),
            },
            (Event::Eof, _) => return None,
            _ => {}
        }
    }
}

/// Whether the body is one complete document with one of these root names.
pub(crate) fn is_whole(body: &[u8], roots: &[&str]) -> bool {
    let body = String::from_utf8_lossy(body);
    let mut reader = reader(&body);
    let mut has_root = false;
    loop {
        match reader.read_event() {
            Ok(Event::Start(tag)) if !has_root && roots.iter().any(|r| tag.local_name().as_ref() == *r) => {
                if reader.read_to_end(tag.name()).is_err() {
                    return false;
                }
                has_root = true;
            }
            Ok(Event::Text(text)) if text.trim_ascii().is_empty() => {}
            Ok(Event::Decl(_) | Event::Comment(_) | Event::PI(_) | Event::DocType(_)) => {}
            Ok(Event::Eof) => return has_root,
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_element_is_found_however_it_is_written_and_not_in_comments() {
        for (body, wanted) in [
            ("<E><Code>\n A </Code></E>", Some("A")),
            (r#"<s:E xmlns:s="x"><s:Code lang="en">A</s:Code></s:E>"#, Some("A")),
            ("<E><Code><![CDATA[<A>]]>&#x20;&amp;&#66;</Code></E>", Some("<A> &B")),
            ("<E><Url>?a=1&b=2</Url><Code>A</Code></E>", Some("A")),
            ("<E><!-- <Code>B</Code> --><Code>A</Code>", Some("A")),
            ("<E><Code>A", None),
            ("<E><Codes>A</Codes></E>", None),
            ("", None),
        ] {
            assert_eq!(text_of(body.as_bytes(), "Code").as_deref(), wanted, "{body}");
        }
    }

    #[test]
    fn only_one_closed_root_of_the_right_name_is_whole() {
        for (body, wanted) in [
            ("<?xml version=\"1.0\"?>\n  <List xmlns=\"x\"><Key>a</Key></List>\n", true),
            ("\u{feff}<s3:List></s3:List ><!-- served by a proxy -->", true),
            ("<List><Key>a</Key>", false),
            ("<List><Key><![CDATA[</List>", false),
            ("<html>blocked: </List>", false),
            ("<List></List><List></List>", false),
            ("<List></List><Error></Error>", false),
            ("<List/>", false),
            ("", false),
        ] {
            assert_eq!(is_whole(body.as_bytes(), &["List"]), wanted, "{body}");
        }
    }
}
