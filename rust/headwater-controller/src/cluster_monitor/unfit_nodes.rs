//! Takes work away from nodes that have a session, but hold up the others: it demotes brokers, and makes the leader of
//! the quorum hand over. [`demotions`] has the rules for slow disks and broken links.
//!
//! A silent broker loses its partitions in two steps:
//!
//! ```text
//!   last heartbeat ──2 s──▶ its lease ends ──1 s──▶ demoted ──6 s──▶ its session expires: fenced
//! ```
//!
//! A demotion can come early, because a wrong one costs little: every partition keeps enough replicas in sync, and
//! coordinators stay. A shorter session would not do: the sessions of healthy brokers would expire during each election.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{ClusterMonitor, MonitorState, log_failure, probe};
use crate::command::Command;
use crate::decide::demotions::{self, Reports};
use crate::image::MetadataImage;
use crate::records::Demotion;

/// How long a broker stays demoted after its links work again, so that it does not come and go.
const LINK_RECOVERY: Duration = Duration::from_secs(10);
/// How long a broken link with the leader must last before the other node is demoted. Meanwhile, the other voters may
/// report the same, and the leader hands over instead.
const LEADER_LINK_DELAY: Duration = Duration::from_secs(3);
/// How many reports in a row must blame the leader for a broken link before it hands over. One is not enough, because
/// the reports of other nodes may arrive later than its own. Together they must take less than [`LEADER_LINK_DELAY`].
const BLAMES_MIN: u32 = 3;
/// The pause between two attempts of an unfit leader to hand over.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(3);
/// How long a leader that is cut off tries to fence itself before it hands over.
const OWN_FENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest silence for which a broker is demoted.
const SILENCE_MIN: Duration = Duration::from_secs(3);

/// Returns after how long a silent broker is demoted.
fn silence_max(session_timeout: Duration) -> Duration {
    SILENCE_MIN.max(session_timeout / 3)
}

/// Returns for how long after it has sent an answered heartbeat a broker is neither fenced nor demoted for its silence.
pub fn lease_of_leaders(session_timeout: Duration) -> Duration {
    session_timeout.min(silence_max(session_timeout) * 2 / 3)
}

impl ClusterMonitor {
    /// Hands over the leadership of the quorum when this node is cut off, cannot fetch, or has a slow disk.
    pub(super) async fn hand_over_when_unfit(&self) {
        let mut blames = 0_u32;
        loop {
            self.liveness.reported.notified().await;
            let own_id = self.liveness.own_id;
            let is_cut_off = self.liveness.is_cut_off(&self.quorum);
            let reports = self.liveness.state().reports.clone();
            blames = if demotions::is_to_blame(own_id, &reports) { blames.saturating_add(1) } else { 0 };
            let is_unfit = blames >= BLAMES_MIN || reports.get(&own_id).is_some_and(|own| own.has_slow_disk);
            let gives_way = is_unfit && self.has_successor(&reports);
            if !is_cut_off && !gives_way {
                continue;
            }
            // A leader that is cut off fences its own broker first. Its successor would have to wait for the session to expire.
            let image = self.quorum.published().load();
            if is_cut_off
                && let Some(own) = image.brokers.get(own_id)
                && !own.is_fenced()
            {
                let fenced = self.fence(own_id, own.epoch, "its links with the other nodes are broken");
                let _ = timeout(OWN_FENCE_TIMEOUT, fenced).await;
            }
            tracing::info!(is_cut_off, "handing over the leadership of the metadata quorum");
            self.quorum.hand_over_leadership().await;
            sleep(HAND_OVER_INTERVAL).await;
        }
    }

    /// Returns whether another voter answers, and has a fast disk.
    fn has_successor(&self, reports: &Reports) -> bool {
        let own_id = self.liveness.own_id;
        let is_fit = |id: i32| id != own_id && reports.get(&id).is_some_and(|report| !report.has_slow_disk);
        self.quorum.members().values().any(|member| member.is_voter && is_fit(member.node_id))
    }

