//! A command at a terminal of its own.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};

use rustix::fs::{Mode, OFlags, open};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

use crate::support::until;

pub struct Terminal {
    keys: File,
    screen: Arc<Mutex<Vec<u8>>>,
    /// Bytes of the screen that were already waited for.
    seen: usize,
    child: Child,
}

impl Terminal {
    pub fn start(mut command: Command) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let line = open(ptsname(&master, Vec::new()).unwrap(), flags, Mode::empty()).unwrap();
        let child = command.stdin(line.try_clone().unwrap()).stdout(line.try_clone().unwrap()).stderr(line).spawn();
        let (keys, screen) = (File::from(master), Arc::new(Mutex::new(Vec::new())));
        let (mut from, to) = (keys.try_clone().unwrap(), screen.clone());
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(len @ 1..) = from.read(&mut bytes) {
                to.lock().unwrap().extend(&bytes[..len]);
            }
        });
        Self { keys, screen, seen: 0, child: child.unwrap() }
    }

    /// Waits until the screen shows `from` and then `to`, and returns the text between them.
    #[track_caller]
    pub fn between(&mut self, from: &str, to: &str) -> String {
        let screen = self.screen.clone();
        let shown = || String::from_utf8_lossy(&screen.lock().unwrap()).into_owned();
        let look = || {
            let text = String::from_utf8_lossy(&self.screen.lock().unwrap()[self.seen..]).into_owned();
            let (before, rest) = text.split_once(from)?;
            let found = rest.split_once(to)?.0;
            self.seen += before.len() + from.len() + found.len();
            Some(found.to_owned())
        };
        super::until_or_tell(&format!("the terminal shows {from}"), look, shown)
    }

    /// Runs a command to its end, and returns its exit code and all that it showed.
    #[track_caller]
    pub fn run(command: Command) -> (Option<i32>, String) {
        let mut terminal = Self::start(command);
        let code = terminal.exit_code();
        // The reader gives up its share of the screen after the last byte.
        until("the screen is read", || (Arc::strong_count(&terminal.screen) == 1).then_some(()));
        let shown = String::from_utf8_lossy(&terminal.screen.lock().unwrap()).replace('\r', "");
        (code, shown)
    }

    pub fn type_line(&mut self, line: &str) {
        writeln!(self.keys, "{line}").unwrap();
    }

    /// Waits for a prompt that hides its input, and answers it.
    #[track_caller]
    pub fn type_secret(&mut self, prompt: &str, line: &str) {
        self.between(prompt, ": ");
        until("input is hidden", || {
            (!tcgetattr(&self.keys).unwrap().local_modes.contains(LocalModes::ECHO)).then_some(())
        });
        self.type_line(line);
    }

    #[track_caller]
    pub fn exit_code(&mut self) -> Option<i32> {
        until("the command ends", || self.child.try_wait().unwrap()).code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
