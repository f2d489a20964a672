//! Faults that damage files of one node, and the check that the cluster has repaired it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use headwater_env::{OpenMode, crashsafe};
use headwater_log::OpenHints;
use headwater_log::verify::verify_partition;

use super::invariants::Violation;
use super::nodes::{DATA, Node, Nodes};
use super::{one_in, pick};

/// Kills the broker, and flips a bit in a sealed segment. In the newest one, a later power failure would make the damage
/// look like an incomplete write.
pub(super) async fn flip_bit(node: &mut Node, downtime: Duration) {
    node.kill(downtime).await;
    if let Some(path) = choose_segment(node, false) {
        flip_bit_of(node, &path);
    }
}

/// Kills the broker, and removes or changes all transaction indexes. It can rebuild them without another node.
pub(super) async fn damage_transaction_indexes(node: &mut Node, downtime: Duration) {
    node.kill(downtime).await;
    let list = |folder: PathBuf| {
        let entries = node.env.disk().read_dir(&folder).unwrap_or_default();
        entries.into_iter().map(move |entry| folder.join(entry.name))
    };
    for path in list(DATA.into()).flat_map(list).filter(|path| path.extension() == Some("txnindex".as_ref()))
    {
        if one_in(&node.env, 2) {
            flip_bit_of(node, &path);
        } else {
            let _ = crashsafe::remove_file_durably(node.env.disk(), &path);
        }
    }
}

fn flip_bit_of(node: &Node, path: &Path) {
    let Ok(file) = node.env.disk().open(path, OpenMode::ReadWrite) else { return };
    let position = node.env.random_below(file.len().unwrap().max(1));
    let mut byte = [0];
    tracing::info!(path = %path.display(), position, "flipping a bit");
    // Another fault of the disk may prevent this one.
    let _ = file
        .read_exact_at(&mut byte, position)
        .and_then(|()| file.write_all_at(&[byte[0] ^ (1 << node.env.random_below(8))], position));
}

/// Removes the file of a segment, while the broker runs or after killing it.
pub(super) async fn remove_segment(node: &mut Node, downtime: Duration) {
    if node.env.random_below(2) == 0 {
        node.kill(downtime).await;
    }
    if let Some(path) = choose_segment(node, true) {
        tracing::info!(path = %path.display(), "removing a segment");
        let _ = crashsafe::remove_file_durably(node.env.disk(), &path);
    }
}

/// Returns a segment with records that the node knows it should have.
fn choose_segment(node: &Node, includes_newest: bool) -> Option<PathBuf> {
    let disk = node.env.disk();
    let mut segments = Vec::new();
    for folder in disk.read_dir(DATA.as_ref()).ok()?.into_iter().filter(|entry| entry.is_dir) {
        let folder = PathBuf::from(DATA).join(folder.name);
        let names: Vec<String> = disk.read_dir(&folder).ok()?.into_iter().map(|entry| entry.name).collect();
        let last = |name: &String| name.strip_suffix(".segments")?.rsplit('-').next()?.parse::<i64>().ok();
        let Some(last) = names.iter().find_map(last) else { continue };
        let bases =
            names.iter().filter_map(|name| Some((name, name.strip_suffix(".log")?.parse::<i64>().ok()?)));
        let known = bases.filter(|(_, base)| *base < last + i64::from(includes_newest));
        segments.extend(known.map(|(name, _)| folder.join(name)));
    }
    segments.retain(|path| {
        disk.open(path, OpenMode::Read).and_then(|file| file.len()).is_ok_and(|length| length > 0)
    });
    let paths: Vec<&PathBuf> = segments.iter().collect();
    (!paths.is_empty()).then(|| pick(&node.env, &paths).clone())
}

/// Checks that no damage remains, also where no client reads.
pub(super) fn check_nothing_is_damaged(nodes: &Nodes) -> Result<(), Violation> {
    for state in nodes.observe() {
        let Some(node) = nodes.all.iter().find(|node| node.id == state.id) else { continue };
        for log in state.replicas.iter().map(|replica| &replica.log) {
            let hints = OpenHints {
                recovery_point: log.recovery_point(),
                log_start: log.log_start(),
                ..OpenHints::default()
            };
            // The simulated scanner can hold a file for a while, so the caller tries again.
            let report = verify_partition(node.env.disk(), log.folder(), hints)
                .map_err(|error| format!("cannot verify node {}: {error}", node.id))?;
            if !report.has_no_errors() || !log.damage().is_empty() {
                return Err(format!("node {} is damaged: {:?} {:?}", node.id, report.findings, log.damage()));
            }
        }
    }
    Ok(())
}
