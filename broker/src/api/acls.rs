//! DescribeAcls, CreateAcls and DeleteAcls.

use kafka::messages::create_acls::{AclCreation, AclCreationResult};
use kafka::messages::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka::messages::describe_acls::{AclDescription, DescribeAclsResource};
use kafka::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use kafka::{ErrorCode, Str};
use metadata::control::validate_new_acl;
use metadata::{ClusterImage, Command};
use security::{
    AclBinding, AclEntry, AclError, AclFilter, InvalidPrincipal, Operation, PatternFilter,
    PatternType, Permission, ResourcePattern, ResourceType,
};

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{CHANGES_MAX, DEFAULT_TIMEOUT, catch_up_and_load_image, forward};

/// The size limit for the ACLs of one request, which go to the controller in one gRPC message.
const COMMAND_BYTES_MAX: usize = 3 << 20;

pub(super) async fn describe_acls(
    context: RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let found = check_authorizer_configured(&context, "No Authorizer is configured on the broker")
        .and_then(|()| {
            let filter = parse_filter(&DeleteAclsFilter {
                resource_type_filter: request.resource_type_filter,
                resource_name_filter: request.resource_name_filter,
                pattern_type_filter: request.pattern_type_filter,
                principal_filter: request.principal_filter,
                host_filter: request.host_filter,
                operation: request.operation,
                permission_type: request.permission_type,
            })?;
            Ok(context.broker.image().acls.find(&filter))
        });
    let (error_code, error_message) = error_fields(&found);
    let resources = found
        .unwrap_or_default()
        .chunk_by(|a, b| a.pattern == b.pattern)
        .map(describe_resource)
        .collect();
    DescribeAclsResponse { error_code, error_message, resources, ..Default::default() }
}

pub(super) async fn create_acls(
    context: RequestContext,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let enabled = check_authorizer_configured(&context, "No Authorizer is configured.");
    let parsed: Vec<_> = request
        .creations
        .iter()
        .map(|it| enabled.clone().and_then(|()| parse_new_binding(&context.broker.image(), it)))
        .collect();
    let created = submit_acl_changes(
        &context,
        Command::CreateAcls,
        parsed.iter().flatten().cloned().collect(),
    )
    .await;
    let results = parsed.into_iter().map(|acl| {
        let (error_code, error_message) = error_fields(&acl.and(created.clone()));
        AclCreationResult { error_code, error_message }
    });
    CreateAclsResponse { results: results.collect(), ..Default::default() }
}

pub(super) async fn delete_acls(
    context: RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let deleted = delete_matching_acls(&context, &request.filters).await;
    let results = deleted
        .unwrap_or_else(|error| vec![Err(error); request.filters.len()])
        .into_iter()
        .map(|acls| {
            let (error_code, error_message) = error_fields(&acls);
            let matching_acls = acls.iter().flatten().map(to_matching_acl).collect();
            DeleteAclsFilterResult { error_code, error_message, matching_acls }
        });
    DeleteAclsResponse { filter_results: results.collect(), ..Default::default() }
}

/// Deletes the ACLs that match `filters`. Returns the deleted ACLs, or an error, for each filter.
async fn delete_matching_acls(
    context: &RequestContext,
    filters: &[DeleteAclsFilter],
) -> Result<Vec<Result<Vec<AclBinding>, ApiError>>, ApiError> {
    check_authorizer_configured(context, "No Authorizer is configured.")?;
    let image = catch_up_and_load_image(context).await?;
    let (mut results, mut all) = (Vec::new(), Vec::new());
    for requested in filters {
        let found = parse_filter(requested).map(|it| image.acls.find(&it)).map_err(ApiError::from);
        all.extend(found.iter().flatten().cloned());
        if all.len() > CHANGES_MAX {
            return Err(too_large_error());
        }
        results.push(found);
        // Yield between filters, because each may scan all ACLs.
        tokio::task::coop::consume_budget().await;
    }
    submit_acl_changes(context, Command::DeleteAcls, all).await?;
    Ok(results)
}

