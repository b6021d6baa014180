//! Tests of the recovery kit: everything is on it, and nothing in it becomes markup.

use super::*;

const HAMSTER: &str = "hamster diagram private dutch cause delay private meat slide toddler razor book happy fancy \
                       gospel tennis maple dilemma loan word shrug inflict delay length";

fn kit<'a>(name: &'a str, words: &'a Words, targets: &'a [String]) -> KitInput<'a> {
    KitInput {
        lang: Lang::En,
        zone_name: name,
        zone: ZoneId([0xab; 16]),
        fingerprint: Digest([0x1f; 32]),
        words,
        keys: &[],
        targets,
        logins: &[],
        date: "2026-11-20",
    }
}

fn words() -> Words {
    Words::parse(HAMSTER).unwrap()
}

fn urls(list: &[&str]) -> Vec<String> {
    list.iter().map(|u| (*u).to_owned()).collect()
}

#[test]
fn the_page_holds_all_that_a_recovery_needs() {
    let (words, targets) = (words(), urls(&["file:///mnt/backup disk", "file:///srv/two"]));
    let kit = kit("home", &words, &targets);
    let page = render_html(&kit);
    for (i, word) in HAMSTER.split(' ').enumerate() {
        assert!(page.contains(&format!("<li><span>{}</span>{word}</li>", i + 1)), "{word}");
    }
    assert!(page.contains(&qr_svg(HAMSTER)[..]));
    let address = format!(
        "zoneward recovery 1\nzone {}\nowner-key {}\ntarget file:///mnt/backup disk\ntarget file:///srv/two\n",
        "ab".repeat(16),
        "1f".repeat(32)
    );
    assert!(page.contains(&qr_svg(&address)[..]));
    assert_eq!(page.matches("<svg").count(), 2);
    for part in [
        &["1f1f"; 16].join(" "),
        &"ab".repeat(16),
        "<li>file:///mnt/backup disk</li><li>file:///srv/two</li>",
        "2026-11-20",
        "zoneward checkpoints\nzoneward restore latest --to NEW-FOLDER",
        "zoneward recover --target URL --in-place",
        "python3 rescue.py --target FOLDER --words --to NEW-FOLDER",
        "Second copy is kept at",
        "<meta charset=\"utf-8\">",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(!page.contains("{{") && !page.contains("}}") && !page.contains("<?xml"));
}

#[test]
fn a_kit_has_one_language_and_begins_with_the_first_step() {
    let (words, targets) = (words(), Vec::from_iter((0..9).map(|n| format!("file:///{n}"))));
    for (lang, first) in [(Lang::En, "Install Zoneward"), (Lang::Zh, "安装 Zoneward")] {
        let page = render_html(&KitInput { lang, ..kit("home", &words, &targets) });
        let order =
            [first, RECOVER, "hamster</li>", "<li>file:///0</li>", "rescue.py"].map(|part| page.find(part).unwrap());
        assert!(order.is_sorted(), "{order:?}");
        assert_eq!(page.chars().any(|c| ('一'..='龥').contains(&c)), lang == Lang::Zh);
        assert_eq!(page.contains("the backups"), lang == Lang::En);
        // Backups leave a kit out by this text, and a new kit takes only the place of its own zone's.
        assert!(page.contains("Recovery kit") && page.contains(&"ab".repeat(16)) && !page.contains("{{"));
        assert!(covers(&page, "file:///8"));
    }
}

#[test]
fn a_family_without_linux_is_warned_of_formatting_before_it_plugs_the_disk_in() {
    let words = words();
    for (lang, warning, plug) in
        [(Lang::En, "Never let it format", "plug the disk in"), (Lang::Zh, "绝不要让它格式化", "插上磁盘")]
    {
        let page = render_html(&KitInput { lang, ..kit("home", &words, &[]) });
        let order = [warning, plug, "exFAT", ON_WINDOWS[2], WITHOUT_ZONEWARD[3]].map(|part| page.find(part).unwrap());
        assert!(order.is_sorted(), "{order:?}");
    }
}

#[test]
fn the_third_sheet_holds_each_key_as_a_code_and_for_typing() {
    let (words, targets) = (words(), urls(&["file:///srv/two"]));
    let keys =
        ["ZWK1-".to_owned() + &"ABCDEFGH".repeat(9), "ZWK1-".to_owned() + &"ZYXWVUTS".repeat(9)].map(Zeroizing::new);
    let mut kit = kit("home", &words, &targets);
    kit.keys = &keys;
    let page = render_html(&kit);
    for key in &keys {
        assert!(page.contains(&qr_svg(key)[..]));
        for line in printed::lines(key) {
            assert!(page.contains(&line[..]));
        }
    }
    assert_eq!((page.matches("<svg").count(), page.matches("retired owner key").count()), (4, 1));
}

#[test]
fn the_page_asks_for_nothing_from_outside() {
    let (words, targets) = (words(), urls(&["file:///srv/two"]));
    let page = render_html(&kit("home", &words, &targets)).replace("http://www.w3.org/2000/svg", "");
    for outside in ["http:", "https:", "<script", "<link", "<img", "url(", "@import", " src=", " href="] {
        assert!(!page.contains(outside), "{outside}");
    }
    assert!(page.contains("default-src 'none'"));
}

#[test]
fn every_opened_element_is_closed() {
    let (words, targets) = (words(), urls(&["file:///srv/<b>"]));
    let kit = kit("<i>&\"'", &words, &targets);
    let page = [Lang::En, Lang::Zh].map(|lang| render_html(&KitInput { lang, ..kit }).to_string()).concat();
    let mut open = Vec::new();
    for tag in page.split('<').skip(1) {
        let (tag, _) = tag.split_once('>').unwrap();
        let name = tag.split([' ', '/']).find(|n| !n.is_empty()).unwrap();
        if let Some(closed) = tag.strip_prefix('/') {
            assert_eq!(open.pop(), Some(closed));
        } else if !["!DOCTYPE", "meta"].contains(&name) && !tag.ends_with('/') {
            open.push(name);
        }
    }
    assert!(open.is_empty(), "{open:?}");
}

#[test]
fn hostile_names_and_urls_stay_text() {
    let words = words();
    let evil = "</title><script>alert(1)</script>{{words}}\"' onload=x \u{1b}[2J\u{202e}";
    let targets = urls(&["file:///x\"><script>evil()</script>\n\u{1b}[31m", "file:///a'; rm -rf ~ #{{words_qr}}"]);
    let kit = kit(evil, &words, &targets);
    let page = render_html(&kit);
    assert!(!page.contains("<script") && page.contains("&lt;script&gt;"));
    assert!(page.contains("{{words}}"), "a name that looks like a place is left as it is");
    assert_eq!(page.matches("<svg").count(), 2);
    assert_eq!(page.matches("hamster</li>").count(), 1);
    assert!(!page.chars().any(|c| (c.is_control() && c != '\n') || c == '\u{202e}'));
    // A URL with a line break could forge lines of the code.
    assert!(!address_text(&kit).contains("evil"));
    // No command on the kit carries a name or a URL: nothing of a stranger's can be pasted into a shell.
    let mut one = kit;
    let odd = urls(&["file:///a'; rm -rf ~ #"]);
    one.targets = &odd;
    let commands = |t: &str| {
        t.lines().filter(|l| l.contains("rescue.py") || l.contains("zoneward ")).any(|l| l.contains("rm -rf"))
    };
    assert!(!commands(&render_html(&one)));
}

#[test]
fn urls_that_do_not_fit_the_kit_are_counted_not_cut() {
    let words = words();
    let long = format!("file:///{}", "x".repeat(880));
    let mut targets = vec![long.clone()];
    targets.extend((0..20).map(|i| format!("file:///target-number-{i}")));
    let name = "n".repeat(500);
    let kit = kit(&name, &words, &targets);
    let (list, more) = listed(&kit);
    assert_eq!((list.len() + more, list[0] == long), (21, true));
    assert!(list.iter().all(|u| targets.contains(u)));
    assert!(list.iter().map(String::len).sum::<usize>() <= LISTED_BYTES_MAX);
    let page = render_html(&kit);
    assert!(page.contains(&format!("and {more} more")));
    assert!(page.contains("python3 rescue.py --target FOLDER --words --list"));
    assert!(!page.contains(&"n".repeat(NAME_CHARS_MAX + 1)));
    assert!(address_text(&kit).len() < 700 && !address_text(&kit).contains("xxx"));
    assert!(page.contains("<code>zoneward target ls</code>"));
}

#[test]
fn a_kit_without_targets_says_so() {
    let words = words();
    let kit = kit("home", &words, &[]);
    let page = render_html(&kit);
    assert!(page.contains("none yet") && page.contains("python3 rescue.py --target FOLDER --words --list"));
}

#[test]
fn numbered_words_of_the_page_can_be_pasted_back() {
    let words = words();
    let page = render_html(&kit("home", &words, &[]));
    let items = page.split("<li><span>").skip(1).map(|rest| rest.split_once("</li>").unwrap().0);
    let cells: Vec<String> = items.map(|item| item.replace("</span>", " ")).collect();
    let rows: Vec<String> = cells.chunks(4).map(|row| row.join("  ")).collect();
    assert_eq!(Words::parse(&rows.join("\n")).unwrap(), words);
}

#[test]
fn the_lines_of_a_login_give_its_credentials_back_however_long_they_are() {
    use zoneward_targets::code::TargetCode;
    for (key_len, codes) in [(400, 3), (3_300, 2)] {
        let credentials = zoneward_targets::Credentials::of([("user", "ann"), ("private_key", &*"k".repeat(key_len))]);
        let code = TargetCode::with_credentials(&"sftp://nas/~/zone".parse().unwrap(), &credentials);
        let (words, logins) = (words(), [credentials::KitLogin { name: "<b>nas".into(), code: code.clone() }]);
        let page = render_html(&KitInput { logins: &logins, ..kit("home", &words, &[]) });
        let lines = page.rsplit_once("<pre>").unwrap().1.split_once("</pre>").unwrap().0;
        assert_eq!(TargetCode::parse(lines).unwrap(), code);
        assert!(page.matches("<svg").count() == codes && page.contains("&lt;b&gt;nas"));
    }
}
