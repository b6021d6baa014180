//! Access to a running server: where its tools run, and how they log in.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::text;
use zoneward_targets::input_file;
use zoneward_zone::errors::WorkloadError;

use super::site::{SystemAccount, ToolSite};
use super::{Result, ServerDefaults};
use crate::kinds::docker::client;
use crate::kinds::shared::on_behalf;
use crate::kinds::shared::server_address::{ServerAddress, ServerLogin};
use crate::kinds::shared::tool::WaitLimits;

const PASSWORD_FILE_LEN_MAX: u64 = 64 << 10;

#[derive(Clone)]
pub(super) struct DatabaseServer {
    pub site: ToolSite,
    /// In a container, the tools find the server by their defaults.
    pub address: ServerAddress,
    pub user: Option<String>,
    pub password: Option<Zeroizing<String>>,
    /// The id and the name of its container's image.
    pub image: Vec<String>,
    /// It is a test instance, which has nothing to lose.
    pub is_private: bool,
}

pub(super) fn login_of(source: &Source, defaults: &ServerDefaults) -> Result<ServerLogin> {
    if let Some(from) = &source.reading.from {
        return ServerLogin::parse(from).map_err(|why| WorkloadError::Unfit(why.into()));
    }
    let socket =
        defaults.sockets.iter().find(|path| Path::new(path).exists()).map(|path| ServerAddress::Socket((*path).into()));
    Ok(ServerLogin { user: None, address: socket.unwrap_or(ServerAddress::Tcp("127.0.0.1".into(), defaults.port)) })
}

impl DatabaseServer {
    pub fn of(source: &Source, defaults: &ServerDefaults, timeouts: &WaitLimits) -> Result<Self> {
        let ServerLogin { mut user, address } = login_of(source, defaults)?;
        let mut password = source.reading.password_file.as_deref().map(Path::new).map(read_password).transpose()?;
        let mut site = ToolSite { container: None, account: None, passwd: None, timeouts: timeouts.clone() };
        let mut image = Vec::new();
        if let ServerAddress::Container(name) = &address {
            let container = client::container(name, timeouts)?;
            let variable = |names: &[&str]| names.iter().find_map(|name| container.variable(name));
            let first_user = variable(defaults.user_variables).or(defaults.user);
            if user.is_none() || user.as_deref() == first_user {
                user = first_user.map(str::to_owned);
                password = password.or_else(|| Some(variable(defaults.password_variables)?.to_owned().into()));
            }
            (site.container, image) = (Some(name.clone()), vec![container.image, container.config.image]);
        }
        let user = user.or(defaults.user.map(str::to_owned));
        if let (ServerAddress::Socket(socket), Some(user), None) = (&address, &user, &password) {
            site.account = peer(socket, user, defaults);
        }
        Ok(Self { site, address, user, password, image, is_private: false })
    }

    /// Access for removing what a failed or interrupted load has created.
    pub fn to_clean_up(&self) -> Self {
        self.with_timeouts(WaitLimits::unstoppable(600))
    }

    pub fn with_timeouts(&self, timeouts: WaitLimits) -> Self {
        Self { site: ToolSite { timeouts, ..self.site.clone() }, ..self.clone() }
    }
}

/// A server of this system lets a user in without a password if the account of that name calls. Root can be any
/// account.
fn peer(socket: &str, user: &str, defaults: &ServerDefaults) -> Option<SystemAccount> {
    let owner = Path::new(socket).metadata().ok()?.uid();
    let is_of_system = defaults.accounts.iter().any(|name| SystemAccount::called(name).is_some_and(|a| a.uid == owner));
    let account = SystemAccount::called(user)?;
    if is_of_system && rustix::process::geteuid().is_root() { Some(account) } else { None }
}

fn read_password(path: &Path) -> Result<Zeroizing<String>> {
    let unusable = |why: &Text| WorkloadError::Failed(t!("cannot use the password file {}: {why}", path.display()));
    let status = path.metadata().map_err(|e| unusable(&Text::of(&e)))?;
    // Its group may be the service's.
    let is_public = status.mode() & 0o004 != 0 && input_file::others_can_read(path);
    if !status.is_file() || (is_public && input_file::is_left_open(path)) {
        return Err(unusable(&t!("it must be a file that other users cannot read (chmod 600)")));
    }
    if is_public {
        tracing::warn!("others can read the password file of a database");
    }
    let bytes = Zeroizing::new(on_behalf::read(path, PASSWORD_FILE_LEN_MAX).map_err(|e| unusable(&Text::of(&e)))?);
    let all = text::decode(&bytes).map_err(|e| unusable(&Text::of(e)))?;
    let first = all.split(['\r', '\n']).next().filter(|line| !line.is_empty() && !line.contains('\0'));
    first.map(|line| line.to_owned().into()).ok_or_else(|| unusable(&t!("its first line contains no password")))
}
