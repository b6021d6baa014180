//! Passphrases: from a file, a pipe, the environment, or a prompt; never from an argument.

use std::collections::BTreeSet;
use std::io::{BufRead, IsTerminal};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, exit, table, typed};
use zoneward_ops::i18n::local;
use zoneward_ops::zone::recover::mistyped_words::{OFFERED_WORDS, WORDS_OFF_MAX, slip};
use zoneward_sectors::keys::keyfile::{WORD_COUNT, Words, WordsError, sealed_form};
use zoneward_sectors::text::{self, TextError};
use zoneward_targets::input_file;
pub use zoneward_targets::input_file::others_can_read;

use crate::output::{show, tell};

/// Bytes of a file with a secret.
const FILE_LEN_MAX: u64 = 4096;

/// The passphrase in a file: its first line, with a byte order mark if it has one, because older seals may include
/// that. With `takes_words`, all of a file that seems to hold the 24 words.
fn of_file(path: &Path, takes_words: bool) -> Result<Zeroizing<String>, Failure> {
    let fail = |why: Text| {
        Failure::new(table::PASSPHRASE_UNUSABLE, t!("the passphrase file {} cannot be used", path.display()))
            .why(why)
            .help("specify a file whose first line is the passphrase")
    };
    if others_can_read(path) {
        let path = typed(&path.to_string_lossy());
        tell(t!("warning: other users can read the passphrase file {path}: chmod 600 {path}"));
    }
    let bytes = read(path).map_err(fail)?;
    let is_words = |text: &Zeroizing<String>| {
        takes_words && (Words::is_beginning(text) || Words::split(text).len().abs_diff(WORD_COUNT) <= WORDS_OFF_MAX)
    };
    let line = first_line(&bytes).map(|line| Zeroizing::new(line.to_owned()));
    match (text::decode(&bytes), line) {
        (Ok(all), _) if all.trim_end().contains('\n') && is_words(&all) => Ok(all),
        (Err(e @ TextError::Zeros), Some(line)) if !takes_words && line.contains('\0') => Err(fail(Text::of(e))),
        (_, Some(line)) => Ok(line),
        (Ok(all), None) => Ok(Zeroizing::new(all.lines().next().unwrap_or_default().to_owned())),
        (Err(e), None) => Err(fail(Text::of(e))),
    }
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, Text> {
    input_file::read(path, FILE_LEN_MAX).map_err(|e| Text::of(&e))
}

/// The first line of a file, if that is UTF-8.
fn first_line(bytes: &[u8]) -> Option<&str> {
    let line = bytes.split(|b| *b == b'\n').next().unwrap_or_default();
    std::str::from_utf8(line.strip_suffix(b"\r").unwrap_or(line)).ok()
}

/// The first line of a file with a password or a token, or why it cannot be read.
pub fn line_of(path: &Path) -> Result<Zeroizing<String>, Text> {
    let bytes = text::unmarked(&read(path)?).map_err(Text::of)?;
    let line = first_line(&bytes).ok_or_else(|| Text::of(TextError::NotUtf8(1)))?;
    Ok(Zeroizing::new(line.to_owned()))
}

/// Longest passphrase that is read from a terminal, in bytes.
const TYPED_MAX: usize = 4096;

/// A new passphrase gets advice if it has fewer characters, or fewer different ones.
const STRONG_LEN_MIN: usize = 12;
const STRONG_KINDS_MIN: usize = 6;

/// Turns terminal echo off until dropped. It passes on every key, Ctrl-C too: a process that a signal ends would leave
/// echo off for ever.
struct NoEchoGuard {
    stdin: std::io::Stdin,
    before: Termios,
}

impl NoEchoGuard {
    fn new(stdin: std::io::Stdin) -> std::io::Result<Self> {
        let before = tcgetattr(&stdin)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG | LocalModes::IEXTEN);
        silent.special_codes[SpecialCodeIndex::VMIN] = 1;
        silent.special_codes[SpecialCodeIndex::VTIME] = 0;
        // Discard input from before the prompt: it was not meant as the answer.
        tcsetattr(&stdin, OptionalActions::Flush, &silent)?;
        Ok(Self { stdin, before })
    }
}

impl Drop for NoEchoGuard {
    fn drop(&mut self) {
        // If this fails the terminal is gone, and there is nothing to restore.
        let _ = tcsetattr(&self.stdin, OptionalActions::Now, &self.before);
    }
}

/// Whether more input follows at once, as the next line of a pasted text does.
fn is_pasted(stdin: &std::io::Stdin) -> bool {
    let moment = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };
    poll(&mut [PollFd::new(stdin, PollFlags::IN)], Some(&moment)).is_ok_and(|ready| ready > 0)
}

