//! The keys of a bucket. Numbers have a fixed width, so that a listing is in their order.

use metadata::{ManifestId, Uuid};

pub const OWNER: &str = "owner";
pub const TIERS: &str = "tiers/";

pub fn tier(id: Uuid) -> String {
    format!("{TIERS}{}/", id.simple())
}

pub fn objects(id: Uuid) -> String {
    tier(id) + "records/"
}

pub fn pages(id: Uuid) -> String {
    tier(id) + "pages/"
}

pub fn manifests(id: Uuid) -> String {
    tier(id) + "manifests/"
}

pub fn object(id: Uuid, end_offset: i64, nonce: u32) -> String {
    format!("{}{end_offset:020}-{nonce:08x}", objects(id))
}

pub fn page(id: Uuid, end_offset: i64, nonce: u32) -> String {
    format!("{}{end_offset:020}-{nonce:08x}", pages(id))
}

pub fn manifest(id: Uuid, manifest: ManifestId) -> String {
    let ManifestId { leader_epoch, sequence, nonce } = manifest;
    format!("{}{leader_epoch:010}-{sequence:020}-{nonce:08x}", manifests(id))
}

/// The tier that a key belongs to.
pub fn tier_of(key: &str) -> Option<Uuid> {
    let (name, _) = key.strip_prefix(TIERS)?.split_once('/')?;
    name.parse().ok().filter(|id| key.starts_with(&tier(*id)))
}

/// The end offset in the key of an object or a page. `None` for any other key.
pub fn end_offset_of(key: &str) -> Option<i64> {
    let (end_offset, nonce) = key.rsplit_once('/')?.1.split_once('-')?;
    let (id, end_offset) = (tier_of(key)?, end_offset.parse().ok()?);
    let nonce = u32::from_str_radix(nonce, 16).ok()?;
    (key == object(id, end_offset, nonce) || key == page(id, end_offset, nonce))
        .then_some(end_offset)
}

/// The id in the key of a manifest. `None` for any other key.
pub fn manifest_id_of(key: &str) -> Option<ManifestId> {
    let mut parts = key.rsplit_once('/')?.1.split('-');
    let id = ManifestId {
        leader_epoch: parts.next()?.parse().ok()?,
        sequence: parts.next()?.parse().ok()?,
        nonce: u32::from_str_radix(parts.next()?, 16).ok()?,
    };
    (key == manifest(tier_of(key)?, id)).then_some(id)
}
