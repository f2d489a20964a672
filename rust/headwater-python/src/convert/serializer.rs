//! Calls serializers and deserializers: functions of one argument, or those of confluent-kafka, which also take the
//! topic and the headers.

use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};

use crate::convert::config::take_callable;

/// A serializer or a deserializer.
pub(crate) struct Serializer {
    pub(crate) function: Py<PyAny>,
    /// `key` or `value`.
    part: &'static str,
    /// confluent-kafka's class `SerializationContext`, if the function needs one.
    context: Option<Py<PyAny>>,
}

impl Serializer {
    /// Takes an argument such as `key_serializer` out of `config`.
    pub(crate) fn take(config: Option<&Bound<'_, PyDict>>, name: &'static str) -> PyResult<Option<Self>> {
        let Some((config, function)) = config.zip(take_callable(config, name)?) else { return Ok(None) };
        let py = config.py();
        let mut context = None;
        if let Ok(module) = py.import("sys")?.getattr("modules")?.get_item("confluent_kafka.serialization") {
            for class in ["Serializer", "Deserializer"] {
                if function.bind(py).is_instance(&module.getattr(class)?)? {
                    context = Some(module.getattr("SerializationContext")?.unbind());
                }
            }
        }
        Ok(Some(Self { function, part: name.split('_').next().unwrap_or(name), context }))
    }

    /// Calls the function. It may add to the list that `headers` returns.
    pub(crate) fn call<'py>(
        &self,
        argument: Bound<'py, PyAny>,
        topic: &Bound<'py, PyString>,
        headers: impl FnOnce() -> PyResult<Bound<'py, PyList>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let function = self.function.bind(topic.py());
        match &self.context {
            None => function.call1((argument,)),
            Some(class) => {
                function.call1((argument, class.call1(topic.py(), (topic, self.part, headers()?))?))
            }
        }
    }
}
