use zoneward_model::health::safety_rating::{Level, RatingFinding};

use super::*;
use crate::health::issues::fixtures::causes;
use crate::health::issues::safety_rating::{cause, json, title};

#[test]
fn every_level_and_cause_has_words_in_both_languages() {
    let is_chinese = |t: &str| t.chars().any(|c| ('\u{4e00}'..='\u{9fff}').contains(&c));
    for ladder in [RatingKind::Reliability, RatingKind::Availability] {
        for n in 1..=7 {
            let RatingText { name, consequence } = rung(ladder, n);
            for text in [&name, &consequence] {
                assert!(!text.is_empty() && !is_chinese(text.english()), "{text}");
                assert!(is_chinese(&translated(Lang::Zh, text)), "{text}");
            }
            for c in causes() {
                let level =
                    Level { number: n, reason: c.clone(), also: vec![RatingFinding { number: 1, cause: c.clone() }] };
                for lang in [Lang::En, Lang::Zh] {
                    let head = translated(lang, title(ladder, &level));
                    assert!(head.contains(&n.to_string()) && head.contains(&translated(lang, &consequence)), "{head}");
                }
                assert!(
                    super::next_commands::commands(&c.next()).iter().any(|it| it.english().contains("zoneward ")),
                    "{c:?}"
                );
                for text in [cause(&c), next(&c.next())] {
                    assert!(is_chinese(&translated(Lang::Zh, text)), "{c:?}");
                }
                let json = json(ladder, &level);
                assert_eq!(json["number"], n);
                assert!(!is_chinese(&json.to_string()), "{json}");
                for key in ["name", "consequence", "reason", "next_action"] {
                    assert!(json[key].as_str().is_some_and(|t| !t.is_empty()), "{key}: {json}");
                }
            }
        }
    }
}

#[test]
fn the_pages_list_every_level_as_it_is_shown() {
    let pages = [
        (Lang::En, include_str!("../../../../docs/recovery/troubleshooting.md")),
        (Lang::Zh, include_str!("../../../../docs/recovery/troubleshooting.zh.md")),
    ];
    for (lang, page) in pages {
        for (ladder, letter) in [(RatingKind::Reliability, 'R'), (RatingKind::Availability, 'A')] {
            for n in 1..=7 {
                let r = rung(ladder, n);
                let row =
                    format!("| {letter}{n} | {} | {} |", translated(lang, r.name), translated(lang, r.consequence));
                assert!(page.contains(&row), "{row}");
            }
        }
        for c in causes() {
            // Texts without names appear in the page word for word.
            let act = translated(lang, next(&c.next()));
            assert!(page.contains(&act), "{act}");
        }
    }
}

#[test]
fn a_language_is_read_from_what_people_and_systems_write() {
    for (text, lang) in
        [("en", Lang::En), ("zh", Lang::Zh), ("zh-CN", Lang::Zh), ("zh_CN.UTF-8", Lang::Zh), ("EN_us", Lang::En)]
    {
        assert_eq!(Lang::parse(text), Ok(lang), "{text}");
    }
    for bad in ["", "C", "POSIX", "fr", "zhx"] {
        assert!(Lang::parse(bad).is_err(), "{bad}");
    }
    assert_eq!(Lang::chosen(Some(Lang::Zh)), Lang::Zh);
}

#[test]
fn the_rungs_of_a_ladder_have_names_of_their_own() {
    for lang in [Lang::En, Lang::Zh] {
        for ladder in [RatingKind::Reliability, RatingKind::Availability] {
            // Both of these words say only that there is something.
            let name = |n| {
                translated(lang, rung(ladder, n).name).trim_start_matches("存在").trim_start_matches('有').to_owned()
            };
            assert_eq!((1..=7).map(name).collect::<std::collections::BTreeSet<_>>().len(), 7, "{lang:?} {ladder:?}");
        }
    }
}
