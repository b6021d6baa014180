//! The table of cases: the server's behaviour, the run that must notice it, and the words that must be printed.

use super::proxy::{Answer, Door, Kind, Part, Trick, honest};
use super::stage::Holds;
use super::tricks::{self as t, on};

/// The run that should notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    Backup,
    /// A backup with appends. A short sector has none: it travels with its seal.
    LongBackup,
    Check,
    /// A recovery on a new machine, from the malicious target or from the honest one.
    RecoverThere,
    RecoverHere,
    Restore,
    /// The audits of a daemon. A copy must get this state.
    Audit(&'static str),
    /// A daemon's challenge about all bytes of a large copy.
    Challenge,
    /// Challenges whose right answers are computed from the server's disk.
    Prove,
}

/// The expected end of a run.
#[derive(Clone, Copy, Debug)]
pub struct Expect {
    pub look: Look,
    pub code: i32,
    /// Words of the line that names the target. `None` if no target may be accused.
    pub says: Option<&'static str>,
}

/// A case.
pub struct Case {
    pub name: &'static str,
    pub holds: Holds,
    pub door: Door,
    pub trick: Trick,
    pub looks: Vec<Expect>,
    /// Allowed exit codes of a backup while the server is malicious.
    pub backup: &'static [i32],
    /// The case waits for deadlines of the protocol. Such cases run at the same time.
    pub slow: bool,
    /// The honest target may be named too, because it shows something else.
    pub two_named: bool,
}

fn case(name: &'static str, trick: Trick) -> Case {
    let (holds, door, backup) = (Holds::Now, Door::Open, &[0, 3][..]);
    Case { name, holds, door, trick, looks: Vec::new(), backup, slow: false, two_named: false }
}

impl Case {
    fn expect(mut self, look: Look, code: i32, says: Option<&'static str>) -> Self {
        self.looks.push(Expect { look, code, says });
        self
    }

    fn check(self, code: i32, says: &'static str) -> Self {
        self.expect(Look::Check, code, Some(says))
    }

    fn backup(self, code: i32, says: &'static str) -> Self {
        self.expect(Look::Backup, code, Some(says))
    }

    fn long_backup(self, code: i32, says: &'static str) -> Self {
        self.expect(Look::LongBackup, code, Some(says))
    }

    /// Expects a backup that cannot notice anything yet.
    fn deceived(self) -> Self {
        self.expect(Look::Backup, 0, None)
    }

    fn there(self, code: i32, says: &'static str) -> Self {
        self.expect(Look::RecoverThere, code, Some(says))
    }

    fn here(mut self, code: i32, says: &'static str) -> Self {
        if self.holds == Holds::Now {
            self.holds = Holds::Published;
        }
        self.expect(Look::RecoverHere, code, Some(says))
    }

    fn audit(self, state: &'static str, says: &'static str) -> Self {
        self.expect(Look::Audit(state), 0, Some(says))
    }

    fn quiet(self, look: Look) -> Self {
        self.expect(look, 0, None)
    }

    fn holds(mut self, holds: Holds) -> Self {
        self.holds = holds;
        self
    }

    fn door(mut self, door: Door) -> Self {
        self.door = door;
        self
    }

    fn backups_end(mut self, codes: &'static [i32]) -> Self {
        self.backup = codes;
        self
    }

    fn slow(mut self) -> Self {
        self.slow = true;
        self
    }

    fn two_named(mut self) -> Self {
        self.two_named = true;
        self
    }
}

const RANGE: &[Kind] = &[Kind::Range];
const LIST: &[Kind] = &[Kind::List];
const POINTER: &[Kind] = &[Kind::Pointer];

/// All cases, in the order of the table.
pub fn all() -> Vec<Case> {
    [right(), drops(), bends(), replays(), seals(), slow(), endless(), lists(), others()]
        .into_iter()
        .flatten()
        .collect()
}

/// Cases without a fault. The suite itself would be wrong if it accused anybody here.
fn right() -> Vec<Case> {
    vec![
        case("an honest server", honest())
            .quiet(Look::Backup)
            .quiet(Look::Check)
            .quiet(Look::RecoverThere)
            .holds(Holds::Published)
            .quiet(Look::RecoverHere)
            .quiet(Look::Restore)
            .quiet(Look::Prove)
            .quiet(Look::Challenge)
            .expect(Look::Audit("stored"), 0, None)
            .backups_end(&[0]),
    ]
}

fn drops() -> Vec<Case> {
    vec![
        case("drops everything", t::empty())
            .check(5, "it is not on the target")
            .here(0, "has no valid data for this zone"),
        case("drops everything, audited", t::empty()).audit("lost", "it"),
        case("drops one sector", t::one_gone()).check(5, "it is not on the target"),
        case("lists what it cannot read", t::reads_fail()).check(5, "it is not on the target"),
        case("lists what it cannot read, audited", t::reads_fail()).audit("lost", "it is not on the target"),
        case("answers nobody", honest())
            .door(Door::Shut)
            .check(7, "cannot be used")
            .backup(3, "cannot be used")
            .here(0, "cannot be reached"),
        case("answers nobody, audited", honest()).door(Door::Shut).audit("lost", "is unreachable"),
    ]
}

