//! A blocking client for the calls of Garage's admin API that Zoneward uses, over a Unix socket in the state directory.
//!
//! Each call has a timeout and a limit for its answer. Errors leave out the URL, which may contain the name of an
//! object.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use zeroize::Zeroizing;
use zoneward_base::message::Text;
use zoneward_model::records::bucket_store::{EngineRole, EngineRoles};
use zoneward_sectors::ids::Digest;
use zoneward_zone::util::log::chain;

use super::GarageError;

type Result<T> = std::result::Result<T, GarageError>;

const ANSWER: Duration = Duration::from_secs(20);
/// A node that is off does not refuse connections.
const CONNECT: Duration = Duration::from_secs(2);
const ANSWER_LEN_MAX: usize = 64 << 20;
const WHY_LEN_MAX: usize = 300;

pub(crate) struct GarageAdmin {
    client: reqwest::Client,
    token: Zeroizing<String>,
    runtime: Handle,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EnginePeer {
    pub id: Digest,
    pub is_up: bool,
    /// Only an older layout that is still in use has it.
    pub draining: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EngineHealth {
    pub partitions: u32,
    /// Those that take writes.
    pub partitions_quorum: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EngineWorker {
    pub id: u64,
    pub name: String,
    state: Value,
    pub queue_length: Option<u64>,
}

impl EngineWorker {
    pub fn is(&self, state: &str) -> bool {
        self.state == state
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BucketInfo {
    pub global_aliases: Vec<String>,
    pub objects: i64,
    pub bytes: i64,
    keys: Vec<Value>,
    quotas: Value,
}

impl BucketInfo {
    pub fn opens_to(&self, key: &str) -> bool {
        self.keys.iter().any(|known| known["accessKeyId"] == key && known["permissions"]["write"] == true)
    }

    pub fn is_closed(&self) -> bool {
        self.quotas["maxSize"] == 0
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl GarageAdmin {
    pub fn new(socket: PathBuf, token: Zeroizing<String>, runtime: Handle) -> Result<Self> {
        // An open connection would keep the engine from ending.
        let client = zoneward_targets::http_client::socket_client(socket).pool_max_idle_per_host(0).build();
        let client = client.map_err(|e| GarageError::Silent { call: "GetClusterStatus", why: chain(&e) })?;
        Ok(Self { client, token, runtime })
    }

    /// Without a body it is a GET.
    fn call<T: DeserializeOwned>(&self, call: &'static str, query: &[(&str, &str)], body: Option<Value>) -> Result<T> {
        let silent = |why: Text| GarageError::Silent { call, why };
        // The URL may have the key of an object.
        let broken = |e: reqwest::Error| silent(chain(&e.without_url()));
        let mut url = reqwest::Url::parse(&format!("http://garage/v2/{call}")).map_err(|e| silent(Text::of(e)))?;
        url.query_pairs_mut().extend_pairs(query);
        let request = match body {
            Some(body) => self.client.post(url).body(body.to_string()),
            None => self.client.get(url),
        };
        let request = request.bearer_auth(&*self.token);
        let (status, bytes) = self.runtime.block_on(async {
            let limit = if call == "ConnectClusterNodes" { CONNECT } else { ANSWER };
            let mut answer = request.timeout(limit).send().await.map_err(broken)?;
            let mut bytes = Vec::new();
            while let Some(piece) = answer.chunk().await.map_err(broken)? {
                if bytes.len() >= ANSWER_LEN_MAX {
                    break;
                }
                bytes.extend_from_slice(&piece);
            }
            Ok::<_, GarageError>((answer.status(), bytes))
        })?;
        let bytes = if bytes.is_empty() { b"null" } else { &bytes[..] };
        if !status.is_success() {
            let said: Value = serde_json::from_slice(bytes).unwrap_or_default();
            let why = Text::plain(said["message"].as_str().unwrap_or_default()).shortened(WHY_LEN_MAX);
            return Err(GarageError::Refused { call, status: status.as_u16(), why });
        }
        serde_json::from_slice(bytes).map_err(|_| silent(t!("its response has an unknown format")))
    }

    fn send(&self, call: &'static str, query: &[(&str, &str)], body: Value) -> Result<()> {
        self.call::<IgnoredAny>(call, query, Some(body)).map(drop)
    }

    /// A call that this engine passes on to the one with this id.
    fn call_on<T: DeserializeOwned>(&self, engine: Digest, call: &'static str, body: Option<Value>) -> Result<T> {
        #[derive(Deserialize)]
        struct Answers<T> {
            success: BTreeMap<String, T>,
            error: BTreeMap<String, String>,
        }
        let Answers { success, error } = self.call(call, &[("node", &engine.to_string())], body)?;
        let why = || Text::join(error.into_values(), "").shortened(WHY_LEN_MAX);
        success.into_values().next().ok_or_else(|| GarageError::Silent { call, why: why() })
    }

    /// The engines that this one knows, itself included.
    pub fn peers(&self) -> Result<Vec<EnginePeer>> {
        #[derive(Deserialize)]
        struct Status {
            nodes: Vec<EnginePeer>,
        }
        self.call("GetClusterStatus", &[], None).map(|status: Status| status.nodes)
    }

    /// A text that says whether all engines respond, enough of them, or too few. Only this call is cheap.
    pub fn pulse(&self) -> Result<String> {
        let answer = async { self.client.get("http://garage/health").timeout(ANSWER).send().await?.text().await };
        self.runtime.block_on(answer).map_err(|e| GarageError::Silent { call: "Health", why: chain(&e) })
    }

    pub fn health(&self) -> Result<EngineHealth> {
        self.call("GetClusterHealth", &[], None)
    }

    /// [`Self::peers`] later shows whether that worked.
    pub fn connect(&self, peers: &[(Digest, SocketAddr)]) -> Result<()> {
        self.send("ConnectClusterNodes", &[], peers.iter().map(|(id, address)| format!("{id}@{address}")).collect())
    }

    /// The number and the roles of the newest layout. Number 0 is none.
    pub fn layout(&self) -> Result<(u64, EngineRoles)> {
        #[derive(Deserialize)]
        struct Layout {
            version: u64,
            roles: Vec<Assigned>,
        }
        #[derive(Deserialize)]
        struct Assigned {
            id: Digest,
            zone: String,
            capacity: Option<u64>,
        }
        let Layout { version, roles } = self.call("GetClusterLayout", &[], None)?;
        let role = |role: Assigned| (role.id, EngineRole { machine: role.zone, size: role.capacity.unwrap_or(0) });
        Ok((version, roles.into_iter().map(role).collect()))
    }

    /// Whether an older layout is still in use.
    pub fn is_draining(&self) -> Result<bool> {
        let history: Value = self.call("GetClusterLayoutHistory", &[], None)?;
        Ok(list(&history["versions"]).any(|version| version["status"] == "Draining"))
    }

    /// An engine ends a drain only when it receives a layout update, and the last one to sync may receive none.
    pub fn nudge_drain(&self) -> Result<()> {
        let history: Value = self.call("GetClusterLayoutHistory", &[], None)?;
        let has_synced = |tracker: &Value| tracker["sync"] == history["currentVersion"];
        if let Some(trackers) = history["updateTrackers"].as_object()
            && trackers.values().all(has_synced)
        {
            self.send("RevertClusterLayout", &[], json!({}))?;
        }
        Ok(())
    }

    /// Makes the layout with this number. Garage refuses any but the next.
    pub fn apply_layout(&self, version: u64, wanted: &EngineRoles) -> Result<()> {
        // A try that was interrupted may have left changes.
        let now: Value = self.call("RevertClusterLayout", &[], Some(json!({})))?;
        let is_wanted = |id: &&str| id.parse().is_ok_and(|id: Digest| wanted.contains_key(&id));
        let gone = list(&now["roles"]).filter_map(|role| role["id"].as_str()).filter(|id| !is_wanted(id));
        let put = |(id, role): (&Digest, &EngineRole)| json!({"id": id, "zone": role.machine, "capacity": role.size, "tags": []});
        let roles: Value = gone.map(|id| json!({"id": id, "remove": true})).chain(wanted.iter().map(put)).collect();
        self.send("UpdateClusterLayout", &[], json!({"roles": roles}))?;
        self.send("ApplyClusterLayout", &[], json!({"version": version}))
    }

    /// Ends the wait of a layout for engines that are down. `too_many`: also the wait for a quorum among them.
    pub fn skip_dead(&self, version: u64, too_many: bool) -> Result<()> {
        self.send("ClusterLayoutSkipDeadNodes", &[], json!({"version": version, "allowMissingData": too_many}))
    }

    pub fn repair(&self, engine: Digest, kind: Value) -> Result<()> {
        self.call_on::<IgnoredAny>(engine, "LaunchRepairOperation", Some(json!({"repairType": kind}))).map(drop)
    }

    pub fn workers(&self, engine: Digest) -> Result<Vec<EngineWorker>> {
        self.call_on(engine, "ListWorkers", Some(json!({})))
    }

    pub fn variable(&self, engine: Digest, name: &str) -> Result<Value> {
        self.call_on(engine, "GetWorkerVariable", Some(json!({"variable": name})))
    }

    pub fn set_variable(&self, engine: Digest, name: &str, value: &str) -> Result<()> {
        let body = json!({"variable": name, "value": value});
        self.call_on::<IgnoredAny>(engine, "SetWorkerVariable", Some(body)).map(drop)
    }

    /// The blocks that an engine has failed to fetch.
    pub fn failed_blocks(&self, engine: Digest) -> Result<BTreeSet<Digest>> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Failed {
            block_hash: Digest,
        }
        let all: Vec<Failed> = self.call_on(engine, "ListBlockErrors", None)?;
        Ok(all.into_iter().map(|failed| failed.block_hash).collect())
    }

    pub fn retry_blocks(&self, engine: Digest) -> Result<()> {
        self.call_on::<IgnoredAny>(engine, "RetryBlockResync", Some(json!({"all": true}))).map(drop)
    }

    /// Up to `most` objects that need a block, by bucket and key. An upload that has not ended is no object.
    pub fn objects_of(&self, engine: Digest, block: Digest, most: usize) -> Result<Vec<(Digest, String)>> {
        let info: Value = self.call_on(engine, "GetBlockInfo", Some(json!({"blockHash": block})))?;
        let mut all = Vec::new();
        for user in list(&info["versions"]).filter(|user| user["refDeleted"] == false) {
            let object = &user["backlink"]["object"];
            let Some(bucket) = object["bucketId"].as_str() else { continue };
            let Some(key) = object["key"].as_str() else { continue };
            let found: Value = match self.call("InspectObject", &[("bucketId", bucket), ("key", key)], None) {
                Err(e) if e.is_not_found() => continue,
                found => found?,
            };
            let is_whole =
                |v: &Value| v["uuid"] == user["versionId"] && v["uploading"] == false && v["aborted"] == false;
            if list(&found["versions"]).any(is_whole) {
                all.push((bucket.parse().unwrap_or_default(), key.to_owned()));
            }
            if all.len() == most {
                break;
            }
        }
        Ok(all)
    }

    /// A bucket without a name.
    pub fn make_bucket(&self) -> Result<Digest> {
        #[derive(Deserialize)]
        struct Made {
            id: Digest,
        }
        self.call("CreateBucket", &[], Some(json!({}))).map(|made: Made| made.id)
    }

    pub fn bucket(&self, id: Digest) -> Result<Option<BucketInfo>> {
        match self.call("GetBucketInfo", &[("id", &id.to_string())], None) {
            Err(e) if e.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    pub fn abort_uploads(&self, id: Digest, older_than: Duration) -> Result<()> {
        self.send("CleanupIncompleteUploads", &[], json!({"bucketId": id, "olderThanSecs": older_than.as_secs()}))
    }

    /// The buckets that have a name.
    pub fn named_buckets(&self) -> Result<Vec<(Digest, String)>> {
        let all: Value = self.call("ListBuckets", &[], None)?;
        let named = |b: &Value| Some((b["id"].as_str()?.parse().ok()?, b["globalAliases"][0].as_str()?.to_owned()));
        Ok(list(&all).filter_map(named).collect())
    }

    pub fn name_bucket(&self, id: Digest, name: &str) -> Result<()> {
        self.send("AddBucketAlias", &[], json!({"bucketId": id, "globalAlias": name}))
    }

    /// Garage refuses one that holds objects.
    pub fn delete_bucket(&self, id: Digest) -> Result<()> {
        self.send("DeleteBucket", &[("id", &id.to_string())], Value::Null)
    }

    /// A closed bucket accepts nothing that makes it larger.
    pub fn close_bucket(&self, id: Digest, is_closed: bool) -> Result<()> {
        let quotas = json!({"maxSize": is_closed.then_some(0), "maxObjects": null});
        self.send("UpdateBucket", &[("id", &id.to_string())], json!({"quotas": quotas}))
    }

    pub fn keys(&self) -> Result<BTreeSet<String>> {
        let all: Value = self.call("ListKeys", &[], None)?;
        Ok(list(&all).filter_map(|key| key["id"].as_str().map(str::to_owned)).collect())
    }

    /// Lets a key read and write a bucket. The key may be known already.
    pub fn allow(&self, bucket: Digest, key: &str, secret: &str) -> Result<()> {
        match self.send("ImportKey", &[], json!({"accessKeyId": key, "secretAccessKey": secret, "name": "zoneward"})) {
            Ok(()) | Err(GarageError::Refused { status: 409, .. }) => {}
            Err(e) => return Err(e),
        }
        let permissions = json!({"read": true, "write": true});
        self.send("AllowBucketKey", &[], json!({"bucketId": bucket, "accessKeyId": key, "permissions": permissions}))
    }

    pub fn delete_key(&self, key: &str) -> Result<()> {
        self.send("DeleteKey", &[("id", key)], Value::Null)
    }
}
