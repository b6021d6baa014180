//! Requests to a program that answers them in order. The echo of a mark ends each answer.

use std::io::Read;

use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;

use super::Result;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, Tool, cause, unexpected};

pub type AnswerSink<'a> = &'a mut dyn FnMut(&[u8]) -> Result<()>;

pub struct Dialogue {
    name: &'static str,
    pub tool: Tool,
    /// A line that no file holds.
    pub mark: String,
}

impl Dialogue {
    pub fn new(name: &'static str, tool: Tool) -> Self {
        Self { name, tool, mark: format!("#{}\n", SourceId::random()) }
    }

    /// Gives all output before the mark to `take`, and returns the error output.
    pub fn receive(&mut self, take: AnswerSink<'_>) -> Result<String> {
        let mut buf = vec![0; 256 << 10];
        let mut held = 0;
        while buf[..held] != *self.mark.as_bytes() {
            let read = Some(self.tool.read(&mut buf[held..])?).filter(|len| *len > 0);
            let len = held + read.ok_or_else(|| unexpected(self.name))?;
            held = len.min(self.mark.len());
            take(&buf[..len - held])?;
            buf.copy_within(len - held..len, 0);
        }
        Ok(self.tool.take_errors()?)
    }

    /// Like [`Self::receive`], but fails on any error output.
    pub fn receive_whole(&mut self, take: AnswerSink<'_>) -> Result<()> {
        match cause(&self.receive(take)?) {
            "" => Ok(()),
            why => {
                Err(WorkloadError::Failed(t!("the file system in the image is damaged: {}", why.trim().escape_debug())))
            }
        }
    }
}

/// The answer that `ask` gets from the program `name`, in one piece.
pub fn gathered(name: &str, ask: impl FnOnce(AnswerSink<'_>) -> Result<()>) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    ask(&mut |some| {
        all.extend_from_slice(some);
        if all.len() as u64 > ANSWER_LEN_MAX { Err(unexpected(name)) } else { Ok(()) }
    })?;
    Ok(all)
}
