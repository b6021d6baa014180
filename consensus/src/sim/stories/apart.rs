//! A zone falls apart: targets hang, leave and go back, a device travels, a voter or a leader is put back, a link to
//! the leader is interrupted. Each round has a new zone.

mod forks;
mod journals;
mod trips;
mod turns;

use tokio::time::Instant;

use crate::sim::net::{Cluster, FAIR, Net};
use crate::sim::{Broken, Plan, Report};

/// A broken invariant, and how it was broken.
type Failure = (&'static str, String);

const TRIPS_A_ROUND: u64 = 4;

pub(crate) async fn run(plan: Plan) -> Report {
    let (dice, begun) = (Net::new(plan.seed, FAIR), Instant::now());
    let mut report = Report { seed: plan.seed, nodes: 3, ..Report::default() };
    while report.broken.is_none() && begun.elapsed().as_secs() < plan.minutes * 60 {
        let failure = round(&dice, &mut report).await.err();
        report.virtual_ms = begun.elapsed().as_millis() as u64;
        report.broken = failure.map(|(invariant, what)| Broken { invariant, what, at_ms: report.virtual_ms });
    }
    Report { trace: report.messages, ..report }
}

async fn round(dice: &Net, report: &mut Report) -> Result<(), Failure> {
    for _ in 0..TRIPS_A_ROUND {
        *report.work.entry("side backups adopted").or_default() += trips::trip(dice)?;
        *report.faults.entry("device on a trip").or_default() += 1;
        turns::weeks(dice, report)?;
        *report.work.entry("journals folded by another device").or_default() += journals::life(dice)?;
    }
    for fault in ["voter put back", "leader put back", "link to the leader cut"] {
        let mut cluster = Cluster::new(dice.roll(1 << 30), FAIR);
        let outcome = match fault {
            "voter put back" => forks::put_back(&mut cluster).await,
            "leader put back" => forks::leader_put_back(&mut cluster).await,
            _ => forks::stranded(&mut cluster).await,
        };
        report.messages += cluster.net.messages();
        *report.faults.entry(fault).or_default() += 1;
        for node in cluster.running() {
            drop(node.shutdown().await);
        }
        cluster.net.release_nodes();
        outcome?;
    }
    Ok(())
}

fn demand(so: bool, invariant: &'static str, what: impl Into<String>) -> Result<(), Failure> {
    if so { Ok(()) } else { Err((invariant, what.into())) }
}
