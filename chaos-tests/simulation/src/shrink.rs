//! Leaves out steps of a failing history for as long as it fails in the same way.

use anyhow::Result;

use crate::history::{Action, History};
use crate::known;
use crate::oracle::Failure;
use crate::worker::judge;

pub struct Shrunk {
    pub history: History,
    pub failure: Failure,
}

impl Shrunk {
    pub fn unshrunk(history: &History, failure: &Failure, steps: Option<usize>) -> Self {
        let mut history = history.clone();
        end_after(&mut history, steps);
        Self { history, failure: failure.clone() }
    }

    /// Takes a shorter history if it has the same failure.
    fn try_with(&mut self, mut history: History) -> Result<bool> {
        let is_same = |failure: &Failure| {
            failure.symptom == self.failure.symptom && known::of(failure) == known::of(&self.failure)
        };
        let Some((failure, steps)) = judge(&history)?.failures.into_iter().find(|(failure, _)| is_same(failure)) else {
            return Ok(false);
        };
        end_after(&mut history, steps);
        *self = Self { history, failure };
        Ok(true)
    }
}

/// Drops all that comes after the step at which a history has failed.
fn end_after(history: &mut History, steps: Option<usize>) {
    if let Some(steps) = steps {
        history.steps.truncate(steps);
        history.has_ending = false;
    }
}

pub fn shrink(history: &History, failure: &Failure, steps: Option<usize>) -> Result<Shrunk> {
    let mut best = Shrunk::unshrunk(history, failure, steps);
    best.try_with(History { has_samples: false, ..best.history.clone() })?;
    let mut len = best.history.steps.len().div_ceil(4).max(1);
    loop {
        let before = best.history.steps.len();
        // From the end, because later steps need earlier ones.
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(len);
            let mut shorter = best.history.clone();
            shorter.steps.drain(start..end);
            best.try_with(shorter)?;
            end = start.min(best.history.steps.len());
        }
        if len == 1 && best.history.steps.len() == before {
            break;
        }
        len = len.div_ceil(2);
    }
    for at in 0..best.history.steps.len() {
        let mut simpler = best.history.clone();
        if let Some(Action::Command { cut, .. }) = simpler.steps.get_mut(at).map(|step| &mut step.action)
            && cut.take().is_some()
        {
            best.try_with(simpler)?;
        }
    }
    if !best.history.init.is_empty() {
        best.try_with(History { init: Vec::new(), ..best.history.clone() })?;
    }
    Ok(best)
}
