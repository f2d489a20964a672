//! The server under test, and a new topic for each test.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use headwater_client::admin::NewTopic;
use headwater_client::{Admin, AdminConfig, Bootstrap, Consumer, ConsumerConfig, Producer, ProducerConfig};
use headwater_env::Env;

static TOPICS: AtomicU32 = AtomicU32::new(0);

pub(crate) struct Server {
    pub(crate) bootstrap: Bootstrap,
    pub(crate) env: Env,
}

/// Returns the server, or `None` after a message on standard error.
pub(crate) fn server() -> Option<Server> {
    let Ok(address) = std::env::var("HEADWATER_TEST_BOOTSTRAP") else {
        eprintln!("skipped: HEADWATER_TEST_BOOTSTRAP is not set");
        return None;
    };
    Some(Server { bootstrap: Bootstrap::parse(&address).unwrap(), env: Env::real() })
}

impl Server {
    pub(crate) fn admin(&self) -> Admin {
        Admin::new(self.env.clone(), self.bootstrap.clone(), AdminConfig::default()).unwrap()
    }

    pub(crate) fn producer(&self, settings: &[(&str, &str)]) -> Producer {
        let config = ProducerConfig::from_pairs(settings.iter().copied()).unwrap();
        Producer::new(self.env.clone(), self.bootstrap.clone(), config).unwrap()
    }

    pub(crate) fn consumer(&self, settings: &[(&str, &str)]) -> Consumer {
        let config = ConsumerConfig::from_pairs(settings.iter().copied()).unwrap();
        Consumer::new(self.env.clone(), self.bootstrap.clone(), config).unwrap()
    }

    /// Creates a topic with a name that is unique to this run.
    pub(crate) async fn topic(&self, stem: &str, partitions: i32) -> String {
        let name = unique(stem);
        let topic = NewTopic { name: name.clone(), partitions: Some(partitions), ..Default::default() };
        let created = self.admin().create_topics(&[topic], false).await.unwrap();
        created[&name].as_ref().unwrap();
        name
    }
}

/// Returns a name that no other test or run uses. A process id would not do: ids are reused while a server keeps its
/// topics.
pub(crate) fn unique(stem: &str) -> String {
    static RUN: LazyLock<u64> = LazyLock::new(|| RandomState::new().build_hasher().finish());
    let count = TOPICS.fetch_add(1, Ordering::Relaxed);
    format!("{stem}-{:016x}-{count}", *RUN)
}
