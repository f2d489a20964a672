//! Lasting conditions on this node that an operator should know about. `headwater cluster status` shows them.

use std::collections::BTreeMap;

use headwater_env::sync::Mutex;

/// The current problems of one node, each under the name of its subject, such as `damage in orders-0`.
#[derive(Default)]
pub(crate) struct Problems {
    messages: Mutex<BTreeMap<String, String>>,
}

impl Problems {
    /// Records a problem, and logs it unless it is already known. The message says what is wrong and what to do.
    pub(crate) fn report(&self, subject: String, message: String) {
        if self.messages.lock().insert(subject, message.clone()).as_ref() != Some(&message) {
            tracing::error!("{message}");
        }
    }

    /// Removes the problem of `subject`, if there is one.
    pub(crate) fn clear(&self, subject: &str) {
        self.messages.lock().remove(subject);
    }

    /// Returns the messages, sorted by subject.
    pub(crate) fn messages(&self) -> Vec<String> {
        self.messages.lock().values().cloned().collect()
    }
}
