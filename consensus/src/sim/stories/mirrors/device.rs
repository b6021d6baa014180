//! One start of a device with a folder of the source: its program, its daemon, and a person who switches.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use zoneward_model::commands::Command;
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_model::samples as s;
use zoneward_model::sources::mirrors::{ChallengeWait, MirrorChange, MirrorReport, MoveReason, ProgramPermit};

use super::{AUTO_S, House};
use crate::sim::voice::{Lost, Reporter};

#[derive(Default)]
struct Local {
    permit: ProgramPermit,
    /// The reign in which the program was started, while it runs.
    runs: Option<u64>,
    /// A start or a switch is under way.
    is_locked: bool,
}

#[derive(Clone)]
struct Daemon {
    voice: Reporter,
    house: Arc<Mutex<House>>,
    local: Arc<Mutex<Local>>,
}

pub(super) fn begin(voice: Reporter, house: Arc<Mutex<House>>) -> Vec<JoinHandle<()>> {
    let daemon = Daemon { voice, house, local: Arc::default() };
    vec![
        tokio::spawn(daemon.clone().keep_program()),
        tokio::spawn(daemon.clone().talk()),
        tokio::spawn(daemon.clone().follow()),
        tokio::spawn(daemon.operate()),
    ]
}

fn change(change: MirrorChange) -> Command {
    Command::Mirror { source: s::source(1), change }
}

fn reigns(source: &Source) -> impl Iterator<Item = u64> {
    source.mirrors.moves.iter().rev().map(|m| m.turn + 1).chain([0])
}

impl Daemon {
    fn now_ms(&self) -> u64 {
        self.voice.device.here().steady_ms
    }

    fn source(&self) -> Source {
        self.voice.state().sources[&s::source(1)].clone()
    }

    /// Waits for a loop's next round, and for the end of a pause of the whole machine.
    async fn next(&self, most_ms: u64) -> Source {
        loop {
            self.voice.pause(most_ms / 2, most_ms).await;
            let paused = self.house.lock().paused.get(&self.voice.me()).copied();
            if let Some(until) = paused.filter(|until| *until > Instant::now()) {
                sleep_until(until).await;
            }
            if self.voice.state().sources.contains_key(&s::source(1)) {
                return self.source();
            }
        }
    }

    async fn hold(&self) -> Result<Source, Lost> {
        let asked_ms = self.now_ms();
        self.voice.insist(&change(MirrorChange::Hold {})).await?;
        let source = self.source();
        self.local.lock().permit.renew(asked_ms, &source, self.voice.me());
        Ok(source)
    }

    async fn keep_program(self) {
        loop {
            let source = self.next(200).await;
            let is_live = source.is_live_on(self.voice.me());
            let may_run = is_live && self.local.lock().permit.lasts(AUTO_S, self.now_ms());
            let runs = self.local.lock().runs.take();
            let is_locked = self.local.lock().is_locked;
            match runs {
                Some(reign) if may_run => {
                    self.local.lock().runs = runs;
                    self.write(&source, reign);
                }
                None if is_live && !is_locked => {
                    self.local.lock().is_locked = true;
                    let held = self.hold().await.ok().filter(|source| source.is_live_on(self.voice.me()));
                    let mut local = self.local.lock();
                    (local.runs, local.is_locked) = (held.and_then(|source| reigns(&source).next()), false);
                }
                _ => {}
            }
        }
    }

    /// The program writes one number.
    fn write(&self, source: &Source, reign: u64) {
        let (me, house) = (self.voice.me(), &mut *self.house.lock());
        if house.written.range(reign + 1..).next().is_some() {
            house.broken.get_or_insert(("M1", format!("{me} writes although the program has run on its successor")));
        }
        let folder = house.folders.entry(me).or_default();
        if let Some(last) = source.mirrors.moves.last().filter(|last| last.turn + 1 == reign) {
            house.moves.insert((reign, if last.how.is_planned() { "switches" } else { "takeovers" }));
            let before = reigns(source).nth(1).and_then(|reign| house.written.get(&reign));
            if let Some(lost) = before.filter(|number| last.how.is_planned() && folder.binary_search(number).is_err()) {
                house.broken.get_or_insert(("M2", format!("number {lost} did not come to {me} with its switch")));
            }
        }
        house.numbers += 1;
        folder.push(house.numbers);
        house.written.insert(reign, house.numbers);
    }