fn bends() -> Vec<Case> {
    vec![
        case("cuts sectors short", t::shortened()).check(5, "DAMAGED").there(5, "intact copy"),
        case(
            "sends 1 byte too few",
            t::range_with(|mut a| {
                a.body.pop();
                a
            }),
        )
        .check(7, "bytes instead of the requested"),
        case(
            "sends 1 byte too many",
            t::range_with(|mut a| {
                a.body.push(7);
                a
            }),
        )
        .check(7, "bytes instead of the requested"),
        case("names another range", t::range_with(|a| a.field("content-range", "bytes 1-2/3")))
            .check(7, "sent the range"),
        case("ends in the middle of a range", t::half(RANGE, Part::Cut)).check(7, "does not respond").slow(),
        case("swaps sectors", t::swapped()).check(5, "DAMAGED").there(5, "intact copy"),
        case("crosses two copies", t::crossed()).check(5, "DAMAGED"),
        case("swaps segments", t::segments_swapped()).check(5, "DAMAGED"),
        case("flips a bit", t::bit_flipped()).check(5, "DAMAGED"),
        case("flips a bit, audited", t::bit_flipped()).audit("damaged", "damaged"),
    ]
}

fn replays() -> Vec<Case> {
    vec![
        case("replays the first range", t::ranges_replayed()).check(7, "sent the range"),
        case("replays bytes in any range", t::bytes_replayed()).check(5, "DAMAGED"),
        case("shows an old head", t::then(POINTER))
            .check(5, "the head record (pointer.json)")
            .here(0, "has older zone metadata")
            .there(0, "has older zone metadata"),
        case("shows an old list", t::then(LIST)).check(5, "does not list it"),
        case("rolls everything back", t::all_then())
            .check(5, "the head record (pointer.json)")
            .here(0, "has older zone metadata")
            .there(0, "has older zone metadata"),
        case("shows a fork", honest())
            .holds(Holds::Fork)
            .backup(4, "ZW-1206")
            .check(5, "the head record (pointer.json)")
            .here(4, "different versions of head record")
            .backups_end(&[4])
            .two_named(),
        case(
            "shows a forged head",
            t::object_is(POINTER, r#"{"format":1,"payload":"{}","certificate":"","signature":""}"#),
        )
        .check(5, "the head record (pointer.json)")
        .here(0, "has no valid data for this zone")
        .there(0, "has no valid head record"),
    ]
}

fn seals() -> Vec<Case> {
    vec![
        case("seals and drops", t::seal_dropped()).deceived().check(5, "it is not on the target"),
        case("seals without the end", t::tail_lost()).deceived().check(5, "DAMAGED"),
        case("acknowledges fewer bytes", t::offset(&[Kind::Append], |n| n.saturating_sub(1).to_string()))
            .long_backup(3, "bytes after an append"),
        case("acknowledges more bytes", t::offset(&[Kind::Append], |n| (n + 1).to_string()))
            .long_backup(3, "bytes after an append"),
        case("begins with bytes it has not", t::offset(&[Kind::Begin], |n| (n + 5).to_string())).backup(3, "mallory"),
        case("begins with an absurd offset", t::offset(&[Kind::Begin], |_| u64::MAX.to_string()))
            .backup(3, "more than the maximum sector size"),
        case("seals another length", t::offset(&[Kind::Seal], |n| (n + 1).to_string())).backup(3, "it stored"),
        case("refuses in colours", t::refuses_in_colours(&[Kind::Begin, Kind::Range]))
            .backup(3, "mallory")
            .check(7, "mallory"),
    ]
}

fn slow() -> Vec<Case> {
    vec![
        case("takes connections and is silent", honest())
            .door(Door::Deaf)
            .check(7, "cannot be used")
            .backup(3, "cannot be used"),
        case("never tells of itself", t::silent(&[Kind::Document])).backup(3, "cannot be used"),
        case("never sends a range", t::silent(RANGE)).check(7, "no data was received for"),
        case("sends a byte a second", t::drip(RANGE)).check(7, "no data was received for"),
        case("stalls within a range", t::half(RANGE, Part::Silence)).check(7, "no data was received for"),
        case("stalls within a list", t::half(LIST, Part::Silence)).check(7, "no data was received for"),
        case("stalls within the head", t::half(POINTER, Part::Silence)).check(7, "no data was received for"),
        case("never acknowledges bytes", t::silent(&[Kind::Append])).long_backup(3, "no data was received for"),
        case("never answers a seal", t::silent(&[Kind::Seal])).backup(3, "no data was received for"),
        case("never begins a sector", t::silent(&[Kind::Begin])).backup(3, "no data was received for"),
        case("never answers a proof", t::silent(&[Kind::Prove])).quiet(Look::Challenge),
        case("silent to whoever recovers", t::silent(&[Kind::Pointer, Kind::Range])).here(0, "cannot be reached"),
    ]
    .into_iter()
    .map(Case::slow)
    .collect()
}

fn endless() -> Vec<Case> {
    let more = "its JSON cannot be parsed";
    vec![
        case(
            "an endless list",
            t::endless(LIST, r#"{"sectors":["#, "27\r\n[\"00112233445566778899aabbccddeeff\",1],\r\n"),
        )
        .check(7, "sent more than"),
        case("an endless range", t::endless_large(RANGE)).check(7, "sent more than"),
        case("an endless range in chunks of a byte", t::endless(RANGE, "", "1\r\nx\r\n"))
            .check(7, "a few bytes at a time")
            .slow(),
        case("an endless head", t::endless_large(POINTER)).check(7, "sent more than").here(0, "cannot be reached"),
        case("an endless owner's key", t::endless_large(&[Kind::OwnerKey]))
            .check(7, "sent more than")
            .there(7, "sent more than"),
        case("an endless document", t::endless_large(&[Kind::Document])).check(7, "sent more than"),
        case("endless fields", t::raw_forever(RANGE, "HTTP/1.1 206 Partial Content\r\n", "x-field: value\r\n"))
            .check(7, "mallory")
            .slow(),
        case("an endless field", t::raw_forever(RANGE, "HTTP/1.1 206 Partial Content\r\nx-field: ", "aaaaaaaa"))
            .check(7, "mallory")
            .slow(),
        case(
            "endless chunk extensions",
            t::raw_forever(RANGE, "HTTP/1.1 206 Partial Content\r\ntransfer-encoding: chunked\r\n\r\n5;", "aaaaaaaa"),
        )
        .check(7, "mallory")
        .slow(),
        case(
            "endless trailers",
            t::raw_forever(
                RANGE,
                "HTTP/1.1 206 Partial Content\r\ntransfer-encoding: chunked\r\n\r\n0\r\n",
                "x-field: value\r\n",
            ),
        )
        .check(7, "mallory")
        .slow(),
        case("endless interim answers", t::raw_forever(RANGE, "", "HTTP/1.1 100 Continue\r\n\r\n"))
            .check(7, "mallory")
            .slow(),
        case(
            "JSON of a million brackets",
            on(LIST, |_, _| Ok(vec![Answer::new("200 OK", "[".repeat(1 << 20)).part()])),
        )
        .check(7, more),
    ]
}

fn lists() -> Vec<Case> {
    vec![
        case("lists less", t::list(t::remove_largest)).check(5, "does not list it"),
        // Each such copy is asked for its length, so this lie does no harm.
        case("lists other lengths", t::list(|all| all.iter_mut().for_each(|(_, n)| *n += 1)))
            .quiet(Look::Check)
            .quiet(Look::RecoverThere),
        case("lists more", t::list_more()).check(0, "unknown to the zone"),
        case("lists in disorder", t::list(|all| all.reverse())).check(7, "not in order"),
        case("lists a sector twice", t::list(|all| all.push(all[all.len() - 1].clone()))).check(7, "not in order"),
        case("lists for ever", t::list_pages(u64::MAX, 1)).check(7, "never ends"),
        case("a page of 90,000", t::list_pages(1, 90_000)).check(7, "on one page"),
        case("a million sectors", t::list_pages(60, 19_000))
            .check(0, "unknown to the zone")
            .here(0, "not scanned completely")
            .slow(),
        case("lists 900 zones more", t::zones(900)).quiet(Look::RecoverThere),
        case("lists 50,000 zones", t::zones(50_000)).there(7, "more than the limit"),
    ]
}

fn others() -> Vec<Case> {
    vec![
        case("answers proofs at random", t::proof_random()).expect(Look::Prove, 0, Some("wrong")).expect(
            Look::Challenge,
            0,
            Some("for the entire copy incorrectly"),
        ),
        case("replays a proof", t::proof_replayed()).expect(Look::Prove, 0, Some("wrong")),
        case("an owner's key of absurd cost", t::costly_key(u32::MAX, u32::MAX, 255))
            .check(5, "the encrypted owner key")
            .there(1, "no encrypted owner key"),
        case("an owner's key of the highest cost", t::costly_key(1 << 20, 16, 8))
            .check(5, "the encrypted owner key")
            .quiet(Look::RecoverThere),
        case("is another target", t::document(|d| d["target"] = "00112233445566778899aabbccddeeff".into()))
            .check(7, "not"),
        case(
            "a document to be obeyed",
            t::document(|d| d["roles"] = serde_json::json!([format!("\u{1b}[2J{}", "A".repeat(1 << 20))])),
        )
        .check(7, "its JSON cannot be parsed"),
        case(
            "claims all room, and none",
            t::document(|d| {
                d["free_bytes"] = u64::MAX.into();
                d["max_class_log2"] = 0.into();
            }),
        )
        .quiet(Look::Check),
    ]
}
