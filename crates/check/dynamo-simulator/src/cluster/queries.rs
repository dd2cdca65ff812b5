//! An operator who creates and drops secondary indexes during the faults, and a client that queries them.
//! [`dynamo_checker::queries`] checks its pages.
//!
//! Queries start right after an acknowledged write, when some replica is most likely to lack it. After every store,
//! an index whose marker says "complete" must also have the rows of each written record.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use dynamo_checker::history::{HostIndex, KeyIndex, WriteId};
use dynamo_checker::queries::{Page, Place};
use dynamo_checker::random::Stream;
use dynamo_checker::value;
use dynamo_messages::index::{Candidates, INDEXES_FROM, Index, IndexRefusal, QueryRequest, Search};
use dynamo_messages::range::Order;
use dynamo_messages::{Failure, Invalid, Options, Reply, Request};
use dynamo_protocol::{Column, StoreWrite, rows};
use dynamo_terms::{Definition, Query, Scalar, Verifier};
use dynamo_types::{Bucket, Key, ObjectName};
use dynamo_versioning::{Content, StoredRecord};

use super::attempts::Sender;
use super::{Answer, Cluster};
use crate::markers::Marker;
use crate::options::{any_host, narrow};

/// The client number of all queries.
const CLIENT: u16 = 997;
/// Each index is named after its number of tags, and has this field.
const FIELDS: [&str; 2] = ["first", "tags[]"];
/// How long a healed cluster may take to build its indexes.
const BUILD_WITHIN: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Queries {
    random: Stream,
    open: BTreeMap<u64, Pending>,
    last_number: u64,
}

/// A page that waits for its candidates, or for their gets.
#[derive(Debug)]
struct Pending {
    page: Page,
    request: QueryRequest,
    /// Whether the node used a format without indexes when the request was sent.
    met_old_format: bool,
    candidates: Option<Candidates>,
    /// By the number of each candidate whose get has returned: its writes, if it is a result.
    checked: BTreeMap<usize, Option<Vec<WriteId>>>,
}

impl Queries {
    pub(super) fn new(seed: u64) -> Self {
        Self { random: Stream::new(seed, "queries"), open: BTreeMap::new(), last_number: 0 }
    }
}

impl Cluster {
    /// Sometimes queries or drops an index of this key's bucket. A query that finds no index creates it.
    pub(super) fn maybe_query(&mut self, key: KeyIndex) {
        let random = &mut self.queries.random;
        if !self.options.has_indexes() || !self.clients_work || !random.chance(250) {
            return;
        }
        let (host, tags) = (any_host(random, self.options.nodes), *random.pick(&[1, 2, 2]));
        let (first, count) = (narrow::<u8>(random.below(4)), *random.pick(&[1, 2, 5]));
        let (limit, is_descending) = (*random.pick(&[1, 3, 100, 100]), random.chance(500));
        let is_drop = random.chance(20);
        let bucket = self.key(key).name.bucket.clone();
        if is_drop {
            self.markers.hit(Marker::IndexDropped);
            self.send_request(host, Request::DropIndex { bucket, name: tags.to_string() });
        } else {
            let page = Page {
                terms: first..first + count,
                is_descending,
                ..self.whole_index(host, bucket, tags)
            };
            self.request_results(page, limit, None);
        }
    }

    fn whole_index(&self, host: HostIndex, bucket: Bucket, tags: usize) -> Page {
        Page {
            bucket,
            tags,
            terms: 0..5,
            is_descending: false,
            after: None,
            next: None,
            results: Vec::new(),
            client: CLIENT,
            host,
            r: 0,
            knows_settings: true,
            invoked: self.now,
            ended: self.now,
        }
    }

    fn request_results(&mut self, mut page: Page, limit: u32, cursor: Option<Bytes>) {
        let conditions = query_of(&page).encode().expect("two numbers are valid bounds");
        let mut search = Search::new(page.tags.to_string(), conditions.into());
        search.order = if page.is_descending { Order::Descending } else { Order::Ascending };
        search.after = cursor;
        let request = QueryRequest::new(page.bucket.clone(), search, limit);
        let bucket =
            self.buckets.iter().position(|of| of.bucket == page.bucket).expect("a plain bucket");
        (page.r, page.invoked) = (self.settings_in_force(bucket).r, self.now);
        self.note_read_begun(CLIENT.into(), bucket, &request.options);
        self.queries.last_number += 1;
        let (number, host) = (self.queries.last_number, page.host);
        self.send_as(Sender::QueryReader(number, None), host, Request::Query(request.clone()));
        self.trace.line(self.now, || format!("a client requests page {number}: {page:?}"));
        let met_old_format = self.hosts[host].disk.format < INDEXES_FROM;
        let pending =
            Pending { page, request, met_old_format, candidates: None, checked: BTreeMap::new() };
        self.queries.open.insert(number, pending);
    }

