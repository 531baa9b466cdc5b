//! Routes the requests of administrators to share groups.

use coordinator_state::ClusterMetadataView;

use crate::config::GroupType;
use crate::consumer::ModernGroup;
use crate::coordinator::Coordinator;
use crate::reply::{GroupError, Reply};
use crate::request::{DeleteShareOffsets, ResetShareOffsets};
use crate::{Name, ReplyToken};

impl Coordinator {
    pub(crate) fn describe_share_groups(
        &self,
        ids: &[Name],
        cluster: &dyn ClusterMetadataView,
    ) -> Reply {
        let describe =
            |id| Ok(self.modern_group(id, GroupType::Share)?.describe_share_group(cluster));
        Reply::DescribeShareGroups(ids.iter().map(|id| (id.clone(), describe(id))).collect())
    }

    /// Resets the start offsets of an empty group, which is created if it does not exist.
    pub(crate) fn reset_share_offsets(
        &mut self,
        token: ReplyToken,
        request: &ResetShareOffsets,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<(), GroupError> {
        let id = &request.group_id;
        if self.has_group(id) {
            self.modern_group(id, GroupType::Share)?.check_offsets_alterable()?;
        } else if self.has_reached_group_limit() {
            return Err(GroupError::GroupMaxSizeReached);
        } else {
            let config = &self.context.config;
            let group =
                ModernGroup::create_or_upgrade(id, GroupType::Share, None, config, cluster)?;
            self.modern_groups.insert(id.clone(), group);
        }
        self.update_modern_group(id, cluster, |it, _| {
            it.reset_share_offsets(cluster, token, request)
        });
        Ok(())
    }

    pub(crate) fn delete_share_offsets(
        &mut self,
        token: ReplyToken,
        request: &DeleteShareOffsets,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<(), GroupError> {
        let DeleteShareOffsets { group_id, topic_ids } = request;
        self.modern_group(group_id, GroupType::Share)?.check_offsets_alterable()?;
        self.update_modern_group(group_id, cluster, |group, _| {
            group.delete_share_offsets(cluster, token, topic_ids.as_ref());
        });
        Ok(())
    }
}
