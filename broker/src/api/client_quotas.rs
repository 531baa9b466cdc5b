//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use std::collections::BTreeMap;

use kafka::messages::alter_client_quotas::{
    EntryData as Alteration, ResponseEntityData, ResponseEntryData,
};
use kafka::messages::describe_client_quotas::{ComponentData, EntityData, EntryData, ValueData};
use kafka::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
};
use kafka::{ErrorCode, Str};
use metadata::Command;
use metadata::control::AlterClientQuota;
use security::{QuotaEntity, QuotaError, QuotaKey, QuotaValues, Rate};

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::forward_valid;

/// The match types of a filter component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

pub(super) async fn describe(
    context: RequestContext,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let image = context.broker.image();
    let entries = check_filter(&request.components).map(|()| {
        let found = image.quotas.iter().filter(|(entity, _)| matches(&request, entity));
        found.map(|(entity, values)| to_entry_data(entity, values)).collect()
    });
    let (error_code, error_message) = error_fields(&entries);
    DescribeClientQuotasResponse {
        error_code,
        error_message,
        entries: entries.ok(),
        ..Default::default()
    }
}

fn check_filter(components: &[ComponentData]) -> Result<(), ApiError> {
    for ComponentData { entity_type, match_type, r#match } in components {
        if !entity_type.is_empty() && QuotaEntity::from_parts([(&**entity_type, None)]).is_err() {
            return Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                QuotaError::Entity.to_string(),
            ));
        }
        if !matches!((*match_type, r#match), (EXACT, Some(_)) | (DEFAULT | ANY, None)) {
            return Err(ApiError::invalid_request(
                "expected match type 0 with a name, or 1 or 2 without a name",
            ));
        }
    }
    if !components.is_empty() {
        QuotaEntity::from_parts(components.iter().map(|it| (&*it.entity_type, None)))?;
    }
    Ok(())
}

fn matches(filter: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let parts = entity.parts();
    let has = |wanted: &ComponentData| {
        parts.iter().any(|(kind, name)| {
            **kind == *wanted.entity_type
                && (wanted.match_type == ANY || *name == wanted.r#match.as_deref())
        })
    };
    filter.components.iter().all(has) && (!filter.strict || parts.len() == filter.components.len())
}

fn to_entry_data(entity: &QuotaEntity, values: &QuotaValues) -> EntryData {
    let parts = entity.parts().into_iter();
    EntryData {
        entity: parts
            .map(|(kind, name)| EntityData {
                entity_type: kind.into(),
                entity_name: name.map(Str::from),
            })
            .collect(),
        values: values
            .iter()
            .map(|(key, rate)| ValueData { key: key.name().into(), value: rate.get() })
            .collect(),
    }
}

pub(super) async fn alter(
    context: RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut counts: BTreeMap<QuotaEntity, usize> = BTreeMap::new();
    request
        .entries
        .iter()
        .flat_map(parse_entity)
        .for_each(|it| *counts.entry(it).or_default() += 1);
    let command = |alteration: &Alteration| {
        let entity = parse_entity(alteration)?;
        if counts[&entity] > 1 {
            return Err(ApiError::invalid_request("the request names this entity more than once"));
        }
        let changes = parse_changes(&entity, alteration)?;
        Ok(Command::AlterClientQuota(AlterClientQuota {
            entity,
            changes,
            validate_only: request.validate_only,
        }))
    };
    let commands = request.entries.iter().map(command).collect();
    let outcomes = forward_valid(&context, commands).await;
    let entries =
        request.entries.iter().zip(outcomes).map(|(it, outcome)| alteration_result(it, outcome));
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

fn parse_entity(alteration: &Alteration) -> Result<QuotaEntity, QuotaError> {
    QuotaEntity::from_parts(
        alteration.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref())),
    )
}

fn parse_changes(
    entity: &QuotaEntity,
    alteration: &Alteration,
) -> Result<BTreeMap<QuotaKey, Option<Rate>>, ApiError> {
    let mut changes = BTreeMap::new();
    for operation in &alteration.ops {
        let key: QuotaKey = match operation.key.parse() {
            Err(_) if operation.remove => continue,
            parsed => parsed?,
        };
        let rate = (!operation.remove).then(|| Rate::new(operation.value)).transpose()?;
        rate.map_or(Ok(()), |rate| entity.validate(key, rate))?;
        if changes.insert(key, rate).is_some() {
            return Err(ApiError::invalid_request(format!("{key} is listed more than once")));
        }
    }
    Ok(changes)
}

pub(super) fn alteration_result(
    alteration: &Alteration,
    outcome: Result<(), ApiError>,
) -> ResponseEntryData {
    let (error_code, error_message) = error_fields(&outcome);
    let entity = alteration.entity.iter().map(|it| ResponseEntityData {
        entity_type: it.entity_type.clone(),
        entity_name: it.entity_name.clone(),
    });
    ResponseEntryData { error_code, error_message, entity: entity.collect() }
}

impl From<QuotaError> for ApiError {
    fn from(error: QuotaError) -> Self {
        Self::invalid_request(error.to_string())
    }
}
