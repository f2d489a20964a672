//! After a quiet period, all nodes are active, all replicas are in sync, and no transaction is open.

use headwater_log::Progress;

use super::{NodeState, Nodes, Violation, id_of};

pub(crate) fn check_nothing_lags(nodes: &Nodes) -> Result<(), Violation> {
    if let Some(node) = nodes.all.iter().find(|node| !node.is_running()) {
        return Err(format!("node {} is not running", node.id));
    }
    let nodes: Vec<NodeState> = nodes.observe().collect();
    let image = nodes.iter().map(|node| &node.image).max_by_key(|image| image.index).unwrap();
    if let Some(node) =
        nodes.iter().find(|node| node.image.index < image.index || !image.brokers.is_active(node.id))
    {
        return Err(format!("node {} is fenced or has old metadata", node.id));
    }
    let mut lagging = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let logs = nodes.iter().flat_map(|node| &node.replicas).map(|replica| &replica.log);
            let logs: Vec<Progress> =
                logs.filter(|log| id_of(log) == (topic.id, index)).map(|log| log.progress()).collect();
            let end = logs.iter().map(|log| log.log_end).max();
            let is_stable = !partition.is_reassigned()
                && partition.isr.contains(&partition.leader)
                && [partition.isr.len(), logs.len()] == [partition.replicas.len(); 2]
                && logs.iter().all(|log| Some(log.last_stable) == end);
            if !is_stable {
                lagging.push(format!("{}-{index} lags: {partition:?}, {logs:?}", topic.name));
            }
        }
    }
    if lagging.is_empty() { Ok(()) } else { Err(lagging.join("\n")) }
}