    /// Brings the list of demoted brokers up to date. Returns when the next broker may have been silent for too long.
    pub(super) async fn demote(&self, image: &MetadataImage, watch: &mut MonitorState) -> Option<Instant> {
        let mut reports = self.liveness.state().reports.clone();
        let earlier = image.brokers.demoted();
        let now = self.env.awake_now();
        let own_id = self.liveness.own_id;
        let is_broken = demotions::broken_links(&reports).iter().any(|link| link.contains(&own_id));
        if is_broken {
            watch.broken_since.get_or_insert(now);
        } else {
            watch.broken_since = None;
        }
        let is_lasting = watch.broken_since.is_some_and(|since| now >= since + LEADER_LINK_DELAY)
            && !self.liveness.is_cut_off(&self.quorum);
        reports.retain(|id, _| image.brokers.is_unfenced(*id));
        let mut demoted = demotions::choose((own_id, is_lasting), &reports, earlier);
        watch.demoted_at.extend(demoted.iter().map(|(id, _)| (*id, now)));
        // If another node turns out to be the cause of the broken links, the node that was demoted first returns at once,
        // because the ISRs now need it.
        let has_new_suspect =
            demoted.iter().any(|one| one.1 == Demotion::BrokenLink && !earlier.contains(one));
        let silent = self.only_silent_broker(image, &reports, watch).await;
        let (_, next_silence) = self.silent_brokers(image, &reports, watch);
        let stays = |(id, reason): &&(i32, Demotion)| {
            let confirmed_at = *watch.demoted_at.get(id).unwrap_or(&watch.began);
            let is_recovering =
                *reason == Demotion::BrokenLink && now < confirmed_at + LINK_RECOVERY && !has_new_suspect;
            // A node without a report stays demoted: its answer may only be late.
            image.brokers.is_unfenced(*id) && (is_recovering || !reports.contains_key(id))
        };
        demoted.extend(silent.map(|id| (id, Demotion::Silent)));
        demoted.extend(earlier.iter().filter(stays));
        // The first reason of each node counts.
        demoted.sort_by_key(|(id, _)| *id);
        demoted.dedup_by_key(|(id, _)| *id);
        if demoted != earlier {
            tracing::info!(?demoted, "changing the demoted brokers");
            log_failure(self.submit(Command::Demote(demoted)).await.map(drop));
        }
        next_silence
    }

    /// Returns a silent broker if all others run. If several have failed, each may have records that the others have
    /// lost, so they must leave the ISRs together, when they are fenced.
    async fn only_silent_broker(
        &self,
        image: &MetadataImage,
        reports: &Reports,
        watch: &MonitorState,
    ) -> Option<i32> {
        let find = || self.silent_brokers(image, reports, watch).0.first().copied();
        let silent = find().filter(|id| !image.brokers.demoted().contains(&(*id, Demotion::Silent)))?;
        let others =
            image.brokers.unfenced().filter(|one| ![silent, self.liveness.own_id].contains(&one.node_id));
        let answers = join_all(others.map(|broker| probe(&*self.transport, broker))).await;
        // A heartbeat may have renewed its lease meanwhile.
        let is_still_silent = find() == Some(silent);
        let others_run = answers.iter().all(|answer| *answer == Ok(true));
        (is_still_silent && others_run).then_some(silent)
    }

    /// Returns the brokers that send no heartbeats, and answer neither the quorum nor the questions about their health.
    /// Also returns when the next one may have been silent for long enough.
    fn silent_brokers(
        &self,
        image: &MetadataImage,
        reports: &Reports,
        watch: &MonitorState,
    ) -> (Vec<i32>, Option<Instant>) {
        let now = self.env.awake_now();
        let members = self.quorum.members();
        // By then, the leases that earlier leaders have granted are over.
        let earliest = watch.majority_since + lease_of_leaders(self.session_timeout);
        let heard_at = self.liveness.state().heard_at.clone();
        let silent_at = |id: &i32| {
            heard_at.get(id).map_or(earliest, |at| earliest.max(*at + silence_max(self.session_timeout)))
        };
        let answers = |id: &i32| {
            reports.contains_key(id) || members.values().any(|member| member.node_id == *id && member.answers)
        };
        let others =
            || image.brokers.unfenced().map(|one| one.node_id).filter(|id| *id != self.liveness.own_id);
        let silent = others().filter(|id| silent_at(id) <= now && !answers(id)).collect();
        (silent, others().map(|id| silent_at(&id)).filter(|at| *at > now).min())
    }
}
