//! Reads all objects of a bucket, many at once, for `export` and `backup`.
//!
//! Small values come with the listing. Every other key takes a get.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::Context as _;
use dynamo_client::{
    Bucket, Client, Get, Key, List, ListError, ListedObject, ListedValue, Outcome, SiblingReply,
    Snapshot, Update,
};
use tokio::task::JoinHandle;

use crate::reporter;
use crate::retries::{ObjectError, RequestError as _, Retries, repeat};
use crate::text::harmless;
use crate::typed_value::memory_of;

/// Bytes of the objects that are read at once: half of what a node lets wait for one client.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// The assumed size of an object before the first one is read: the largest value that nodes accept
/// by default.
const FIRST_GUESS_BYTES: usize = 1 << 20;
/// After a page with values has failed, this many pages ask only for keys. On a link that is too slow
/// for such pages, few of them then waste a timeout.
const PAGES_WITHOUT_VALUES: u32 = 64;

/// How to read.
#[derive(Debug, Clone, Copy)]
pub struct ReadOptions {
    /// Always named, because a get without it may follow the bucket's policy and ask one replica.
    pub r: u8,
    /// The maximum number of concurrent gets.
    pub concurrency: u16,
    /// How long a failing request is retried.
    pub patience: Duration,
}

/// What a bucket holds under a key.
#[derive(Debug)]
pub enum Found {
    /// At least one sibling.
    Object(Vec<SiblingReply>),
    /// The value of a key in a typed bucket.
    Typed(Snapshot),
    /// The nodes refuse to return the object. The message names it and the cause.
    Refused(String),
}

/// The objects of a bucket in the order of its listing, so that equal buckets give equal files.
#[derive(Debug)]
pub struct Reading {
    client: Client,
    bucket: Bucket,
    options: ReadOptions,
    is_strict: bool,
    /// The keys of the current page that are not being read yet.
    keys: std::vec::IntoIter<ListedObject>,
    /// The next page, which is fetched meanwhile.
    page: Option<NextPage>,
    reads: VecDeque<(Key, Read)>,
    /// A guess of the next object's size: that of the last one, but at least half of the last guess.
    typical_bytes: usize,
}

/// A page of a listing that is fetched in the background.
#[derive(Debug)]
pub struct NextPage(JoinHandle<Result<Option<Page>, ListError>>);

#[derive(Debug)]
struct Page {
    objects: Vec<ListedObject>,
    rest: List,
    /// How many of the following pages ask only for keys.
    skipped: u32,
}

#[derive(Debug)]
enum Read {
    Listed(Found),
    Pending(JoinHandle<ReadResult>),
}

/// `None` if the key was deleted or has expired since the listing.
type ReadResult = Result<Option<Found>, ObjectError>;
type PageResult = Result<Option<(Vec<Key>, List)>, ListError>;

impl NextPage {
    /// Starts to fetch the next page of `list`, and retries for as long as `patience`.
    pub fn of(list: List, patience: Duration) -> Self {
        Self(tokio::spawn(next_objects(list, 0, patience)))
    }
}

impl Reading {
    /// Reads the objects of a bucket's listing, from this page on. The listing must use the same r as
    /// `options`.
    pub fn new(client: &Client, bucket: &Bucket, page: NextPage, options: ReadOptions) -> Self {
        Self { page: Some(page), ..Self::of_keys(client, bucket, Vec::new(), options) }
    }

    /// Reads these keys, in their order.
    pub fn of_keys(client: &Client, bucket: &Bucket, keys: Vec<Key>, options: ReadOptions) -> Self {
        Self {
            client: client.clone(),
            bucket: bucket.clone(),
            options,
            is_strict: false,
            keys: without_values(keys).into_iter(),
            page: None,
            reads: VecDeque::new(),
            typical_bytes: FIRST_GUESS_BYTES,
        }
    }

    /// Counts only a key's own replicas, as a linearizable bucket always does.
    pub fn strict(self) -> Self {
        Self { is_strict: !self.bucket.is_linearizable(), ..self }
    }

    /// Passes over the keys that have no value.
    pub async fn next(&mut self) -> anyhow::Result<Option<(Key, Found)>> {
        while let Some((key, found)) = self.next_key().await? {
            if let Some(found) = found {
                return Ok(Some((key, found)));
            }
        }
        Ok(None)
    }

    /// The next key, with `None` if it has no value.
    pub async fn next_key(&mut self) -> anyhow::Result<Option<(Key, Option<Found>)>> {
        self.begin_reads().await?;
        let Some((key, read)) = self.reads.pop_front() else { return Ok(None) };
        let mut object = match read {
            Read::Listed(found) => Ok(Some(found)),
            Read::Pending(get) => get.await?,
        };
        // The first large objects after many small ones may be more than the nodes send at
        // once. So only the oldest read is repeated, and no other begins meanwhile.
        if object.as_ref().is_err_and(|error| !error.is_refusal()) {
            object = repeat(self.options.patience, || self.get(&key)).await;
        }
        let name = || format!("{}/{}", self.bucket, harmless(key.as_bytes()));
        let found = match object.map_err(|error| error.in_bucket(&self.bucket)) {
            Ok(found) => {
                let bytes = found.as_ref().map_or(0, Found::bytes);
                self.typical_bytes = (self.typical_bytes / 2).max(bytes);
                found
            }
            Err(error) if error.is_refusal() => {
                Some(Found::Refused(format!("{}: {error}", name())))
            }
            Err(error) => return Err(error).context(format!("cannot read {}", name())),
        };
        Ok(Some((key, found)))
    }

