//! The settings of a running server that refuse its own dump. No session can change them for itself, so each is lifted
//! for an instant.

use std::io::{BufRead, Read};

use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::log::dropped;

use super::{DatabaseServer, DumpFilter, LAX, Result, ToolCall, client, rows, sql};
use crate::kinds::shared::tool::unexpected;

/// Bytes of the longest statement that any server takes.
const PACKET_LEN_MAX: u64 = 1 << 30;
const TRUST: [&str; 2] = [
    concat!(r"set global log_bin_trust_function_creators = 1;", "\n"),
    concat!(r"set global log_bin_trust_function_creators = 0;", "\n"),
];

pub(super) struct MariadbLimits<'a> {
    server: &'a DatabaseServer,
    /// A dump writes each byte of a blob as two digits, so a row that fitted may not fit again.
    packet_len: u64,
    /// With a binary log, the server refuses functions that were made without one.
    distrusts: bool,
}

impl<'a> MariadbLimits<'a> {
    pub fn of(server: &'a DatabaseServer) -> Result<Self> {
        let query = r"select json_array(@@global.max_allowed_packet,
            if(@@log_bin and not @@global.log_bin_trust_function_creators, 1, 0))";
        let (packet_len, distrusts): (u64, u8) = rows(server, query)?.pop().ok_or_else(|| unexpected("mariadb"))?;
        Ok(Self { server, packet_len, distrusts: distrusts == 1 })
    }

    /// Whether this user may run a statement.
    fn may(&self, statement: &str) -> Result<bool> {
        match sql(self.server, statement) {
            Err(WorkloadError::Failed(_)) => Ok(false),
            done => done.map(|_| true),
        }
    }

    /// Gives `feed` a client and a dump that get past the limits, as far as this user's rights go.
    pub fn lifted_for(
        &self,
        dump: impl BufRead + Send,
        feed: impl FnOnce(ToolCall, &mut (dyn Read + Send)) -> Result<()>,
    ) -> Result<()> {
        let client = client(self.server)?;
        let trusts = self.distrusts && self.may(TRUST[1])?;
        let mut dump = DumpFilter::new(dump, if trusts { TRUST } else { ["", ""] });
        let back = format!(r"global max_allowed_packet = {}", self.packet_len);
        let raise = format!(r"set global max_allowed_packet = {PACKET_LEN_MAX}");
        let is_raised = self.packet_len < PACKET_LEN_MAX && self.may(&raise)?;
        // A session keeps the limit that it began with, so its first statement sets the server's back.
        let fed = feed(client.arg(if is_raised { format!("{LAX}, {back}") } else { LAX.into() }), &mut dump);
        if fed.is_err() {
            let undo = [is_raised.then(|| format!(r"set {back};")), trusts.then(|| TRUST[1].into())];
            let undo = String::from_iter(undo.into_iter().flatten());
            dropped("reset a server's limits", sql(&self.server.to_clean_up(), &undo));
        }
        fed.map_err(|e| match e {
            WorkloadError::Failed(why) if !is_raised && dump.longest > self.packet_len => {
                let mib = (dump.longest >> 20) * 2 + 2;
                WorkloadError::Failed(t!(
                    "a row is too large for the server: set its max_allowed_packet to {mib}M or more; {why}"
                ))
            }
            e => e,
        })
    }
}