    /// Takes the candidates of a page, or the get of one of them. Any failure ends the query.
    pub(super) fn query_answered(&mut self, number: u64, get: Option<usize>, answer: &Answer) {
        let Some(mut pending) = self.queries.open.remove(&number) else { return };
        let Answer::Reply(reply) = answer else { return };
        self.trace.line(self.now, || format!("page {number} gets {reply:?}"));
        let verifier = verifier_of(&pending.page);
        match (reply.plain(), get.zip(pending.candidates.as_ref())) {
            (Reply::Candidates(candidates), None) => {
                for (get, row) in candidates.rows.iter().enumerate() {
                    let name = ObjectName {
                        bucket: pending.page.bucket.clone(),
                        key: place_of(&pending.page, row).1,
                    };
                    let request = Request::Get {
                        name,
                        options: Options { strict: true, ..Options::default() },
                    };
                    self.send_as(
                        Sender::QueryReader(number, Some(get)),
                        pending.page.host,
                        request,
                    );
                }
                pending.candidates = Some(candidates.clone());
            }
            (Reply::Object(object), Some((get, candidates))) => {
                let candidate =
                    verifier.candidate(&candidates.rows[get]).expect("a row matches its query");
                let values = object.siblings.iter().map(|sibling| &sibling.value[..]);
                let is_result = verifier.confirms(candidate.term, values.clone());
                self.markers.hit_if(Marker::StaleCandidate, !is_result);
                let writes = values.filter_map(|bytes| Some(value::decode(bytes).ok()?.write));
                pending.checked.insert(get, is_result.then(|| writes.collect()));
            }
            (other, _) => return self.query_refused(&pending, other),
        }
        match pending.candidates.take_if(|it| it.rows.len() == pending.checked.len()) {
            Some(candidates) => self.record_results(pending, &candidates),
            None => _ = self.queries.open.insert(number, pending),
        }
    }

    fn query_refused(&mut self, pending: &Pending, reply: &Reply) {
        match reply {
            Reply::Failed(Failure::NotEnoughReplicas { .. } | Failure::Overloaded { .. }) => {}
            Reply::Failed(Failure::Invalid { reason: Invalid::Unsupported, .. })
                if pending.met_old_format => {}
            Reply::IndexRefused { reason: IndexRefusal::Building, .. } => {
                self.markers.hit(Marker::QueryDuringBuild);
            }
            Reply::IndexRefused { reason: IndexRefusal::Unknown, .. } => {
                let Page { bucket, tags, host, .. } = &pending.page;
                let index =
                    Index::new(bucket.clone(), tags.to_string(), vec![FIELDS[tags - 1].into()]);
                self.send_request(*host, Request::PutIndex(index));
            }
            _ => self.report_anomaly(format!("{:?} is answered with {reply:?}", pending.request)),
        }
    }

    /// Records the page, and requests the next one.
    fn record_results(&mut self, pending: Pending, candidates: &Candidates) {
        let Pending { mut page, request, checked, .. } = pending;
        let host = &self.hosts[page.host.index()];
        (page.knows_settings, page.ended) = (page.invoked >= host.settings_unknown_until, self.now);
        let is_moving = host.machine.as_ref().is_some_and(|node| node.unsettled_partitions() > 0);
        self.markers.hit(Marker::QueryAnswered);
        self.markers.hit_if(Marker::QueryDuringTransfer, is_moving);
        let results = candidates.rows.iter().zip(checked.into_values());
        page.results =
            results.filter_map(|(row, writes)| Some((place_of(&page, row), writes?))).collect();
        page.next = candidates.next.as_ref().map(|row| place_of(&page, row));
        self.evidence.queries.push(page.clone());
        // The checker reports a cursor that does not advance.
        if let Some(row) =
            candidates.next.as_ref().filter(|_| self.clients_work && page.next != page.after)
        {
            let host = any_host(&mut self.queries.random, self.options.nodes);
            let next = Page { host, after: page.next, next: None, results: Vec::new(), ..page };
            self.request_results(next, request.limit, Some(candidates.cursor(row)));
        }
    }