    /// Renews the permit and answers challenges, or challenges and takes over.
    async fn talk(self) {
        let (me, mut vigil) = (self.voice.me(), ChallengeWait::default());
        loop {
            let source = self.next(500).await;
            let is_mute = self.house.lock().mute.get(&me).is_some_and(|until| *until > Instant::now());
            let is_due = self.local.lock().permit.is_due(AUTO_S, self.now_ms());
            // A busy device may miss an answer.
            let is_silent = |live| !self.voice.net.answers(me, live) || self.voice.net.roll(100) == 0;
            let command = match source.mirrors.folders.get(&me) {
                Some(_) if source.is_live_on(me) && source.mirrors.is_challenged && !is_mute => {
                    drop(self.hold().await);
                    continue;
                }
                Some(folder) if folder.auto_s.is_some() && source.is_live_on(me) => {
                    let asked_ms = self.now_ms();
                    if is_due && let Ok(state) = self.voice.node.linearizable().await {
                        self.local.lock().permit.renew(asked_ms, &state.sources[&source.id], me);
                    }
                    continue;
                }
                Some(folder) if folder.is_apart => change(MirrorChange::Rejoin {}),
                Some(_) if vigil.is_over(&source, me, self.now_ms()) => Command::MoveSources {
                    sources: vec![(source.id, source.mirrors.turn)],
                    to: me,
                    how: MoveReason::Auto,
                },
                Some(folder) if folder.auto_s.is_some() => {
                    if source.mirrors.is_challenged || !source.live_device().is_some_and(is_silent) {
                        continue;
                    }
                    change(MirrorChange::Challenge {})
                }
                _ => change(MirrorChange::Put { path: source.path.clone(), auto_s: Some(AUTO_S) }),
            };
            drop(self.voice.say(&command).await);
        }
    }

    async fn follow(self) {
        let me = self.voice.me();
        loop {
            let (source, state) = (self.next(1500).await, self.voice.state());
            let is_due = source.mirror_on(me).is_some_and(|folder| !state.is_ready(&source, folder));
            let Some(version) = state.newest_version(source.id).filter(|_| is_due) else { continue };
            let content = self.house.lock().backups[&version.layer].clone();
            self.house.lock().folders.insert(me, content);
            let report =
                MirrorReport { holds: Some(version), checked: Some(source.mirrors.turn), ..MirrorReport::default() };
            drop(self.voice.say(&change(MirrorChange::Report { report })).await);
        }
    }

    /// On the live device: backs up now and then, and switches.
    async fn operate(self) {
        loop {
            let source = self.next(12_000).await;
            if !source.is_live_on(self.voice.me()) || self.local.lock().runs.is_none() {
                continue;
            }
            if self.voice.net.roll(2) == 0 {
                drop(self.back_up().await);
                continue;
            }
            self.local.lock().runs = None;
            self.local.lock().is_locked = true;
            let late = self.switch().await;
            self.local.lock().is_locked = false;
            // The command was killed, and its move is still on the way.
            if let Ok(Some(command)) = late {
                self.voice.pause(10, 2000).await;
                drop(self.voice.say(&command).await);
            }
        }
    }

    async fn switch(&self) -> Result<Option<Command>, Lost> {
        let Source { id, mirrors, .. } = self.hold().await?;
        self.back_up().await?;
        let to = super::n(1 + self.voice.net.roll(3));
        let command = Command::MoveSources { sources: vec![(id, mirrors.turn)], to, how: MoveReason::Switch };
        // It also asks too early.
        for _ in 0..10 {
            let source = self.source();
            let is_ready = source.mirror_on(to).is_some_and(|folder| self.voice.state().is_ready(&source, folder));
            if is_ready && self.voice.net.roll(2) == 0 {
                return Ok(Some(command));
            }
            if self.voice.insist(&command).await.is_ok() {
                break;
            }
            self.next(500).await;
        }
        Ok(None)
    }

    async fn back_up(&self) -> Result<(), Lost> {
        let cut = self.voice.state().running().map(|c| Command::AbandonCheckpoint { checkpoint: c.id });
        let number = {
            let house = &mut *self.house.lock();
            house.ids = house.ids.checked_add(1).ok_or(Lost::Gone)?;
            let content = house.folders.get(&self.voice.me()).cloned().unwrap_or_default();
            house.backups.insert(s::layer(house.ids), content);
            house.ids
        };
        for command in cut.into_iter().chain(s::backup(number, CheckpointKind::Full, 1, true)) {
            // A move ends the leases of the old device.
            self.source().is_live_on(self.voice.me()).then_some(()).ok_or(Lost::Gone)?;
            self.voice.insist(&command).await?;
        }
        Ok(())
    }
}
