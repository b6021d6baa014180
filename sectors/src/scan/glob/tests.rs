//! Exclude rules: what fits, what is refused, and what hostile input costs.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn one(pattern: &str) -> Excludes {
    Excludes::new(&[pattern.to_owned()]).unwrap()
}

/// Whether a pattern fits a file of the source `/home/ann`.
fn fits(pattern: &str, rel: &[u8]) -> bool {
    one(pattern).matches(rel, &[b"/home/ann/", rel].concat(), false)
}

fn problem(pattern: &str) -> PatternProblem {
    Excludes::new(&[pattern.to_owned()]).unwrap_err().problem
}

#[test]
fn patterns_fit_as_documented() {
    for (pattern, yes, no) in [
        ("*.tmp", &["a.tmp", "x/y/.tmp"][..], &["a.tmp.x", "x.tmp/y", "a.TMP"][..]),
        ("foo", &["foo", "x/foo"], &["foo/x", "xfoo", "foox"]),
        ("foo/bar", &["foo/bar", "x/foo/bar", "foo/foo/bar"], &["bar", "foo/x/bar", "foo/bar/x", "xfoo/bar"]),
        ("ann/a.txt", &["a.txt"], &["x/a.txt"]),
        ("/home/ann/x", &["x"], &["y/home/ann/x", "x/x"]),
        ("/x", &[], &["x"]),
        ("/home/*/cache", &["cache"], &["a/cache", "cache/a"]),
        ("foo/**/bar", &["foo/bar", "foo/a/bar", "z/foo/a/b/c/bar"], &["foo", "bar", "foo/barx"]),
        ("foo/**", &["foo/a", "foo/a/b", "x/foo/a"], &["foo", "x/foo"]),
        ("**/foo", &["foo", "a/foo"], &["foo/a"]),
        ("/**/b", &["b", "a/b"], &["b/a"]),
        ("a/**/b/**/c", &["a/b/c", "a/x/b/b/c", "a/b/x/b/y/c"], &["a/c", "b/a/c"]),
        ("**", &["a", "a/b"], &[]),
        ("?", &["a", "é", "照"], &["ab", "aé"]),
        ("照?.jpg", &["照片.jpg"], &["照.jpg"]),
        ("[ä-ü]x", &["öx"], &["ax", "x"]),
        ("[!a-c]", &["d", "é"], &["a", "b", "dd"]),
        ("[^a-c]", &["d", "^"], &["b"]),
        ("*[!é]", &["a", "éa"], &["é", "aé"]),
        ("[]]", &["]"], &["["]),
        ("[a-]", &["a", "-"], &["b"]),
        ("[-a]", &["a", "-"], &["b"]),
        ("[\\]-\\]]x", &["]x"], &["\\x"]),
        ("\\*\\[\\!", &["*[!"], &["x[!"]),
        ("{a,b}", &["{a,b}"], &["a", "b"]),
        ("a*b*c", &["abc", "aXbXbc", "abcbc"], &["ab", "acb", "abcb"]),
        (".*", &[".x", "."], &["x"]),
        ("*", &["x", ".x", "a/b"], &[]),
        ("foo.", &["foo."], &["foo"]),
        ("a b", &["a b"], &["ab"]),
        ("x!", &["x!"], &["x"]),
    ] {
        for name in yes {
            assert!(fits(pattern, name.as_bytes()), "{pattern} should fit {name}");
        }
        for name in no {
            assert!(!fits(pattern, name.as_bytes()), "{pattern} should not fit {name}");
        }
    }
}

#[test]
fn names_are_bytes() {
    assert!(fits("a?c", b"a\xffc"));
    assert!(fits("*.tmp", b"\xfe\xff.tmp"));
    assert!(fits("[!a]", b"\xff"));
    assert!(!fits("[a-z]", b"\xff"));
    assert!(!fits("?", b"\xff\xfe"));
    assert!(!fits("?", b"\xe7\x85"), "half a character is two bytes");
    assert!(fits("a\u{301}", "a\u{301}".as_bytes()) && !fits("a", "a\u{301}".as_bytes()));
    assert!(fits("x\ny", b"x\ny"));
}

#[test]
fn a_trailing_slash_means_directories() {
    for pattern in ["target/", "x/target/", "/home/ann/x/target/", "x/**/target/"] {
        let e = one(pattern);
        assert!(e.matches(b"x/target", b"/home/ann/x/target", true), "{pattern}");
        assert!(!e.matches(b"x/target", b"/home/ann/x/target", false), "{pattern}");
    }
    assert!(one("target").matches(b"target", b"/target", true));
}

#[test]
fn the_root_of_a_source_is_never_left_out() {
    for pattern in ["*", "**", "ann", "/home/ann", "home/ann/"] {
        assert!(!one(pattern).matches(b"", b"/home/ann", true), "{pattern}");
    }
    assert!(!Excludes::default().matches(b"x", b"/x", false));
    assert!(one("x").matches(b"x", b"/x", false), "the root directory as a source");
}

