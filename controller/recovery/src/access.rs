//! Finds the changes to users, ACLs and quotas that a metadata recovery would undo, including
//! revocations. These are changes that appear only in copies of the metadata that the recovery did
//! not choose.

use std::collections::BTreeSet;

use metadata::ClusterImage;
use metadata::identity::is_same_cluster;
use serde::Serialize;

use crate::survey::SurvivingMetadata;
use metadata_copy::ImageCopy;

/// A user, ACL resource pattern or set of quotas whose latest change a recovery may undo. `copy`
/// names the metadata copy that has the change but was not chosen for the recovery.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct OmittedAccessChange {
    pub subject: String,
    pub copy: String,
}

pub(crate) fn omitted_changes(
    survey: &SurvivingMetadata,
    source: &ImageCopy,
) -> Vec<OmittedAccessChange> {
    let (mut omitted, mut listed) = (Vec::new(), BTreeSet::new());
    // Compare only with copies of the metadata from the same store as the chosen copy (`source`). A
    // store that was recreated empty has no users or ACLs, which would look as if all had been
    // revoked.
    for copy in
        survey.possibly_newer_copies(source).filter(|it| is_same_cluster(&it.image, &source.image))
    {
        for subject in differing_access_subjects(&source.image, &copy.image) {
            if listed.insert(subject.clone()) {
                omitted.push(OmittedAccessChange { subject, copy: copy.name() });
            }
        }
    }
    omitted
}

fn differing_access_subjects(ours: &ClusterImage, theirs: &ClusterImage) -> Vec<String> {
    let users = ours.credentials.keys().chain(theirs.credentials.keys());
    let users = users.filter(|key| ours.credentials.get(*key) != theirs.credentials.get(*key));
    let users = users.map(|(user, _)| format!("user {user}"));
    let acls =
        ours.acls.changed_patterns(&theirs.acls).into_iter().map(|it| format!("the ACLs of {it}"));
    let quotas = (ours.quotas != theirs.quotas).then(|| "the quotas".to_owned());
    users.chain(acls).chain(quotas).collect()
}
