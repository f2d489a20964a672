//! The key, value and headers of a record, from Python objects to what the client appends.

use std::borrow::Cow;

use headwater_client::ProduceRecord;
use headwater_record::RecordHeader;
use pyo3::prelude::*;

use crate::convert::bytes_like::{OwnedHeaders, headers, key_bytes, value_bytes};
use crate::convert::size_limit::SizeLimit;

/// One record's arguments after serialization.
pub(super) struct RecordArguments<'a> {
    key: Option<Cow<'a, [u8]>>,
    value: Option<Cow<'a, [u8]>>,
    headers: OwnedHeaders,
    partition: Option<i32>,
    timestamp: Option<i64>,
}

impl<'a> RecordArguments<'a> {
    #[inline(always)]
    pub(super) fn new(
        key: Option<&'a Bound<'_, PyAny>>,
        value: Option<&'a Bound<'_, PyAny>>,
        of: Option<&Bound<'_, PyAny>>,
        partition: Option<i32>,
        timestamp: Option<i64>,
        limit: SizeLimit<'_>,
    ) -> PyResult<Self> {
        Ok(Self {
            key: key.map(|key| key_bytes(key, limit)).transpose()?.flatten(),
            value: value.map(|value| value_bytes(value, limit)).transpose()?.flatten(),
            headers: headers(of, limit)?,
            partition,
            timestamp,
        })
    }

    pub(super) fn into_owned(self) -> RecordArguments<'static> {
        let Self { key, value, headers, partition, timestamp } = self;
        let key = key.map(|key| key.into_owned().into());
        let value = value.map(|value| value.into_owned().into());
        RecordArguments { key, value, headers, partition, timestamp }
    }

    pub(super) fn borrow_headers(&self) -> Vec<RecordHeader<'_>> {
        self.headers
            .iter()
            .map(|(key, value)| RecordHeader { key: key.as_bytes(), value: value.as_deref() })
            .collect()
    }

    pub(super) fn record<'b>(
        &'b self,
        headers: &'b [RecordHeader<'b>],
        token: Option<u64>,
    ) -> ProduceRecord<'b> {
        ProduceRecord {
            partition: self.partition,
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
            token,
        }
    }
}
