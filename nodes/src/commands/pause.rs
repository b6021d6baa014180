//! `pause` and `resume`: all transfers of the zone.

use zoneward_model::records::State;
use zoneward_ops::errors::Failure;
use zoneward_ops::text::units::{local_time, utc_time};
use zoneward_ops::zone::pause as ops;

use super::{open, operate};
use crate::cli::GlobalArgs;
use crate::output::Out;

pub fn pause(g: &GlobalArgs, out: Out, seconds: Option<u32>) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    operate(g, &mut zone, |cx| ops::pause(cx, seconds))?;
    show(out, zone.state());
    Ok(0)
}

pub fn resume(g: &GlobalArgs, out: Out) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    operate(g, &mut zone, ops::resume)?;
    show(out, zone.state());
    Ok(0)
}

fn show(out: Out, state: &State) {
    let until_ms = ops::until_ms(state, state.last_time_ms);
    match until_ms {
        Some(ms) => out.say(t!("transfers are paused until {}. To resume earlier: zoneward resume", local_time(ms))),
        None => out.say("resumed transfers"),
    }
    out.json(&serde_json::json!({"schema": "zoneward.pause/1", "until": until_ms.map(utc_time)}));
}
