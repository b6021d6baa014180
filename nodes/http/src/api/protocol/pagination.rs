//! Lists in pages: `?limit=&cursor=`, answered as `{"items": […], "next": "…"}`.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::api::{PAGE, PAGE_MAX, Problem};

/// Parameters of every read.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReadParams {
    /// Answer only with a state that includes this revision: the X-Zoneward-Revision that one's own change returned.
    pub min_revision: Option<u64>,
}

/// Which part of a list.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PageParams {
    /// Items of one answer, 1 … 1000; default 100.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` of the page before.
    pub cursor: Option<String>,
    /// Answer only with a state that has this revision in it.
    pub min_revision: Option<u64>,
}

/// A page of a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct List<T: ToSchema> {
    pub items: Vec<T>,
    /// The cursor of the next page; `null` with the last one.
    pub next: Option<String>,
}

impl PageParams {
    pub fn limit(&self) -> Result<usize, Problem> {
        let limit = Some(self.limit.unwrap_or(PAGE)).filter(|limit| (1..=PAGE_MAX).contains(limit));
        limit.ok_or_else(|| Problem::malformed("limit is out of range").at("limit", t!("1 … {PAGE_MAX}")))
    }

    /// The items of this page and the next cursor. `from` gives all items after a key, in order, each with its own key.
    pub fn of<K: FromStr + ToString, V, I: Iterator<Item = (K, V)>>(
        &self,
        from: impl FnOnce(Option<K>) -> I,
    ) -> Result<(Vec<V>, Option<String>), Problem> {
        let limit = self.limit()?;
        let parse = |c: &String| {
            c.parse::<K>().map_err(|_| {
                Problem::malformed("cursor is not valid")
                    .at("cursor", "use the value of the field next from the previous page")
            })
        };
        let after = self.cursor.as_ref().map(parse).transpose()?;
        let mut items = Vec::new();
        let mut last = None;
        let mut rest = from(after);
        for (key, value) in rest.by_ref().take(limit) {
            items.push(value);
            last = Some(key);
        }
        let next = match last {
            Some(key) if rest.next().is_some() => Some(key.to_string()),
            _ => None,
        };
        Ok((items, next))
    }

    /// The same of a map, in the order of its keys.
    pub fn of_map<'a, K: FromStr + ToString + Ord + Copy, V>(
        &self,
        map: &'a BTreeMap<K, V>,
    ) -> Result<(Vec<&'a V>, Option<String>), Problem> {
        self.of(|after: Option<K>| {
            let from = after.map_or(Bound::Unbounded, Bound::Excluded);
            map.range((from, Bound::Unbounded)).map(|(k, v)| (*k, v))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_cover_everything_once_and_end() {
        let map: BTreeMap<u64, u64> = (0..25).map(|i| (i, i * 10)).collect();
        let (mut seen, mut cursor, mut pages) = (Vec::new(), None, 0);
        loop {
            let page = PageParams { limit: Some(10), cursor, min_revision: None };
            let (items, next) = page.of_map(&map).unwrap();
            seen.extend(items.into_iter().copied());
            (cursor, pages) = (next, pages + 1);
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!((seen, pages), (map.values().copied().collect(), 3));
        let exact = PageParams { limit: Some(25), ..PageParams::default() };
        assert_eq!(exact.of_map(&map).unwrap().1, None);
        for bad in [
            PageParams { limit: Some(0), ..PageParams::default() },
            PageParams { limit: Some(PAGE_MAX + 1), ..PageParams::default() },
        ] {
            assert!(bad.of_map(&map).is_err());
        }
        assert!(PageParams { cursor: Some("x".into()), ..PageParams::default() }.of_map(&map).is_err());
    }
}