enum LineState {
    More,
    Done,
    Interrupted,
}

fn key(line: &mut Zeroizing<Vec<u8>>, key: u8) -> LineState {
    match key {
        b'\n' | b'\r' => return LineState::Done,
        // Ctrl-D ends the line, or the input, as in a shell.
        4 => return if line.is_empty() { LineState::Interrupted } else { LineState::Done },
        3 | 28 => return LineState::Interrupted,
        // Backspace takes a whole character.
        8 | 127 => while line.pop().is_some_and(|b| b & 0xC0 == 0x80) {},
        // Ctrl-U: all.
        21 => line.clear(),
        _ if line.len() < TYPED_MAX => line.push(key),
        _ => {}
    }
    LineState::More
}

/// Reads a line from the terminal without echo.
pub fn prompt(question: &Text, variable: &str) -> Result<Zeroizing<String>, Failure> {
    ask(question, variable, false)
}

/// With `takes_words`, recovery words may be pasted on several lines. Else the shell would get the rest, and keep it.
fn ask(question: &Text, variable: &str, takes_words: bool) -> Result<Zeroizing<String>, Failure> {
    let stdin = std::io::stdin();
    let option = option_of(variable);
    if !stdin.is_terminal() {
        return Err(Failure::new(table::PASSPHRASE_NEEDED, "a passphrase is needed")
            .why("there is no terminal to prompt on")
            .help(t!("set {variable}, or specify a file with the passphrase on its first line: {option} FILE")));
    }
    let fail = |e: std::io::Error| {
        Failure::new(table::PASSPHRASE_NEEDED.with_exit(exit::FAILED), "the passphrase cannot be read")
            .why(Text::of(&e))
    };
    show(&format!("{}: ", local(question)));
    let silent = NoEchoGuard::new(stdin).map_err(fail)?;
    // Preallocate: a line that grows leaves its pieces in memory.
    let mut line = Zeroizing::new(Vec::with_capacity(TYPED_MAX));
    let end = loop {
        let mut input = silent.stdin.lock();
        let (byte, is_last) = match input.fill_buf() {
            Ok([]) => break Ok(LineState::Done),
            Ok([byte, rest @ ..]) => (*byte, rest.is_empty()),
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
            Err(e) => break Err(e),
        };
        input.consume(1);
        let goes_on = |line: &[u8]| {
            let is_short = line.len() < TYPED_MAX && std::str::from_utf8(line).is_ok_and(Words::is_beginning);
            takes_words && is_short && (!is_last || is_pasted(&silent.stdin))
        };
        match key(&mut line, byte) {
            LineState::More => {}
            LineState::Done if goes_on(&line) => line.push(b'\n'),
            end => break Ok(end),
        }
    };
    drop(silent);
    show("\n");
    if let LineState::Interrupted = end.map_err(fail)? {
        return Err(Failure::new(table::PROMPT_INTERRUPTED, "no passphrase was given").help("nothing was changed"));
    }
    let text = std::str::from_utf8(&line).map_err(|_| {
        Failure::new(table::PASSPHRASE_UNUSABLE.with_exit(exit::USAGE), "the passphrase is not UTF-8")
            .help("set the terminal to UTF-8 and run it again")
    })?;
    Ok(Zeroizing::new(text.to_owned()))
}

fn not_empty(text: Zeroizing<String>, variable: &str) -> Result<Zeroizing<String>, Failure> {
    if text.is_empty() {
        let option = option_of(variable);
        return Err(Failure::new(table::PASSPHRASE_EMPTY, "the passphrase is empty")
            .help(t!("enter one, set {variable}, or put it on the first line of the file given with {option}")));
    }
    Ok(text)
}

/// The option that names a file instead of a variable.
fn option_of(variable: &str) -> &'static str {
    match variable {
        "ZONEWARD_USER_PASSPHRASE" => "--user-passphrase-file",
        "ZONEWARD_NEW_PASSPHRASE" => "--new-passphrase-file",
        _ => "--passphrase-file",
    }
}

/// Whether a file or the environment gives a passphrase, so that no prompt is needed.
pub fn is_given(file: Option<&Path>, variable: &str) -> bool {
    file.is_some() || std::env::var_os(variable).is_some()
}

