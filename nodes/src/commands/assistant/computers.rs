//! `node invite` and `join`.

use std::time::Duration;

use actix_web::web::{Data, ServiceConfig};
use actix_web::{get, post};
use parking_lot::Mutex;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_console::assistant::computers::{ComputerInvitation, JoinProgress};
use zoneward_console::assistant::{Fields, FormRetry, PageRequest, computers as pages, respond, untrimmed};
use zoneward_http::api::Problem;
use zoneward_ops::errors::{Failure, table};
use zoneward_sectors::ids::NodeId;
use zoneward_transport::InviteCode;
use zoneward_zone::device_records::DeviceRecords;

use super::{AssistantDesk, AssistantResponse, MemorySecretFile, ask, begin, problem};
use crate::cli::{CliCommand, JoinArgs, NodeCommand};
use crate::commands::cluster::node::invite::{InviteHost, invite};
use crate::commands::cluster::up;
use crate::commands::daemon;
use crate::commands::reading::recover::pending::await_records;
use crate::output::warnings;

/// The other computer may go offline before it sends its records.
const RECORDS_WAIT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Board {
    invitation: Mutex<Option<ComputerInvitation>>,
    /// The id of the computer that the person has let in. Empty: they have said no.
    answer: Mutex<Option<String>>,
    joining: Mutex<Option<JoinProgress>>,
    /// This computer's id, once it has joined.
    joined_as: Mutex<Option<NodeId>>,
}

impl Board {
    /// The page of the task that is under way.
    pub fn page(&self) -> Option<&'static str> {
        let invites = self.invitation.lock().as_ref().is_some_and(|i| i.end.is_none());
        let joins = self.joining.lock().as_ref().is_some_and(|j| j.end.is_none());
        invites.then_some("invitation").or(joins.then_some("joining"))
    }

    fn note(&self, change: impl FnOnce(&mut ComputerInvitation)) {
        if let Some(invitation) = self.invitation.lock().as_mut() {
            change(invitation);
        }
    }

    fn go_on(&self) -> Result<(), Failure> {
        match self.answer.lock().as_deref() {
            Some("") => Err(Failure::new(table::NOBODY_JOINED, "the invite was cancelled")),
            _ => Ok(()),
        }
    }
}

struct Browser<'a> {
    board: &'a Board,
    joined: String,
}

impl InviteHost for Browser<'_> {
    fn offer(&mut self, code: &str) {
        self.board.note(|i| i.code = code.into());
    }

    fn is_confirmed(&mut self, node: NodeId, from: &str, words: Option<&str>) -> Result<bool, Failure> {
        self.board.go_on()?;
        // A node of the first release shows no words.
        self.board.note(|i| i.visitor = Some((node.to_string(), words.unwrap_or(from).into())));
        Ok(*self.board.answer.lock() == Some(node.to_string()))
    }

    fn withdraw(&mut self) -> Result<(), Failure> {
        self.board.note(|i| i.visitor = None);
        self.board.go_on()
    }

    fn welcome(&mut self, _: NodeId, name: &str) {
        self.joined = name.into();
    }
}

pub fn pages(config: &mut ServiceConfig) {
    config.service((ask_passphrase, open_invite, follow_invite, answer, ask_code, join, follow_join));
}

#[get("/invite")]
async fn ask_passphrase(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    Ok(respond(
        &v,
        pages::invite(&v, &ask(&desk, AssistantDesk::computer).await?, &fields.text("replaces"), &FormRetry::default()),
    ))
}

fn attend(desk: &AssistantDesk, options: &[String], passphrase: &str) -> Result<String, Failure> {
    let secret = MemorySecretFile::of(passphrase)?;
    let words = ["node", "invite"].map(String::from);
    let cli = desk.parse(&Vec::from_iter(words.iter().chain(options).map(|word| word as _)), Some(&secret))?;
    let mut host = Browser { board: &desk.computers, joined: String::new() };
    if let CliCommand::Node(NodeCommand::Invite(a)) = &cli.command {
        invite(&cli.global, cli.global.out(), a, &mut host)?;
    }
    Ok(host.joined)
}

