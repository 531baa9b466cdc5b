//! Checks that acknowledged changes of ACLs, credentials and quotas are in the final metadata.

use metadata::ClusterImage;

use super::CheckerEvidence;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Granted,
    Revoked,
}

/// The last acknowledged grant or revocation of a user's ACL, credential and quota.
pub struct AccessChange {
    pub attempts: u32,
    access: Access,
    /// Whether the access change was made before any fault or metadata backup, so that it must
    /// survive a recovery from any copy of the metadata.
    is_in_every_copy: bool,
}

impl CheckerEvidence {
    pub fn record_access_change(&mut self, user: &str, access: Access, attempts: u32) {
        let is_in_every_copy = self.events.iter().all(|it| it.who != "fault");
        self.users.insert(user.to_owned(), AccessChange { attempts, access, is_in_every_copy });
    }
}

pub fn check_users(image: &ClusterImage, evidence: &mut CheckerEvidence) {
    for (user, AccessChange { access, is_in_every_copy, .. }) in std::mem::take(&mut evidence.users)
    {
        let entities = [
            ("ACL", image.acls.iter().flat_map(|it| it.1).any(|it| it.principal.name() == user)),
            ("credential", image.credentials.keys().any(|it| *it.0 == *user)),
            ("quota", image.quotas.keys().any(|it| it.parts() == [("user", Some(&*user))])),
        ];
        let wrong = entities.into_iter().find(|(_, exists)| *exists != (access == Access::Granted));
        if let Some((entity, exists)) =
            wrong.filter(|_| is_in_every_copy || !evidence.metadata_lost)
        {
            let problem = if exists { "is back" } else { "is lost" };
            evidence.report_violation(
                "security",
                &user,
                format!("the {entity} of user {user} {problem}"),
            );
        }
    }
}