    async fn begin_reads(&mut self) -> anyhow::Result<()> {
        while self.has_room() {
            if let Some(ListedObject { key, value, .. }) = self.keys.next() {
                let read = match value {
                    Some(ListedValue::Siblings(all)) => Read::Listed(Found::Object(all)),
                    Some(ListedValue::Typed(Outcome::Snapshot(Some(snapshot)))) => {
                        Read::Listed(Found::Typed(snapshot))
                    }
                    _ => Read::Pending(tokio::spawn(self.get(&key))),
                };
                self.reads.push_back((key, read));
                continue;
            }
            let Some(NextPage(page)) = self.page.take() else { break };
            let page = page.await?;
            let page = page.with_context(|| format!("cannot list the keys of {}", self.bucket))?;
            if let Some(Page { objects, rest, skipped }) = page {
                self.keys = objects.into_iter();
                let next = next_objects(rest, skipped, self.options.patience);
                self.page = Some(NextPage(tokio::spawn(next)));
            }
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        let reads = self.reads.len();
        let fits = (reads + 1) * self.typical_bytes <= IN_FLIGHT_BYTES_MAX;
        reads == 0 || fits && reads < usize::from(self.options.concurrency)
    }

    fn get(&self, key: &Key) -> impl Future<Output = ReadResult> + use<> {
        let (client, bucket, key) = (self.client.clone(), self.bucket.clone(), key.clone());
        let (r, is_strict) = (self.options.r, self.is_strict);
        async move {
            if bucket.is_typed() {
                let read = read_typed(&client, &bucket, &key, r);
                return Ok(if is_strict { read.strict() } else { read }.await?.map(Found::Typed));
            }
            let get = read_object(&client, &bucket, &key, r);
            let siblings = if is_strict { get.strict() } else { get }.await?.siblings;
            Ok((!siblings.is_empty()).then_some(Found::Object(siblings)))
        }
    }
}

impl Found {
    fn bytes(&self) -> usize {
        match self {
            Self::Object(siblings) => siblings.iter().map(|sibling| sibling.value.len()).sum(),
            Self::Typed(snapshot) => memory_of(&snapshot.contents),
            Self::Refused(_) => 0,
        }
    }
}

/// A get that waits for `r` replicas. A linearizable bucket takes no r: it always needs a majority.
pub fn read_object(client: &Client, bucket: &Bucket, key: &Key, r: u8) -> Get {
    let get = client.get(bucket, key);
    if bucket.is_linearizable() { get } else { get.r(r) }
}

/// Like [`read_object`], for a typed value.
pub fn read_typed(client: &Client, bucket: &Bucket, key: &Key, r: u8) -> Update<Option<Snapshot>> {
    let read = client.typed(bucket, key).read();
    if bucket.is_linearizable() { read } else { read.r(r) }
}

/// A listing that starts behind the key `after`. Without `r`, the bucket's default applies.
pub fn listing(client: &Client, bucket: &Bucket, after: Option<Key>, r: Option<u8>) -> List {
    let mut list = client.list(bucket);
    if let Some(key) = after {
        list = list.after(key);
    }
    if let Some(r) = r {
        list = list.r(r);
    }
    list
}

/// Like [`next_page`], with values unless `skipped` pages are still to do without them.
async fn next_objects(
    mut list: List,
    mut skipped: u32,
    patience: Duration,
) -> Result<Option<Page>, ListError> {
    if skipped == 0 {
        match list.next_objects().await {
            Ok(objects) => return Ok(objects.map(|objects| Page { objects, rest: list, skipped })),
            // The values may have needed too much time or memory. Any other cause fails the keys too.
            Err(error) => {
                reporter::note(&format!(
                    "warning: cannot list keys with their values, so the next keys are read one by one: {error}"
                ));
                skipped = PAGES_WITHOUT_VALUES;
            }
        }
    }
    let page = next_page(list, patience).await?;
    Ok(page.map(|(keys, rest)| Page { objects: without_values(keys), rest, skipped: skipped - 1 }))
}

fn without_values(keys: Vec<Key>) -> Vec<ListedObject> {
    keys.into_iter().map(|key| ListedObject::new(key, None)).collect()
}

/// Returns the next keys and the rest of the listing, or `None` at its end.
pub async fn next_page(mut list: List, patience: Duration) -> PageResult {
    let mut retries = Retries::new(patience);
    loop {
        match list.next_page().await {
            Ok(keys) => return Ok(keys.map(|keys| (keys, list))),
            Err(error) => retries.after(error).await?,
        }
    }
}
