//! A tree of XML elements that can be changed and written again. Texts stay escaped in it.

use std::fmt;

use quick_xml::escape::{escape, unescape};
use quick_xml::events::{BytesStart, Event};

use crate::kinds::shared::image::Result;
use crate::kinds::shared::tool::unexpected;

const DEPTH_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub struct Element {
    pub name: String,
    attributes: Vec<(String, String)>,
    pub children: Vec<Element>,
    text: String,
}

fn plain(escaped: &str) -> String {
    unescape(escaped).map_or_else(|_| escaped.to_owned(), Into::into)
}

impl Element {
    pub fn new(name: &str, attributes: &[(&str, &str)]) -> Self {
        let mut element = Self { name: name.into(), ..Self::default() };
        for (key, value) in attributes {
            element.set(key, value);
        }
        element
    }

    pub fn with_text(self, text: &str) -> Self {
        Self { text: escape(text).into(), ..self }
    }

    pub fn with(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.children.extend(children);
        self
    }

    pub fn parse(text: &str) -> Result<Self> {
        Self::read(text).ok_or_else(|| unexpected("virsh"))
    }

    fn read(text: &str) -> Option<Self> {
        let begun = |tag: BytesStart<'_>| {
            let all =
                tag.attributes().map(|a| a.ok().map(|a| (a.key.as_ref().to_owned(), a.value.replace('\'', "&apos;"))));
            Some(Self {
                name: tag.name().as_ref().to_owned(),
                attributes: all.collect::<Option<_>>()?,
                ..Self::default()
            })
        };
        let mut reader = quick_xml::Reader::from_str(text);
        let mut open = vec![Self::default()];
        reader.config_mut().expand_empty_elements = true;
        while open.len() <= DEPTH_MAX {
            match reader.read_event().ok()? {
                Event::Start(tag) => open.push(begun(tag)?),
                Event::End(_) => {
                    let ended = open.pop()?;
                    open.last_mut()?.children.push(ended);
                }
                Event::Text(part) => open.last_mut()?.text += &part,
                Event::CData(part) => open.last_mut()?.text += &escape(&*part),
                Event::GeneralRef(name) => open.last_mut()?.text += &format!("&{};", &*name),
                Event::Eof => return open.first_mut()?.children.pop(),
                _ => {}
            }
        }
        None
    }

    /// The elements at a path such as `devices/disk`.
    pub fn all(&self, path: &str) -> Vec<&Self> {
        path.split_terminator('/')
            .fold(vec![self], |found, name| found.iter().flat_map(|e| &e.children).filter(|e| e.name == name).collect())
    }

    /// The first text at a path, or the first attribute, as in `os/type@arch`.
    pub fn get(&self, path: &str) -> Option<String> {
        let Some((path, key)) = path.split_once('@') else {
            return self.all(path).first().map(|e| plain(e.text.trim())).filter(|text| !text.is_empty());
        };
        self.all(path).iter().flat_map(|e| &e.attributes).find(|(known, _)| known == key).map(|(_, value)| plain(value))
    }

    pub fn is(&self, path: &str, value: &str) -> bool {
        self.get(path).is_some_and(|found| found == value)
    }

    pub fn set(&mut self, key: &str, value: &str) {
        self.unset(key);
        self.attributes.push((key.into(), escape(value).into()));
    }

    pub fn unset(&mut self, key: &str) {
        self.attributes.retain(|(known, _)| known != key);
    }

    /// The first child of this name. It is made if there is none.
    pub fn child(&mut self, name: &str) -> &mut Self {
        let at = self.children.iter().position(|e| e.name == name).unwrap_or(self.children.len());
        if at == self.children.len() {
            self.children.push(Self::new(name, &[]));
        }
        &mut self.children[at]
    }

    pub fn remove(&mut self, names: &[&str]) {
        self.children.retain(|e| !names.contains(&&*e.name));
    }

    /// Whether a text or an attribute, at any depth, is an absolute path.
    pub fn names_a_path(&self) -> bool {
        let mut values = self.attributes.iter().map(|(_, value)| value).chain([&self.text]);
        values.any(|value| plain(value).trim().starts_with('/')) || self.children.iter().any(Self::names_a_path)
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}", self.name)?;
        self.attributes.iter().try_for_each(|(key, value)| write!(f, " {key}='{value}'"))?;
        write!(f, ">{}", self.text.trim())?;
        self.children.iter().try_for_each(|child| child.fmt(f))?;
        write!(f, "</{}>", self.name)
    }
}
