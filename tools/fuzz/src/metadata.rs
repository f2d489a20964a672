//! Fuzz targets for cluster metadata: single record batches and snapshots, and a metadata directory.

use headwater_controller::{Controller, ControllerOptions};
use headwater_env::sim;

use crate::log_files::write;
use crate::{Feed, checksums};

const FILES_MAX: usize = 6;

/// Input: a flag, then a batch of records or a snapshot. Encoding the decoded value must yield the same bytes.
pub fn metadata_records(input: &[u8]) {
    let mut feed = Feed::new(input);
    if feed.u8() & 1 == 0 {
        headwater_controller::fuzzing::records(feed.rest());
    } else {
        let mut bytes = feed.rest().to_vec();
        checksums::fix_metadata_snapshot(&mut bytes);
        headwater_controller::fuzzing::snapshot(&bytes);
    }
}

/// Input: a flag, then files of a metadata directory. If it opens, it must open again with the same content.
pub fn metadata_log(input: &[u8]) {
    let mut feed = Feed::new(input);
    let fix_checksums = feed.u8() & 1 != 0;
    sim::run(1, |env| async move {
        let directory = seed_directory();
        env.disk().create_dir_all(&directory).expect("a new folder");
        for _ in 0..FILES_MAX {
            if feed.is_empty() {
                break;
            }
            let name = String::from_utf8_lossy(feed.chunk()).replace(['/', '\0'], "_");
            let mut bytes = feed.chunk().to_vec();
            match name.rsplit('.').next() {
                Some("log") if fix_checksums => checksums::fix_metadata_segment(&mut bytes),
                Some("snapshot") if fix_checksums => checksums::fix_metadata_snapshot(&mut bytes),
                Some("properties") if fix_checksums => checksums::fix_quorum_properties(&mut bytes),
                _ => {}
            }
            if !matches!(name.as_str(), "" | "." | "..") {
                write(&env, &directory.join(name), &bytes);
            }
        }
        let opened = Controller::open(env.clone().into(), directory.clone(), ControllerOptions::new(1)).await;
        let Ok(controller) = opened else { return };
        let image = controller.image();
        controller.shutdown().await;
        drop(controller);
        let again = Controller::open(env.into(), directory, ControllerOptions::new(1)).await;
        let again = again.unwrap_or_else(|error| panic!("a closed directory does not open again: {error}"));
        assert_eq!(again.image().topics, image.topics, "closed and opened again");
        assert_eq!(again.image().configs, image.configs, "closed and opened again");
        again.shutdown().await;
    });
}

pub(crate) fn seed_directory() -> std::path::PathBuf {
    std::path::PathBuf::from("/data").join(headwater_controller::METADATA_DIRECTORY)
}
