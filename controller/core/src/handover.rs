//! Giving leadership away: before this controller stops, and when brokers reach another one only.
//!
//! A controller whose links to all brokers are down keeps its quorum, and would lead for ever without being
//! of use to anybody. It cannot tell this from brokers that are all gone. The other controllers can:
//! brokers that hear nothing ask all of them who is active. So leadership goes only to a controller that
//! brokers have asked, and stays where it is while no broker lives.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{info, warn};

use grpc::DescribeQuorumRequest;
use metadata::{ControllerId, Leadership};
use mutants::Mutant;

use crate::heartbeat::Heartbeats;
use crate::peers::Peers;
use crate::quorum::StoreError;

/// How long this controller waits for its successor.
const DEADLINE: Duration = Duration::from_secs(2);
/// How long another controller has to say whether brokers have asked it.
const ASK_DEADLINE: Duration = Duration::from_secs(1);

pub(crate) struct Handover {
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) peers: Peers,
}

impl Handover {
    /// For a controller that stops. Does nothing if it does not lead, or is alone.
    pub(crate) async fn leave(&self) {
        if self.leads() && !self.peers.others().is_empty() {
            self.transfer(None).await;
        }
    }

    /// Hands leadership over whenever this controller hears no broker and another one does. Never ends;
    /// it is safe to drop it at any time.
    pub(crate) async fn follow(&self, heartbeats: &Heartbeats) -> ! {
        loop {
            heartbeats.all_silent().await;
            if self.leads()
                && !mutants::active(Mutant::ControlWithoutBrokers)
                && let Some(heir) = self.sought_by_brokers().await
            {
                warn!(
                    "No broker heartbeats received; transferring leadership to controller {heir}"
                );
                self.transfer(Some(heir)).await;
            }
        }
    }

    fn leads(&self) -> bool {
        self.leadership.borrow().leader == Some(self.peers.me)
    }

    /// A controller that brokers have asked who is active.
    async fn sought_by_brokers(&self) -> Option<ControllerId> {
        let mut asked = JoinSet::new();
        for id in self.peers.others() {
            let peers = self.peers.clone();
            asked.spawn(async move {
                let mut client = peers.connect(id).await.ok()?;
                let mut request = tonic::Request::new(DescribeQuorumRequest {
                    cluster_id: peers.cluster_id.to_string(),
                    ..Default::default()
                });
                request.set_timeout(ASK_DEADLINE);
                let reply = client.describe_quorum(request).await.ok()?.into_inner();
                reply.sought_by_brokers.then_some(id)
            });
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Some(id)) = answer {
                return Some(id);
            }
        }
        None
    }

    async fn transfer(&self, to: Option<ControllerId>) {
        let mut leadership = self.leadership.clone();
        let moved = timeout(DEADLINE, async {
            self.peers.quorum.transfer_leadership(to).await?;
            let another = |it: &Leadership| it.leader.is_some_and(|leader| leader != self.peers.me);
            leadership.wait_for(another).await.ok();
            Ok::<_, StoreError>(leadership.borrow().leader)
        });
        match moved.await {
            Ok(Ok(Some(leader))) => info!("Transferred leadership to controller {leader}"),
            Ok(Ok(None)) => {}
            Ok(Err(reason)) => warn!("Leadership transfer failed: {reason}"),
            Err(_) => warn!("Leadership transfer timed out after {DEADLINE:?}"),
        }
    }
}