fn given(file: Option<&Path>, variable: &str, takes_words: bool) -> Result<Option<Zeroizing<String>>, Failure> {
    if zoneward_sectors::planted::is("PassphraseLogged") {
        tracing::info!(variable, value = std::env::var(variable).ok());
    }
    if let Some(path) = file {
        return not_empty(of_file(path, takes_words)?, variable).map(Some);
    }
    let Some(text) = std::env::var_os(variable) else { return Ok(None) };
    let text = text.into_string().map_err(|_| {
        Failure::new(table::PASSPHRASE_UNUSABLE.with_exit(exit::USAGE), t!("{variable} is not UTF-8"))
            .help("set it again, as UTF-8 text")
    })?;
    not_empty(Zeroizing::new(text), variable).map(Some)
}

/// The passphrase: file, environment, prompt. The 24 words are accepted instead, and a typo in them is reported at
/// once.
pub fn get(file: Option<&Path>, variable: &str, question: &Text) -> Result<Zeroizing<String>, Failure> {
    if let Some(text) = given(file, variable, true)? {
        return Ok(text);
    }
    corrected(not_empty(ask(question, variable, true)?, variable)?, variable, question)
}

/// Like [`get`], where only the 24 words open the keys.
pub fn get_words(file: Option<&Path>, variable: &str, question: &Text) -> Result<Zeroizing<String>, Failure> {
    if is_given(file, variable) || std::io::stdin().is_terminal() {
        return get(file, variable, question);
    }
    let option = option_of(variable);
    Err(Failure::new(table::PASSPHRASE_NEEDED, "the 24 recovery words are required")
        .why("there is no terminal to prompt on")
        .help(t!("put them into {variable}, or into a file: {option} FILE")))
}

/// Asks for the rest of the 24 words, row by row, up to an empty one.
pub fn rest_of_words(mut typed: Zeroizing<String>, variable: &str) -> Result<Zeroizing<String>, Failure> {
    while Words::split(&typed).len() < WORD_COUNT {
        let row =
            ask(&t!("the remaining words, starting with word {}", Words::split(&typed).len() + 1), variable, true)?;
        if row.is_empty() {
            return Ok(typed);
        }
        typed = Zeroizing::new([typed.as_str(), row.as_str()].join(" "));
    }
    corrected(typed, variable, &t!("24 words of the recovery kit"))
}

fn corrected(mut typed: Zeroizing<String>, variable: &str, question: &Text) -> Result<Zeroizing<String>, Failure> {
    while let Some(slip) = slip(&typed) {
        let position = if let WordsError::Unknown { position } = slip { Some(position) } else { None };
        tell(&match position {
            Some(_) => {
                t!("{slip}. Enter that word again, or all of them. If you entered a passphrase, enter it again \
                     unchanged")
            }
            None => t!("{slip}. Enter all the words again. If you entered a passphrase, enter it again unchanged"),
        });
        let again = not_empty(ask(question, variable, true)?, variable)?;
        if *again == *typed {
            break;
        }
        typed = position.and_then(|position| with_word(&typed, position, &again)).unwrap_or(again);
    }
    Ok(typed)
}

/// The 24 words with another one at this position, counted from 1. `None` if `word` is not one word.
fn with_word(typed: &str, position: usize, word: &str) -> Option<Zeroizing<String>> {
    let all = Words::split(typed);
    let new = Words::split(word);
    let [new] = new.as_slice() else { return None };
    let mut all: Vec<&str> = all.iter().map(|word| word.as_str()).collect();
    *all.get_mut(position.checked_sub(1)?)? = new;
    Some(Zeroizing::new(all.join(" ")))
}

/// Adds help to the error for a wrong passphrase or wrong words, depending on where they came from.
pub fn named(f: Failure, file: Option<&Path>, variable: &str) -> Failure {
    if !f.is(table::WRONG_PASSPHRASE) {
        return f;
    }
    let option = option_of(variable);
    let from = match file {
        Some(path) => t!("it came from {} ({option}, which overrides {variable})", path.display()),
        None if std::env::var_os(variable).is_some() => {
            t!("it came from {variable}; unset that to be prompted")
        }
        None => t!("it was entered at the prompt; you can also provide it with {variable} or {option} FILE"),
    };
    let help = f.help.as_ref().map_or_else(|| from.clone(), |help| t!("{from}; {help}"));
    f.help(help)
}

/// Whether a passphrase is easy to guess: it is short, or has few different characters.
fn is_weak(text: &str) -> bool {
    text.chars().count() < STRONG_LEN_MIN || text.chars().collect::<BTreeSet<_>>().len() < STRONG_KINDS_MIN
}