#[post("/invite")]
async fn open_invite(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let option =
        |(name, field)| Some(fields.text(field)).filter(|text| !text.is_empty()).map(|text| format!("--{name}={text}"));
    let options: Vec<_> = [("name", "name"), ("as", "replaces")].into_iter().filter_map(option).collect();
    let passphrase = Zeroizing::new(untrimmed(&fields, "secret"));
    let board = &desk.computers;
    let prepare = || (*board.invitation.lock(), *board.answer.lock()) = (Some(ComputerInvitation::default()), None);
    begin(&desk, prepare, move |desk| {
        let end = attend(desk, &options, &passphrase);
        desk.computers.note(|i| i.end = Some(end));
    })?;
    loop {
        let now = board.invitation.lock().clone().filter(|i| i.code.is_empty());
        match now.map(|i| i.end) {
            Some(None) if desk.is_busy() => tokio::time::sleep(Duration::from_millis(50)).await,
            Some(Some(Err(failure))) => {
                let retry = FormRetry::of(fields, problem(failure));
                return Ok(respond(&v, pages::invite(&v, &ask(&desk, AssistantDesk::computer).await?, "", &retry)));
            }
            _ => return Ok(v.redirect("invitation")),
        }
    }
}

#[get("/invitation")]
async fn follow_invite(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    let now = desk.computers.invitation.lock().clone();
    Ok(now.map_or_else(|| v.redirect(""), |now| respond(&v, pages::invitation(&v, &now, &warnings()))))
}

#[post("/invitation")]
async fn answer(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    // A no is final.
    if desk.computers.go_on().is_ok() {
        *desk.computers.answer.lock() = Some(fields.text("visitor"));
    }
    Ok(v.redirect("invitation"))
}

#[get("/join")]
async fn ask_code(v: PageRequest) -> AssistantResponse {
    Ok(respond(&v, pages::join(&v, &FormRetry::default())))
}

#[post("/join")]
async fn join(desk: Data<AssistantDesk>, v: PageRequest, fields: Fields) -> AssistantResponse {
    let code = fields.text("code");
    if let Err(e) = InviteCode::find(&code) {
        return Ok(respond(
            &v,
            pages::join(&v, &FormRetry::of(Fields::default(), Problem::value("/code", Text::of(&e)))),
        ));
    }
    let prepare = || *desk.computers.joining.lock() = Some(JoinProgress::default());
    begin(&desk, prepare, move |desk| {
        let note = |change: &dyn Fn(&mut JoinProgress)| {
            if let Some(joining) = desk.computers.joining.lock().as_mut() {
                change(joining);
            }
        };
        let g = &desk.g;
        let a = JoinArgs { code: Some(code), code_file: None, allow: Vec::new(), restore: false };
        let joined = up::join(g, g.out(), &a, &|words| note(&|j| j.words = Some(words.into())));
        let end = joined.and_then(|me| {
            *desk.computers.joined_as.lock() = Some(me);
            crate::commands::begin(g, g.out(), 0)?;
            await_others(desk, me)?;
            is_successor(desk)
        });
        note(&|j| j.end = Some(end.clone()));
    })?;
    Ok(v.redirect("joining"))
}

/// Waits for the first record of another computer. Only a daemon fetches records.
fn await_others(desk: &AssistantDesk, me: NodeId) -> Result<(), Failure> {
    if daemon::status_if_answered(&desk.g).is_some() {
        await_records(&desk.home, RECORDS_WAIT, |all| all.0.keys().any(|id| *id != me))?;
    }
    Ok(())
}

/// Whether this computer has joined to replace a lost one. Only the records of the others say so.
fn is_successor(desk: &AssistantDesk) -> Result<bool, Failure> {
    let Some(me) = *desk.computers.joined_as.lock() else { return Ok(false) };
    Ok(DeviceRecords::read(&desk.home).losses().any(|(_, loss)| loss.heir == Some(me)))
}

#[get("/joining")]
async fn follow_join(desk: Data<AssistantDesk>, v: PageRequest) -> AssistantResponse {
    let Some(mut now) = desk.computers.joining.lock().clone() else { return Ok(v.redirect("")) };
    // The other computer records the successor after the hand-over, so its first records may not name one.
    if matches!(now.end, Some(Ok(false))) {
        now.end = Some(Ok(ask(&desk, is_successor).await?));
    }
    Ok(respond(&v, pages::joining(&v, &now, &warnings())))
}
