//! Gives a user an ACL, a SCRAM credential and a quota, or removes all three.

use bytes::Bytes;
use kafka::ErrorCode;
use kafka::messages::alter_client_quotas::{EntityData, EntryData, OpData};
use kafka::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka::messages::create_acls::AclCreation;
use kafka::messages::delete_acls::DeleteAclsFilter;
use kafka::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DeleteAclsRequest,
};
use tokio::time::sleep;

use super::wire::{RequestError, check_error_code, first_entry};
use super::{Client, PAUSE};
use crate::judge::{Access, now};

const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;
const SCRAM_SHA_256: i8 = 1;

impl Client {
    /// Grants or revokes a user's ACL, SCRAM credential and quota.
    pub(super) async fn change_access(&mut self, user: &str, access: Access) {
        let (since, action) = (now(), format!("change the access of {user} to {access:?}"));
        // Verify a revocation only if the preceding grant succeeded on its first attempt: a
        // timed-out grant request could still be applied after the revocation.
        let is_final =
            self.evidence.borrow_mut().users.remove(user).is_some_and(|it| it.attempts == 1)
                || access == Access::Granted;
        for attempts in 1.. {
            let results = [
                self.change_acl(user, access).await,
                self.change_credential(user, access).await,
                self.change_quota(user, access).await,
            ];
            let Some(failure) = results.into_iter().find_map(Result::err) else {
                if is_final {
                    self.evidence.borrow_mut().record_access_change(user, access, attempts);
                }
                return self.log_event(format!("{action}: done"));
            };
            self.log_event(format!("cannot {action} yet: {failure}"));
            if self.report_if_retries_overdue(since, &action, user, &failure) {
                return;
            }
            sleep(8 * PAUSE).await;
        }
    }

    async fn change_acl(&mut self, user: &str, access: Access) -> Result<(), RequestError> {
        let principal = format!("User:{user}").into();
        if access == Access::Revoked {
            let filter = DeleteAclsFilter {
                resource_type_filter: ANY,
                resource_name_filter: None,
                pattern_type_filter: ANY,
                principal_filter: Some(principal),
                host_filter: None,
                operation: ANY,
                permission_type: ANY,
            };
            let response =
                self.wire.call_any_broker(&DeleteAclsRequest { filters: vec![filter] }, 3).await?;
            let result = first_entry(response.filter_results)?;
            check_error_code(result.error_code)?;
            return result.matching_acls.iter().try_for_each(|it| check_error_code(it.error_code));
        }
        let creation = AclCreation {
            resource_type: TOPIC,
            resource_name: "restricted".into(),
            resource_pattern_type: LITERAL,
            principal,
            host: "*".into(),
            operation: READ,
            permission_type: ALLOW,
        };
        let response =
            self.wire.call_any_broker(&CreateAclsRequest { creations: vec![creation] }, 3).await?;
        check_error_code(first_entry(response.results)?.error_code)
    }

    async fn change_credential(&mut self, user: &str, access: Access) -> Result<(), RequestError> {
        let mut request = AlterUserScramCredentialsRequest::default();
        let (name, mechanism) = (user.into(), SCRAM_SHA_256);
        match access {
            Access::Revoked => request.deletions.push(ScramCredentialDeletion { name, mechanism }),
            Access::Granted => request.upsertions.push(ScramCredentialUpsertion {
                name,
                mechanism,
                iterations: 4_096,
                salt: Bytes::from_static(&[1; 16]),
                salted_password: Bytes::from_static(&[2; 32]),
            }),
        }
        match check_error_code(
            first_entry(self.wire.call_any_broker(&request, 0).await?.results)?.error_code,
        ) {
            Err(RequestError::Refused(ErrorCode::ResourceNotFound)) => Ok(()),
            result => result,
        }
    }

    async fn change_quota(&mut self, user: &str, access: Access) -> Result<(), RequestError> {
        let entity =
            vec![EntityData { entity_type: "user".into(), entity_name: Some(user.into()) }];
        let ops = vec![OpData {
            key: "request_percentage".into(),
            value: 12.3,
            remove: access == Access::Revoked,
        }];
        let request = AlterClientQuotasRequest {
            entries: vec![EntryData { entity, ops }],
            validate_only: false,
        };
        check_error_code(
            first_entry(self.wire.call_any_broker(&request, 1).await?.entries)?.error_code,
        )
    }
}