#[test]
fn bad_patterns_are_refused_with_their_reason() {
    use PatternProblem::*;
    for (pattern, want) in [
        ("", Empty),
        ("!keep", Negation),
        ("~/x", Home),
        ("~", Home),
        ("/", EmptyComponent),
        ("//", EmptyComponent),
        ("//x", EmptyComponent),
        ("a//b", EmptyComponent),
        ("a//", EmptyComponent),
        ("./a", DotComponent),
        ("a/../b", DotComponent),
        ("a**", StarStar),
        ("***", StarStar),
        ("x/**y/z", StarStar),
        ("a\\", DanglingEscape),
        ("a\\/b", DanglingEscape),
        ("[a", UnclosedClass),
        ("[", UnclosedClass),
        ("[]", UnclosedClass),
        ("[!]", UnclosedClass),
        ("[a-", UnclosedClass),
        ("[a-\\", UnclosedClass),
        ("[a/b]", UnclosedClass),
        ("[z-a]", BackwardRange),
        ("a\0b", ZeroByte),
    ] {
        assert_eq!(problem(pattern), want, "{pattern:?}");
    }
    assert_eq!(problem(&"x".repeat(PATTERN_LEN_MAX + 1)), TooLong);
    one(&"x".repeat(PATTERN_LEN_MAX));
    assert!(fits("~x", b"~x") && fits("\\!a", b"!a") && fits("a~", b"a~"));
    let many = vec!["x".to_owned(); PATTERNS_MAX + 1];
    assert_eq!(Excludes::new(&many).unwrap_err().problem, TooMany);
}

#[test]
fn a_set_matches_if_any_of_its_patterns_does() {
    let e = Excludes::new(&["*.o".to_owned(), "b/".to_owned()]).unwrap();
    assert!(e.matches(b"x.o", b"/s/x.o", false) && e.matches(b"b", b"/s/b", true));
    assert!(!e.matches(b"b", b"/s/b", false) && !e.matches(b"x.c", b"/s/x.c", false));
    assert!(!e.is_empty() && Excludes::new(&[]).unwrap().is_empty());
}

#[test]
fn hostile_names_and_patterns_cost_little() {
    // With naive backtracking each of these takes longer than the universe lasts.
    let name = [&b"a".repeat(4000)[..], b"b"].concat();
    assert!(!fits(&"*a".repeat(200), &name));
    assert!(!fits(&("a/**/".repeat(200) + "x"), &b"a/".repeat(2000)));
    assert!(fits(&("*a".repeat(200) + "*"), &name));
}

#[test]
fn a_negated_pattern_cancels_earlier_ones_for_all_below_it() {
    // restic 0.14 gives the same results.
    for (patterns, inside, is_excluded) in [
        (&["*.log", "!keep.log"][..], "keep.log", false),
        (&["!keep.log", "*.log"], "keep.log", true),
        (&["*.log", "!keep"], "keep/x.log", false),
        (&["*.log", "!keep"], "y.log", true),
        (&["/s/**/*", "!/s/Docs", "*.o"], "Docs/sub/a", false),
        (&["/s/**/*", "!/s/Docs", "*.o"], "Docs/b.o", true),
        (&["/s/**/*", "!/s/Docs", "*.o"], "junk", true),
        (&["Caf\u{e9}", "!Cafe\u{301}"], "Caf\u{e9}", false),
        (&["\\!a", "$HOME"], "!a", true),
        (&["\\!a", "$HOME"], "$HOME", true),
    ] {
        let set = Excludes::with_negation(&Vec::from_iter(patterns.iter().map(ToString::to_string))).unwrap();
        let path = format!("/s/{inside}");
        assert_eq!(set.matches(inside.as_bytes(), path.as_bytes(), false), is_excluded, "{patterns:?} {inside}");
    }
}

#[test]
fn messages_hold_no_terminal_escapes_and_little_text() {
    let e = Excludes::new(&[format!("!\x1b[2J{}", "é".repeat(2000))]).unwrap_err();
    assert!(!e.to_string().contains('\x1b') && e.pattern.chars().count() == 200);
}

#[test]
fn cache_tags_are_recognised_by_their_signature() {
    assert!(is_cachedir_tag(b"Signature: 8a477f597d28d172789f06886806bc55"));
    assert!(is_cachedir_tag(b"Signature: 8a477f597d28d172789f06886806bc55\n# made by cargo\n"));
    for no in [&b""[..], b"Signature: 8a477f597d28d172789f06886806bc5", b" Signature: 8a477f597d28d172789f06886806bc55"]
    {
        assert!(!is_cachedir_tag(no));
    }
}

/// The definition of `*` and `?`, as slow as it is plain.
fn plainly(pattern: &[u8], name: &[u8]) -> bool {
    match pattern.split_first() {
        None => name.is_empty(),
        Some((b'*', rest)) => (0..=name.len()).any(|n| plainly(rest, &name[n..])),
        Some((b'?', rest)) => !name.is_empty() && plainly(rest, &name[1..]),
        Some((c, rest)) => name.first() == Some(c) && plainly(rest, &name[1..]),
    }
}

