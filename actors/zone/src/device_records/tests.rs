//! Who can read and change the settings of a device, and that records meet in any order.

use serde_json::json;
use zoneward_sectors::cert::NodeCertificate;
use zoneward_sectors::crypto::{Secret32, Signer, SigningKey};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::keys::owner::{OwnerKeys, RsaSize};

use super::*;

const NAS: NodeId = NodeId([1; 16]);
const LAPTOP: NodeId = NodeId([2; 16]);

fn owner() -> OwnerKeys {
    OwnerKeys::generate(RsaSize::from_bits(3072).unwrap()).unwrap()
}

fn person(name: &str) -> PrivateSettings {
    PrivateSettings { console: Some(json!({"people": [name]})), ..PrivateSettings::default() }
}

/// The records that a device hands on after a change.
fn said_by(
    device: NodeId,
    owner: &OwnerKeys,
    before: Option<&DeviceSettings>,
    private: &PrivateSettings,
) -> Option<SettingsEnvelope> {
    let key = SigningKey::from_seed(&Secret32([device.0[0]; 32]));
    let certificate = NodeCertificate::issue(owner.signing_key(), 1, device, key.public_key());
    SettingsEnvelope::after(before, (DeviceConsent::default(), private), (&key, &certificate), owner.public())
}

fn about(device: NodeId, settings: Option<SettingsEnvelope>) -> DeviceRecords {
    DeviceRecords([(device, Record { settings, loss: None })].into())
}

#[test]
fn only_a_device_changes_its_settings_and_only_the_owner_reads_them() {
    let (owner, stranger) = (owner(), owner());
    let trusted = owner.public().sign_public();
    let first = about(NAS, said_by(NAS, &owner, None, &person("granny")));
    assert!(!String::from_utf8(first.to_json()).unwrap().contains("granny"));
    let before = first.settings(NAS, trusted).unwrap();
    assert!(before.open(NAS, &owner).unwrap() == person("granny"));
    assert!(before.open(NAS, &stranger).is_err() && before.open(LAPTOP, &owner).is_err());
    assert!(said_by(NAS, &owner, Some(&before), &person("granny")).is_none());

    let mut all = first.clone();
    all.merge(about(NAS, said_by(LAPTOP, &owner, Some(&before), &person("thief"))), trusted);
    all.merge(about(NAS, said_by(NAS, &stranger, Some(&before), &person("thief"))), trusted);
    let edited = String::from_utf8(first.to_json()).unwrap().replace(r#"serial\":1"#, r#"serial\":9"#);
    assert_ne!(edited.as_bytes(), first.to_json());
    all.merge(serde_json::from_str(&edited).unwrap(), trusted);
    assert_eq!(all, first);

    let second = about(NAS, said_by(NAS, &owner, Some(&before), &person("ann")));
    all.merge(second.clone(), trusted);
    all.merge(first, trusted);
    assert_eq!(all, second);
}

#[test]
fn what_is_settled_on_one_device_is_settled_on_all() {
    let item = |n| LostItem::Content(SourceId([n; 16]));
    let lost = |revision, heir, n| {
        let loss = DeviceLoss {
            revision,
            name: format!("{revision}"),
            heir,
            settled: [item(n)].into(),
            ..DeviceLoss::default()
        };
        DeviceRecords([(NAS, Record { settings: None, loss: Some(loss) })].into())
    };
    let (mut here, mut there) = (lost(1, Some(LAPTOP), 1), lost(2, None, 2));
    here.merge(there.clone(), &[0; 32]);
    there.merge(lost(1, Some(LAPTOP), 1), &[0; 32]);
    assert_eq!(here, there);
    let loss = here.loss_mut(NAS);
    assert_eq!((&*loss.name, loss.heir, &loss.settled), ("2", Some(LAPTOP), &[item(1), item(2)].into()));
}
