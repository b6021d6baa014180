//! The catalog has every text of the code and no other, and each entry works.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use zoneward_ops::words::catalog::{FILES, Placeholder, TemplatePiece, Translation, entries};
use zoneward_ops::words::{Lang, translated};

use super::sources::{Text, strings, texts};

/// Texts that stay English.
fn english() -> BTreeSet<&'static str> {
    include_str!("english.txt").lines().filter(|line| !line.starts_with('#')).collect()
}

/// The entries, each with the name of its file.
pub fn all() -> Vec<(&'static str, Translation<'static>)> {
    let of = |(name, file)| entries(file).map(move |entry| (name, entry.unwrap_or_else(|e| panic!("{name}: {e}"))));
    FILES.into_iter().flat_map(of).collect()
}

fn code() -> Vec<Text> {
    texts(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
}

fn chinese(english: &str) -> String {
    translated(Lang::Zh, english).into_owned()
}

/// The English words that an entry offers as choices.
fn choices<'a>(entry: &Translation<'a>) -> impl Iterator<Item = &'a str> {
    let pairs =
        entry.holes.iter().filter_map(|hole| if let Placeholder::OneOf(pairs) = hole { Some(pairs) } else { None });
    pairs.flatten().map(|(english, _)| *english).filter(|english| !english.is_empty())
}

/// The strings of the code that an entry stands for: its template, or else the words that the code puts together.
fn strings_of<'a>(entry: &Translation<'a>, in_code: &BTreeSet<&'a str>) -> Vec<&'a str> {
    let words =
        entry.fixed.iter().map(|fixed| fixed.trim_matches([' ', '(', ')'])).filter(|w| w.contains(char::is_alphabetic));
    let template = in_code.get(entry.english).or_else(|| in_code.get(&*format!("{}:", entry.english)));
    let own = template.map_or_else(|| words.collect(), |template| vec![*template]);
    own.into_iter().chain(choices(entry)).collect()
}

#[test]
fn every_text_of_the_code_has_its_chinese() {
    let (code, all) = (code(), all());
    let in_code = code.iter().map(|text| text.template.as_str()).collect();
    let known: BTreeSet<_> = all.iter().flat_map(|(_, entry)| strings_of(entry, &in_code)).chain(english()).collect();
    let lacking = code.iter().filter(|text| text.is_prose() && !known.contains(text.template.as_str()));
    let lacking: BTreeMap<_, _> = lacking.map(|text| (&text.template, text)).collect();
    let to_add = |text: &&Text| {
        let holes: String = (1..=text.template.matches("{}").count()).map(|n| format!("{{{n}}}")).collect();
        format!("# {}, for {}\nen {}\nzh 中文{holes}\n\n", text.place, text.file, text.template)
    };
    assert!(
        lacking.is_empty(),
        "Add these entries to the named files in nodes/ops/src/words/catalog/ (docs/dev/architecture.md, \"Texts in two \
         languages\"). If a text never reaches a person, add its English as a line to \
         nodes/tests/it/languages/english.txt instead.\n\n{}",
        lacking.values().map(to_add).collect::<String>()
    );
}

