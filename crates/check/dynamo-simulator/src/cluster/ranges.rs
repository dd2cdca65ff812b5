//! A client that pages through random ranges during the faults. [`dynamo_checker::pages`] checks its pages.
//!
//! Many listings start right after an acknowledged write, when some replica is most likely to lack it.

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::pages::{Page, Query};
use dynamo_checker::random::Stream;
use dynamo_messages::range::{KeyRange, Order, RANGES_FROM, RangeRequest};
use dynamo_messages::{Failure, Invalid, Options, Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_types::{Key, ObjectName};

use super::attempts::Sender;
use super::{Answer, Cluster};
use crate::markers::Marker;
use crate::options::{any_host, narrow};

/// The client number of all listings.
const CLIENT: u16 = 998;

/// An unanswered request for a page.
#[derive(Debug, Clone)]
pub(super) struct Pending {
    query: Query,
    /// Whether the node used a format without ranges when the request was sent.
    met_old_format: bool,
}

impl Cluster {
    /// With this probability, starts to list a range that usually includes the object.
    pub(super) fn maybe_list_around(&mut self, name: &ObjectName, per_mille: u32) {
        if !self.options.workload.reads_ranges || !self.range_random.chance(per_mille) {
            return;
        }
        let is_supported = self.host_indices().any(|host| self.supports_ranges(host));
        let random = &mut self.range_random;
        let is_ring_order = random.chance(if is_supported { 250 } else { 900 });
        let range = draw_range(random, &name.key, is_ring_order);
        let (bucket, limit) = (name.bucket.clone(), *random.pick(&[1, 2, 3, 100, 100]));
        // Each page replaces these three.
        let (host, r, invoked) = (HostIndex(0), 0, self.now);
        let query = Query { bucket, range, is_ring_order, limit, client: CLIENT, host, r, invoked };
        self.request_page(query);
    }

    pub(super) fn supports_ranges(&self, host: HostIndex) -> bool {
        self.hosts[host].disk.format >= RANGES_FROM
    }

    /// Sends the query to a random node, with new options.
    fn request_page(&mut self, mut query: Query) {
        if !self.clients_work {
            return;
        }
        let n = self.shown_replication();
        let random = &mut self.range_random;
        query.host = any_host(random, self.options.nodes);
        (query.r, query.invoked) = (n.majority(), self.now);
        let timeout_ms = narrow(random.magnitude(10, 4_000));
        let mut options =
            Options { timeout_ms: random.chance(300).then_some(timeout_ms), ..Options::default() };
        // The checks of other buckets rely on their default r.
        if let Some(bucket) = self.buckets.iter().position(|of| of.bucket == query.bucket) {
            let r = narrow(random.between(1, n.get().into()));
            options.r = random.chance(250).then_some(r);
            query.r = options.r.unwrap_or(self.settings_in_force(bucket).r);
            self.note_read_begun(CLIENT.into(), bucket, &options);
        }
        let pending =
            Pending { query: query.clone(), met_old_format: !self.supports_ranges(query.host) };
        let sender = Sender::RangeReader(Box::new(pending));
        let attempt = self.send_as(sender, query.host, request_of(&query, options));
        self.trace.line(self.now, || format!("a client lists, attempt {attempt}: {query:?}"));
    }

    /// Records the page and requests the next one.
    pub(super) fn page_answered(&mut self, pending: Pending, answer: &Answer) {
        if let Answer::Reply(reply) = answer {
            if let Some((keys, next)) = contents_of(&pending.query, reply) {
                return self.record_page(pending.query, keys, next);
            }
            if !self.is_valid_refusal(&pending, reply) {
                self.report_anomaly(format!("{:?} is answered with {reply:?}", pending.query));
            }
            let is_building = matches!(reply, Reply::RangeRefused { .. });
            self.markers.hit_if(Marker::IndexBuilding, is_building);
        }
        if self.range_random.chance(300) {
            self.request_page(pending.query);
        }
    }

    fn is_valid_refusal(&self, pending: &Pending, reply: &Reply) -> bool {
        let is_sorted = !pending.query.is_ring_order;
        match reply {
            Reply::Failed(Failure::NotEnoughReplicas { .. } | Failure::Overloaded { .. }) => true,
            Reply::RangeRefused { .. } => is_sorted,
            Reply::Failed(Failure::Invalid { reason: Invalid::Unsupported, .. }) => {
                pending.met_old_format && (is_sorted || pending.query.bucket.is_linearizable())
            }
            // N may have fallen below the request's own r.
            Reply::Failed(Failure::Invalid { reason: Invalid::Option, detail }) => {
                self.options.resizes.is_some() && detail.contains("is from 1 to n=")
            }
            _ => false,
        }
    }

    fn record_page(&mut self, mut query: Query, keys: Vec<Key>, next: Option<Key>) {
        let host = &self.hosts[query.host.index()];
        let knows_settings = query.invoked >= host.settings_unknown_until;
        let is_moving = host.machine.as_ref().is_some_and(|node| node.unsettled_partitions() > 0);
        let (is_sorted, range) = (!query.is_ring_order, &query.range);
        self.markers.hit_if(Marker::Listed, !is_sorted);
        self.markers.hit_if(Marker::ListedByPrefix, !is_sorted && !range.prefix.is_empty());
        self.markers.hit_if(Marker::AscendingPage, is_sorted && range.order == Order::Ascending);
        self.markers.hit_if(Marker::DescendingPage, is_sorted && range.order == Order::Descending);
        self.markers.hit_if(Marker::RangeContinued, is_sorted && range.after.is_some());
        self.markers.hit_if(Marker::RangeDuringTransfer, is_sorted && is_moving);
        // The checker reports a cursor that does not advance.
        let cursor = next.clone().filter(|_| next != range.after);
        let page = Page { query: query.clone(), keys, next, ended: self.now, knows_settings };
        self.evidence.pages.push(page);
        if cursor.is_some() {
            query.range.after = cursor;
            self.request_page(query);
        }
    }

    /// Sometimes damages a row of a node's sorted index. No data is lost, so no limit on faults applies.
    pub(super) fn maybe_damage_sorted_index(&mut self, host: HostIndex) {
        let (disk, random) = (&mut self.hosts[host].disk, &mut self.range_random);
        if !self.options.workload.reads_ranges || !random.chance(300) {
            return;
        }
        let meta = disk.rows(Column::Meta).map(|(row, _)| row.clone());
        let sorted: Vec<Bytes> =
            meta.filter(|row| row.starts_with(&[rows::SORTED_INDEX])).collect();
        if !sorted.is_empty() && disk.damage(Column::Meta, random.pick(&sorted).clone()) {
            self.markers.hit(Marker::SortedIndexDamaged);
            self.trace.line(self.now, || format!("{host} has a damaged row in its sorted index"));
        }
    }
}

fn draw_range(random: &mut Stream, key: &Key, is_ring_order: bool) -> KeyRange {
    let bytes = key.as_bytes();
    let mut range = KeyRange::new(*random.pick(&[Order::Ascending, Order::Descending]));
    range.prefix =
        Bytes::copy_from_slice(&bytes[..*random.pick(&[0, bytes.len() - 1, bytes.len()])]);
    if !is_ring_order {
        range.from = random.chance(400).then(|| draw_bound(random, bytes, &[-2, -1, -1, 0, 0, 1]));
        range.below = random.chance(400).then(|| draw_bound(random, bytes, &[0, 1, 1, 2, 3]));
    }
    range
}

/// The keys of a bucket differ in their last byte, so this yields a neighbour or a bound between two keys.
fn draw_bound(random: &mut Stream, key: &[u8], distances: &[i8]) -> Key {
    let (last, stem) = key.split_last().expect("a key is not empty");
    let last = last.saturating_add_signed(*random.pick(distances));
    let suffix = *random.pick::<&[u8]>(&[&[], &[], &[0], &[u8::MAX]]);
    Key::new([stem, &[last], suffix].concat()).expect("a short key")
}

fn request_of(query: &Query, options: Options) -> Request {
    let Query { bucket, range, limit, .. } = query.clone();
    if query.is_ring_order {
        return Request::List { bucket, after: range.after, prefix: range.prefix, limit, options };
    }
    let mut request = RangeRequest::new(bucket, range, limit);
    request.options = options;
    Request::ListRange(request)
}

/// The keys and the cursor of a reply, or `None` if it is not a page in the requested order.
fn contents_of(query: &Query, reply: &Reply) -> Option<(Vec<Key>, Option<Key>)> {
    match (reply.clone(), query.is_ring_order) {
        (Reply::Range(page), false) => Some((page.keys, page.next)),
        (Reply::EmptyPage { next }, true) => Some((Vec::new(), Some(next))),
        (Reply::Page(page), true) => {
            let next = if page.more { Some(page.keys.last()?.clone()) } else { None };
            Some((page.keys, next))
        }
        _ => None,
    }
}
