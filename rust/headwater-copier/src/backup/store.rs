//! Reports the outages of a bucket to the job, which shows them in its progress and decides how long to retry.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_bucket::{Answer, Backup, Bucket, Entry, Error};

use crate::job::Job;

pub(crate) fn open(bucket: Arc<dyn Bucket>, job: &Job) -> Backup {
    Backup::new(job.env(), Arc::new(Watched { bucket, job: job.clone() }), Duration::MAX)
}

struct Watched {
    bucket: Arc<dyn Bucket>,
    job: Job,
}

impl Watched {
    fn watch<'a, T: 'a>(&'a self, request: Answer<'a, T>) -> Answer<'a, T> {
        Box::pin(async move {
            let answer = request.await;
            if let Err(outage @ Error::Unavailable(text)) = &answer {
                self.job.blocked("bucket", outage.clone().into()).map_err(|_| Error::Failed(text.clone()))?;
            } else {
                self.job.unblocked("bucket");
            }
            answer
        })
    }
}

impl Bucket for Watched {
    fn location(&self) -> &str {
        self.bucket.location()
    }

    fn create<'a>(&'a self, key: &'a str, parts: &'a [Bytes]) -> Answer<'a, ()> {
        self.watch(self.bucket.create(key, parts))
    }

    fn read<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> Answer<'a, Bytes> {
        self.watch(self.bucket.read(key, range))
    }

    fn list<'a>(&'a self, folder: &'a str, after: &'a str) -> Answer<'a, Vec<Entry>> {
        self.watch(self.bucket.list(folder, after))
    }

    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()> {
        self.watch(self.bucket.delete(key))
    }
}