/// All texts of 1 to `max` letters.
fn texts(letters: &str, max: usize) -> Vec<String> {
    let mut all = vec![String::new()];
    let mut from = 0;
    for _ in 0..max {
        let to = all.len();
        for i in from..to {
            for c in letters.chars() {
                all.push(format!("{}{c}", all[i]));
            }
        }
        from = to;
    }
    all.split_off(1)
}

#[test]
fn every_short_pattern_agrees_with_the_plain_definition() {
    let names = texts("ab", 6);
    let mut compared = 0;
    for pattern in texts("ab*?", 5).iter().filter(|p| !p.contains("**")) {
        let e = one(pattern);
        for name in &names {
            let found = e.matches(name.as_bytes(), format!("/s/{name}").as_bytes(), false);
            assert_eq!(found, plainly(pattern.as_bytes(), name.as_bytes()), "{pattern} {name}");
            compared += 1;
        }
    }
    assert!(compared > 100_000);
}

#[test]
fn an_accent_fits_in_either_unicode_form() {
    let (composed, decomposed) = ("Caf\u{e9}", "Cafe\u{301}");
    let fits = |pattern: &str, name: &str| {
        Excludes::new(&[pattern.to_owned()]).unwrap().matches(name.as_bytes(), format!("/s/{name}").as_bytes(), true)
    };
    for pattern in [composed, decomposed] {
        assert!(fits(pattern, composed) && fits(pattern, decomposed) && !fits(pattern, "Cafe"), "{pattern}");
    }
    assert!(!fits("Caf[\u{e9}]", "Cafe"));
}

#[test]
fn the_content_of_a_folder_above_the_source_is_not_excluded() {
    for (pattern, inside, is_excluded) in [
        ("**/Backup/**", "2024/a.jpg", false),
        ("Backup/**/*", "2024", false),
        ("/nas/**", "2024", false),
        ("**/Backup/**", "old/Backup/a.jpg", true),
        ("phones/**", "2024", true),
        ("/nas/**/*.jpg", "2024/a.jpg", true),
        ("/**", "2024", true),
    ] {
        let rules = Excludes::new(&[pattern.to_owned()]).unwrap();
        let path = format!("/nas/Backup/phones/{inside}");
        assert_eq!(rules.matches(inside.as_bytes(), path.as_bytes(), false), is_excluded, "{pattern} {inside}");
    }
}

fn any_pattern() -> impl Strategy<Value = String> {
    let component = r"\*\*|\*|(a|b|ab|\.|é|\*|\?|\[a-b\]|\[!a\]|\\\*){1,3}";
    let pattern = ("/?", prop::collection::vec(component, 1..4), "/?");
    let pattern = pattern.prop_map(|(start, names, end)| format!("{start}{}{end}", names.join("/")));
    pattern.prop_filter("invalid", |pattern| Pattern::new(pattern).is_ok())
}

fn any_path() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let piece = prop::sample::select(vec![&b"a"[..], b"b", b".", b"*", "é".as_bytes(), b"\xc3", b"\xff"]);
    prop::collection::vec(prop::collection::vec(piece, 1..4).prop_map(|pieces| pieces.concat()), 2..6)
}

proptest! {
    #[test]
    fn the_index_finds_the_patterns_that_trying_each_in_turn_finds(
        patterns in prop::collection::vec(any_pattern(), 1..40),
        paths in prop::collection::vec(any_path(), 40),
        root_depth in 0..2usize,
        is_dir: bool,
    ) {
        let set = Excludes::new(&patterns).unwrap();
        for path in &paths {
            let names = Vec::from_iter(path.iter().map(Vec::as_slice));
            let fits = |i: &usize| (is_dir || !set.patterns[*i].dirs_only) && set.patterns[*i].fits(&names, root_depth);
            let wanted = BTreeSet::from_iter((0..set.patterns.len()).filter(fits));
            let inside = names[root_depth..].join(&b'/');
            let absolute = [b"/", &names.join(&b'/')[..]].concat();
            prop_assert_eq!(set.matches(&inside, &absolute, is_dir), !wanted.is_empty());
            prop_assert_eq!(BTreeSet::from_iter(set.matching(&inside, &absolute, is_dir)), wanted);
        }
    }
}

#[test]
fn few_patterns_of_a_long_list_are_tried() {
    let forms = |n| [format!("*.ext{n}"), format!("name{n}"), format!("app{n}/Cache"), format!("cache{n}/*")];
    let set = Excludes::new(&Vec::from_iter((0..100).flat_map(forms))).unwrap();
    let paths = (0..1000).map(|n| format!("/home/ann/projects/{n}/report-{n}.txt"));
    let tried: usize = paths.map(|path| set.index.candidates(path.as_bytes()).count()).sum();
    assert!(tried < 1000, "{tried}");
}