/// A new passphrase, as it is sealed. Invisible characters, which nobody would type, are named.
pub fn get_new(file: Option<&Path>, variable: &str, question: &Text) -> Result<Zeroizing<String>, Failure> {
    let text = not_empty(sealed_form(&chosen(file, variable, question)?), variable)?;
    if text.trim() != *text {
        tell("warning: this passphrase begins or ends with whitespace, which counts as part of it");
    } else if text.contains(|c: char| c != ' ' && (c.is_control() || text::is_blank(c))) {
        tell("warning: this passphrase contains an invisible character or a special space, which counts as part of it");
    }
    Ok(text)
}

/// A prompt asks twice. A weak passphrase is accepted, with advice.
fn chosen(file: Option<&Path>, variable: &str, question: &Text) -> Result<Zeroizing<String>, Failure> {
    if let Some(text) = given(file, variable, false)? {
        if is_weak(&text) {
            tell("warning: this passphrase is easy to guess; five random words make a good one");
        }
        return Ok(text);
    }
    let mut first = not_empty(prompt(question, variable)?, variable)?;
    while is_weak(&first) {
        let words = Words::generate().text();
        let offer = Zeroizing::new(words.split(' ').take(OFFERED_WORDS).collect::<Vec<_>>().join(" "));
        tell(t!("This passphrase is easy to guess. Random words are better, such as: {}", *offer));
        let next =
            not_empty(prompt(&t!("a stronger passphrase, or the same one again to keep it"), variable)?, variable)?;
        if *next == *first {
            return Ok(first);
        }
        first = next;
    }
    if *first != *prompt(&t!("enter it once more"), variable)? {
        return Err(
            Failure::new(table::PASSPHRASES_DIFFER, "the two passphrases differ").help("nothing was done: try again")
        );
    }
    Ok(first)
}

/// Gets the secret of an owner or a user. Where no passphrase opens their keys, it asks with the second question.
pub fn get_secret(
    takes_passphrase: bool,
    file: Option<&Path>,
    variable: &str,
    questions: [&'static str; 2],
) -> Result<Zeroizing<String>, Failure> {
    if takes_passphrase {
        get(file, variable, &questions[0].into())
    } else {
        get_words(file, variable, &questions[1].into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(keys: &[u8]) -> (String, bool) {
        let mut line = Zeroizing::new(Vec::new());
        for k in keys {
            match key(&mut line, *k) {
                LineState::More => {}
                LineState::Done => break,
                LineState::Interrupted => return (String::new(), false),
            }
        }
        (String::from_utf8(line.to_vec()).unwrap(), true)
    }

    #[test]
    fn mistyped_recovery_words_are_not_taken_for_a_passphrase() {
        let words = Words::generate().text();
        assert_eq!(slip(&words), None);
        let cut = words.rsplit_once(' ').unwrap().0;
        assert_eq!(slip(cut), Some(WordsError::Count(23)));
        assert_eq!(slip(&format!("{cut} xyzzy")), Some(WordsError::Unknown { position: 24 }));
        for passphrase in ["correct horse battery staple", "x", "a long one of ten words that no kit has ever held"] {
            assert_eq!(slip(passphrase), None, "{passphrase}");
        }
    }

    #[test]
    fn wrong_passphrase_error_names_where_it_came_from() {
        let wrong = || Failure::new(table::WRONG_PASSPHRASE, "wrong").help("try again");
        let help = |f: Failure| f.help.unwrap();
        assert!(help(named(wrong(), None, "ZONEWARD_PASSPHRASE")).english().contains("ZONEWARD_PASSPHRASE"));
        let of_file = help(named(wrong(), Some(Path::new("/etc/pass")), "ZONEWARD_USER_PASSPHRASE"));
        assert!(
            of_file.english().contains("/etc/pass") && of_file.english().contains("--user-passphrase-file"),
            "{of_file}"
        );
        assert_eq!(help(named(Failure::new(table::KEY_FILE_UNUSABLE, "").help("x"), None, "ZONEWARD_PASSPHRASE")), "x");
    }

    #[test]
    fn keys_edit_the_line_as_in_a_shell() {
        assert_eq!(typed(b"secret\rmore"), ("secret".into(), true));
        assert_eq!(typed("a\u{e9}\x7fb\x08c\n".as_bytes()), ("ac".into(), true));
        assert_eq!(typed(b"\x7f\x7fok\x04"), ("ok".into(), true));
        assert_eq!(typed(b"wrong\x15right\n"), ("right".into(), true));
        for stop in [&b"sec\x03"[..], b"\x04", b"x\x1c"] {
            assert!(!typed(stop).1);
        }
        assert_eq!(typed(&[b'a'; TYPED_MAX + 9]).0.len(), TYPED_MAX);
    }
}