async fn submit_acl_changes(
    context: &RequestContext,
    command: fn(Vec<AclBinding>) -> Command,
    acls: Vec<AclBinding>,
) -> Result<(), ApiError> {
    let bytes: usize = acls.iter().flat_map(AclBinding::string_fields).map(str::len).sum();
    if acls.len() > CHANGES_MAX || bytes > COMMAND_BYTES_MAX {
        return Err(too_large_error());
    }
    let command = (!acls.is_empty()).then(|| command(acls));
    forward(context, command.as_slice(), DEFAULT_TIMEOUT)
        .await
        .into_iter()
        .try_for_each(|it| it.map(drop))
}

fn too_large_error() -> ApiError {
    ApiError::invalid_request(format!(
        "one request can change at most {CHANGES_MAX} ACLs of {COMMAND_BYTES_MAX} bytes in total; send several requests"
    ))
}

fn check_authorizer_configured(context: &RequestContext, message: &str) -> Result<(), ApiError> {
    match context.broker.access.configured_authorizer() {
        Some(_) => Ok(()),
        None => Err(ApiError::new(ErrorCode::SecurityDisabled, message)),
    }
}

fn parse_new_binding(image: &ClusterImage, creation: &AclCreation) -> Result<AclBinding, ApiError> {
    let pattern = ResourcePattern::new(
        ResourceType::from_code(creation.resource_type)?,
        PatternType::from_code(creation.resource_pattern_type)?,
        &creation.resource_name,
    );
    let invalid = |error: InvalidPrincipal| ApiError::invalid_request(error.to_string());
    let entry = AclEntry {
        principal: creation.principal.parse().map_err(invalid)?,
        host: (&*creation.host).into(),
        operation: Operation::from_code(creation.operation)?,
        permission: Permission::from_code(creation.permission_type)?,
    };
    let acl = AclBinding { pattern, entry };
    validate_new_acl(image, &acl)?;
    Ok(acl)
}

fn parse_filter(filter: &DeleteAclsFilter) -> Result<AclFilter, AclError> {
    let code = |code: i8| (code != AclFilter::ANY).then_some(code);
    let text = |text: &Option<Str>| text.as_deref().map(str::to_owned);
    Ok(AclFilter {
        resource_type: code(filter.resource_type_filter)
            .map(ResourceType::from_code)
            .transpose()?,
        pattern_type: PatternFilter::from_code(filter.pattern_type_filter)?,
        name: text(&filter.resource_name_filter),
        principal: text(&filter.principal_filter),
        host: text(&filter.host_filter),
        operation: code(filter.operation).map(Operation::from_code).transpose()?,
        permission: code(filter.permission_type).map(Permission::from_code).transpose()?,
    })
}

/// Describes ACLs that all have the same resource pattern.
fn describe_resource(acls: &[AclBinding]) -> DescribeAclsResource {
    let describe = |AclBinding { entry, .. }: &AclBinding| AclDescription {
        principal: entry.principal.as_str().into(),
        host: (&*entry.host).into(),
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
    };
    let pattern = &acls[0].pattern;
    DescribeAclsResource {
        resource_type: pattern.resource_type.code(),
        resource_name: (&*pattern.name).into(),
        pattern_type: pattern.pattern_type.code(),
        acls: acls.iter().map(describe).collect(),
    }
}

fn to_matching_acl(acl: &AclBinding) -> DeleteAclsMatchingAcl {
    let [resource_name, principal, host] = acl.string_fields().map(Str::from);
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.pattern.resource_type.code(),
        resource_name,
        pattern_type: acl.pattern.pattern_type.code(),
        principal,
        host,
        operation: acl.entry.operation.code(),
        permission_type: acl.entry.permission.code(),
    }
}

impl From<AclError> for ApiError {
    fn from(error: AclError) -> Self {
        Self::invalid_request(error.to_string())
    }
}
