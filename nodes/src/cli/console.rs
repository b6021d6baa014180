//! The options of `up` for the web console.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub struct ConsoleArgs {
    /// Also serve the console and the REST API to other devices over TLS at this address, such as 0.0.0.0:7446
    /// [default: off]
    #[arg(long, value_name = "ADDR", env = "ZONEWARD_TLS")]
    pub tls: Option<String>,
    /// Certificate chain for --tls, in PEM. It is reloaded when it changes [default: one that this node generates]
    #[arg(long, value_name = "FILE", env = "ZONEWARD_TLS_CERT", requires_all = ["tls", "tls_key"])]
    pub tls_cert: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long, value_name = "FILE", env = "ZONEWARD_TLS_KEY", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Host name that browsers, programs or a proxy use to reach this node (repeatable) [default: only localhost and IP
    /// addresses]
    #[arg(long, value_name = "NAME", env = "ZONEWARD_HOST", value_delimiter = ',')]
    pub host: Vec<String>,
}
