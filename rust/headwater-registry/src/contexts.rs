//! Notices a schema id that means different schemas in the contexts of a registry.
//!
//! A registry finds the context of an id by the subject of its topic. If no such subject has the id, as when subjects
//! are named after record types, it answers from the default context, whichever one the producer has used.

use headwater_error::Explain;
use serde_json::Value;

use crate::error::{Code, Result};
use crate::names::split_context;
use crate::{Registry, Request};

impl Registry {
    /// Fails if `subject` has not chosen the `answer` for `id`, and another context has a different schema.
    pub(crate) async fn check_context(&self, id: &str, subject: &str, answer: &Value) -> Result<()> {
        let is_subject = |name: &Value| name.as_str().is_some_and(|name| split_context(name).1 == subject);
        if self.0.names_context() || is_subject(&answer["subject"]) {
            return Ok(());
        }
        let listed = self.if_answered(Request::new("GET", &["contexts"])).await?;
        let names = listed.as_array().into_iter().flatten().filter_map(Value::as_str);
        let contexts: Vec<_> = names.map(|name| name.trim_matches(':')).filter(|name| *name != ".").collect();
        if contexts.is_empty() {
            return Ok(());
        }
        // Older registries do not name the subject in their answer.
        let request = Request::new("GET", &["schemas", "ids", id, "subjects"]).with_flag("deleted", true);
        let subjects = self.if_answered(request.with_subject(subject)).await?;
        if subjects.as_array().is_some_and(|subjects| subjects.iter().any(is_subject)) {
            return Ok(());
        }
        for context in contexts {
            let request = Request::new("GET", &["schemas", "ids", id]).with_subject(&format!(":{context}:"));
            let other = self.if_answered(request).await?;
            if other["schema"].is_string() && other["schema"] != answer["schema"] {
                let problem = format!(
                    "this id has another schema in the context `{context}`, and no subject `{subject}` has it"
                );
                return Code::InvalidSubject.fail(problem.with_hint(&format!(
                    "give the URL of the registry with `/contexts/{context}` at its end, or with `/contexts/:.:` \
                     for the default context"
                )));
            }
        }
        Ok(())
    }

    /// Returns null if the registry lacks the call or the thing, or denies it.
    async fn if_answered(&self, request: Request) -> Result<Value> {
        match self.call(request).await {
            Err(error) if matches!(error.status(), 400 | 403..=405 | 422 | 501) => Ok(Value::Null),
            answer => answer,
        }
    }
}