    /// Every index must answer in the healed cluster, after it was created if necessary.
    pub(super) fn audit_indexes(&mut self) {
        let hosts = self.serving_hosts();
        if !self.options.has_indexes()
            || hosts.iter().any(|it| self.hosts[*it].disk.format < INDEXES_FROM)
        {
            return;
        }
        self.markers.hit(Marker::IndexSeed);
        let buckets = Vec::from_iter(self.buckets.iter().map(|of| of.bucket.clone()));
        let until = self.now + BUILD_WITHIN;
        for (bucket, host) in buckets.into_iter().zip(hosts.into_iter().cycle()) {
            let is_of_audit = |page: &Page, began| page.invoked >= began && page.bucket == bucket;
            let began = self.now;
            while !self.evidence.queries.last().is_some_and(|page| is_of_audit(page, began)) {
                if self.now > until {
                    let failure = format!("{host} answers no query of {bucket}");
                    return self.evidence.failures_after_healing.push(failure);
                }
                // Few enough gets for the smallest limit on requests.
                self.request_results(self.whole_index(host, bucket.clone(), 2), 2, None);
                self.pass(Duration::from_secs(2));
            }
        }
    }

    /// Damages a row of a node's secondary indexes. No data is lost, so no limit on faults applies.
    pub(super) fn damage_term(&mut self, host: HostIndex) {
        if !self.options.has_indexes() {
            return;
        }
        let disk = &mut self.hosts[host].disk;
        let meta = disk.rows(Column::Meta).map(|(row, _)| row.clone());
        let terms = Vec::from_iter(meta.filter(|row| row.starts_with(&[rows::TERM])));
        let is_damaged = !terms.is_empty()
            && disk.damage(Column::Meta, self.queries.random.pick(&terms).clone());
        self.markers.hit_if(Marker::TermDamaged, is_damaged);
    }

    /// Reports a record among these writes that an index lacks although it counts as complete. Queries ask several
    /// replicas, and the scrub mends such an index, so the pages alone might not show it.
    pub(super) fn check_term_rows(&mut self, host: HostIndex, applied: &[StoreWrite]) {
        if !self.options.has_indexes() {
            return;
        }
        let disk = &self.hosts[host].disk;
        let mut written = Vec::new();
        for write in applied {
            match write {
                StoreWrite::Put { column: Column::Objects, key, .. } => written.push(key),
                StoreWrite::Put { key, .. }
                    if key.starts_with(&[rows::INDEX_STATE, rows::TERM]) =>
                {
                    written.extend(disk.rows(Column::Objects).map(|(row, _)| row));
                }
                _ => {}
            }
        }
        let definitions = FIELDS.map(|field| Definition::new([field]).expect("a valid field"));
        let missing = written.into_iter().find_map(|key| {
            let (_, name) = rows::parse_object_key(key)?;
            let record = StoredRecord::decode(disk.peek(Column::Objects, key)?).ok()?.record;
            definitions.iter().find_map(|fields| {
                let prefix =
                    [&[rows::TERM], &name.bucket.as_bytes()[..], &[0], &fields.id()].concat();
                let marker =
                    disk.peek(Column::Meta, &[&[rows::INDEX_STATE], &prefix[..]].concat().into())?;
                let mut build = &marker[..];
                Definition::decode(&mut build).filter(|_| build == [1])?;
                let values =
                    record.siblings().iter().filter_map(|sibling| match &sibling.content {
                        Content::Value { bytes, .. } => Some(bytes),
                        Content::Tombstone => None,
                    });
                let terms =
                    values.flat_map(|it| dynamo_terms::terms([fields], it)).flatten().flatten();
                let mut rows = terms
                    .map(|term| Bytes::from([&prefix[..], &term, name.key.as_bytes()].concat()));
                // The node has written a row that the simulator has damaged since.
                rows.find(|row| !disk.has(Column::Meta, row) && !disk.is_damaged(Column::Meta, row))
            })
        });
        if let Some(row) = missing {
            self.report_anomaly(format!("a complete index of {host} lacks the row {row:?}"));
        }
    }
}

fn query_of(page: &Page) -> Query {
    let bound = |tag: u8| Some(Scalar::from(i64::from(tag)));
    Query { from: bound(page.terms.start), below: bound(page.terms.end), ..Query::default() }
}

fn fields_of(page: &Page) -> Definition {
    Definition::new([FIELDS[page.tags - 1]]).expect("a valid field")
}

fn verifier_of(page: &Page) -> Verifier {
    Verifier::new(fields_of(page), &query_of(page)).expect("the index has one field")
}

fn place_of(page: &Page, row: &[u8]) -> Place {
    let (scalars, key) = fields_of(page).split(row).expect("a row begins with a term");
    let tag = scalars[0].to_string().parse().expect("a tag is a small number");
    (tag, Key::new(key.to_vec()).expect("a row ends with a key"))
}