#[test]
fn every_entry_is_a_text_of_the_code() {
    let (code, all) = (code(), all());
    let in_code = code.iter().map(|text| text.template.as_str()).collect();
    // The texts of clap are not in our code: a test of the program brings up each of them. The help is made of
    // comments: a test in cli/tests.rs compares it with its entries. Nodes of 0.5.0 send texts that we no longer have.
    let ours = all.iter().filter(|(file, _)| !["clap.txt", "help.txt", "fixed.txt"].contains(file));
    let is_stale =
        |(_, entry): &&(_, Translation<'_>)| strings_of(entry, &in_code).iter().any(|s| !in_code.contains(s));
    let mut unused: Vec<_> = ours.filter(is_stale).map(|(file, entry)| format!("{file}: {}", entry.english)).collect();
    let stale = english().into_iter().filter(|s| !in_code.contains(s));
    unused.extend(stale.map(|s| format!("nodes/tests/it/languages/english.txt: {s}")));
    assert!(
        unused.is_empty(),
        "The code no longer has these texts, or one of their choices. Change or delete their entries:\n{}",
        unused.join("\n")
    );
}

#[test]
fn the_chinese_has_every_option_and_command_of_the_english() {
    let tree = zoneward::command_tree();
    let mut faults = Vec::new();
    for (file, entry) in all() {
        let fixed = entry.chinese.iter().map(|piece| if let TemplatePiece::Fixed(text) = piece { *text } else { " " });
        let fixed: String = fixed.collect();
        let words: Vec<_> = entry.english.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').collect();
        let options = words.iter().filter(|w| w.starts_with("--")).map(|w| (*w).to_owned());
        let commands = words.windows(2).filter(|w| w[0] == "zoneward" && tree.find_subcommand(w[1]).is_some());
        for needed in options.chain(commands.map(|w| w.join(" "))).filter(|needed| !fixed.contains(needed)) {
            faults.push(format!("{file}: {}: the Chinese lacks {needed}", entry.english));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Fills each entry with samples. Its translation must be that entry's, and not that of one that looks like it.
#[test]
fn every_entry_is_found_again() {
    let mut faults = Vec::new();
    for (file, entry) in all() {
        let sample = |(i, hole): (usize, &Placeholder<'_>)| match hole {
            Placeholder::Any => [format!("/A{i} é"), format!("/A{i} é")],
            Placeholder::Word => [format!("N{i}"), format!("N{i}")],
            Placeholder::Names => [format!("N{i}, M{i}"), format!("N{i}、M{i}")],
            Placeholder::Amount => [format!("1,00{i}.5"), format!("1,00{i}.5")],
            Placeholder::Text | Placeholder::Known => ["the grace".to_owned(), "宽限期".to_owned()],
            Placeholder::OneOf(pairs) => {
                pairs.last().map(|(english, chinese)| [*english, *chinese].map(String::from)).unwrap()
            }
        };
        let mut samples: Vec<_> = entry.holes.iter().enumerate().map(sample).collect();
        // A text that the code puts right next to a word brings its own space.
        for (i, [english, _]) in samples.iter_mut().enumerate() {
            let touches = !entry.fixed[i].ends_with([' ', '(']) && (i > 0 || !entry.fixed[i].is_empty());
            if touches && entry.holes[i] == Placeholder::Text {
                english.insert(0, ' ');
            }
            let is_last = i + 2 == entry.fixed.len();
            let runs_on = entry.fixed[i + 1].chars().next().map_or(!is_last, char::is_alphabetic);
            if runs_on && entry.holes[i] == Placeholder::Text {
                english.push(' ');
            }
        }
        let values = samples.iter().map(|[english, _]| english.as_str()).chain([""]);
        let english: String = entry.fixed.iter().zip(values).flat_map(|(fixed, value)| [*fixed, value]).collect();
        let piece = |piece: &TemplatePiece<'_>| match *piece {
            TemplatePiece::Fixed(text) => text.to_owned(),
            TemplatePiece::Hole(i) => samples[i][1].clone(),
        };
        let (wanted, got) = (entry.chinese.iter().map(piece).collect::<String>(), chinese(&english));
        if wanted.replace(' ', "") != got.replace(' ', "") {
            faults.push(format!("{file}: {english}\n  wanted {wanted}\n  got    {got}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn the_label_of_a_line_stays_in_front() {
    for (label, wanted) in [
        ("warning: ", "警告："),
        ("error: ", "错误："),
        ("error[ZW-1503] ", "错误 [ZW-1503] "),
        ("note: ", "注意："),
        ("  because: ", "  原因："),
        ("  help: ", "  处理："),
        ("DAMAGED  ", "DAMAGED  已损坏："),
    ] {
        for text in ["tmp/a cannot be read: the grace", "tmp/a cannot be read", "laptop reaches no target"] {
            assert_eq!(chinese(&format!("{label}{text}")), format!("{wanted}{}", chinese(text)));
        }
    }
}

#[test]
fn texts_are_found_inside_each_other() {
    for (english, wanted) in [
        ("there is no zone in /home/ann/.zoneward", "/home/ann/.zoneward 中没有区域"),
        ("  help: zoneward checkpoints lists them", "  处理：用 zoneward checkpoints 可以列出它们"),
        ("NOT restored: 1,024 entries", "未能恢复：1,024 个条目"),
        ("the zone refuses: the priority is out of range", "区域拒绝了请求：优先级超出范围"),
        (
            "target usb cannot be used: cannot open the target file:///a b: the target is not there (there is no such \
             directory). Plug in or mount its disk, then try again",
            "备份目标 usb 无法使用：无法打开备份目标 file:///a b：备份目标不在那里（没有这个目录）。请插上或挂载它的磁盘，然后重试",
        ),
        ("/a cannot be read: Permission denied (os error 13)", "无法读取 /a：权限不足（系统错误 13）"),
        (
            "checkpoint 1 (4f5d0125) done in 0.3 s: 2.88 MiB in 1 sector on the target",
            "备份 1（4f5d0125）已完成，用时 0.3 秒：在备份目标上占 2.88 MiB，共 1 个扇区",
        ),
        (
            "checkpoint 2 (4f5d0125), synthetic, done in 2 min: 3 layers of catalogs, 0 B in 0 sectors on the target",
            "合成备份 2（4f5d0125）已完成，用时 2 分钟：目录清单 3 层，在备份目标上占 0 B，共 0 个扇区",
        ),
        (
            "restored 1,200 files (1 was already right), 2 directories, 1.50 GiB to /a in b in 12 s (128 MiB/s)",
            "已恢复 1,200 个文件（其中 1 个本来就一致）、2 个目录，共 1.50 GiB，到 /a in b，用时 12 秒（128 MiB/s）",
        ),
        ("schedule daily: waits for idle devices", "计划 daily：在等待设备空闲"),
    ] {
        assert_eq!(chinese(english), wanted);
    }
}

#[test]
fn names_and_foreign_words_stay_as_they_are() {
    for name in [
        "/a: b",
        "/a, b; c. d",
        "/照片/3 files",
        "/Rome: 3 days",
        "/to do, list",
        "/this, or that",
        "/a (1, 2)",
        "/x/nothing left",
        "read",
        "/a  b",
        "/{1}{}",
    ] {
        assert_eq!(chinese(&format!("there is no zone in {name}")), format!("{name} 中没有区域"));
        assert_eq!(chinese(&format!("{name}: new")), format!("{name}：将新建"));
    }
    assert_eq!(chinese("read: the passphrase is empty"), "read：口令为空");
}

#[test]
fn common_errors_of_the_system_are_translated_and_keep_their_number() {
    let mut known = Vec::new();
    for number in 1..=133 {
        let english = std::io::Error::from_raw_os_error(number).to_string();
        let told = chinese(&english);
        if told != english {
            assert!(
                told.ends_with(&format!("（系统错误 {number}）")) && !told.contains(|c: char| c.is_ascii_alphabetic())
            );
            known.push(number);
        }
        assert_eq!(translated(Lang::En, &english), english);
        assert_eq!(chinese(&format!("because: {english}")).replace('：', ": "), format!("原因: {told}"));
        assert_eq!(chinese(&format!("/a: {english}\n/b: {english}")).matches(&told).count(), 2);
    }
    assert!(known.len() >= 30 && [2, 5, 13, 28, 30, 110, 111, 113].iter().all(|n| known.contains(n)), "{known:?}");
    assert_eq!(chinese("无法写入 Is a directory (os error 21) 了"), "无法写入这是一个目录（系统错误 21）了");
}

#[test]
fn a_line_made_to_be_hard_is_finished_and_loses_nothing() {
    for part in ["x, ", "x: it is empty; ", "1 file and ", "warning: x"] {
        let line = format!("warning: {}", part.repeat(2000));
        let got = chinese(&line);
        assert_eq!(got.matches(['x', '1']).count(), 2000, "{part}");
    }
    let long = chinese(&format!("warning: {}", ["/a, b is not empty"; 20].join("; ")));
    assert_eq!(long, format!("警告：{}", ["/a, b 不是空的"; 20].join("；")));
}

#[test]
fn strings_are_found_in_code_but_not_in_logs_comments_or_tests() {
    let code = r##"
        // "a comment"
        #[error("one {0}")]
        #[serde(rename = "an attribute")]
        fn f<'a>(c: char) { if c == '"' { warn!(x = g("a log"), "too"); plural(n, "file", "files") } }
        #[cfg(test)]
        mod tests { fn t() { "a test" } }
        const LAST: [&str; 2] = [r#"raw " text"#, "two \
            \"lines\""];
    "##;
    let found = [(3, "one {0}"), (5, "{} file"), (5, "{} files"), (8, "two \"lines\"")];
    assert_eq!(strings(code), found.map(|(line, text)| (line, text.to_owned())));
}
