//! `janus mirror acls`.

use anyhow::{Context, Result};
use mirror::Selection;
use security::{AclBinding, AclFilter};
use serde_json::json;
use util::words::{count_with_noun, list};

use super::{Part, Source};
use crate::arguments::GlobalOptions;
use crate::commands::{acls, users};

pub(super) async fn copy(
    common: &GlobalOptions,
    part: &Part,
    source: &Source,
    groups: &Selection,
) -> Result<()> {
    let (output, admin) = (common.output(), part.admin(common)?);
    let (source, mut target) = (source.read(&output)?, common.connect().await?);
    let theirs =
        async { common.connect_to(&source).await?.describe_acls(&AclFilter::default()).await };
    let theirs = theirs.await.context("the source")?;
    let own = target.describe_acls(&AclFilter::default()).await.context("the target")?;
    let plan = admin.plan_acls(&source, groups, &theirs, &own).await?;
    let mut missing_users = plan.users;
    for known in users::list(&mut target).await? {
        missing_users.remove(&known.user);
    }
    let lines = |acls: &[AclBinding]| String::from_iter(acls.iter().map(|it| format!("\n  {it}")));
    let added = count_with_noun(plan.missing.len(), "ACL");
    if !plan.missing.is_empty() {
        part.confirm(&format!("The target lacks:{}\nAdd {added}?", lines(&plan.missing)))?;
        target.create_acls(&plan.missing).await?;
    }
    let encode = |acls: &[AclBinding]| Vec::from_iter(acls.iter().map(acls::acl_json));
    let document = json!({
        "added": encode(&plan.missing),
        "extra": encode(&plan.extra),
        "not_copied": encode(&plan.not_copied),
        "missing_users": missing_users,
    });
    Ok(output.print_json_or_message(&document, || {
        let mut text = format!("added {added}{}", lines(&plan.missing));
        for (title, acls) in [
            ("only the target has these, and keeps them:", &plan.extra),
            ("these are not for topics or groups; add those that you need with `janus acls add`:", &plan.not_copied),
        ] {
            text.extend((!acls.is_empty()).then(|| format!("\n{title}{}", lines(acls))));
        }
        if !missing_users.is_empty() {
            text += &format!("\nthese users have no SCRAM credentials in the target: {}", list(&missing_users));
        }
        text
    })?)
}
