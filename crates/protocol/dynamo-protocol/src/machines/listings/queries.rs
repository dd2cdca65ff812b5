//! Turns a client's query into a listing of index rows, and that listing's outcome into the reply.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_messages::index::{
    Candidates, INDEXES_FROM, Index, IndexRefusal, QueryRequest, ROW_BYTES_MAX, RowRange,
};
use dynamo_messages::{Failure, Invalid, Reply};
use dynamo_replica::IndexId;
use dynamo_terms::{Query, check_name};

use super::{ListPurpose, Listings};
use crate::event::ClientId;
use crate::machines::base::invalid;

/// For this long after its creation, a query waits for an index, because a small bucket is indexed by then. Later
/// queries fail at once, or they would use up a client's connections during a long build.
const YOUNG_MICROSECONDS: u64 = 2_000_000;

/// The rows that a query lists.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(super) name: String,
    pub(super) id: u64,
    pub(super) range: RowRange,
    pub(super) is_young: bool,
    fields: Vec<String>,
    /// The index, if the client asks only whether it is ready.
    probed: Option<Index>,
}

impl Rows {
    pub(super) fn page(self, (rows, next): (Vec<Bytes>, Option<Bytes>)) -> Reply {
        match self.probed {
            Some(index) => Reply::Indexes(Vec::from([index])),
            None => Reply::Candidates(Candidates::new(self.fields, self.id, rows, next)),
        }
    }

    /// The reply if too many replicas lack the index.
    pub(super) fn still_building(self) -> Reply {
        if self.probed.is_some() {
            return Reply::Indexes(Vec::new());
        }
        let detail = "too many replicas are still building this index; retry later".into();
        Reply::IndexRefused { reason: IndexRefusal::Building, detail }
    }
}

impl Listings<'_> {
    /// Returns the reply, unless a listing has begun.
    pub(crate) fn query_requested(
        &mut self,
        client: ClientId,
        request: QueryRequest,
    ) -> Result<Option<Reply>, Failure> {
        let QueryRequest { bucket, search, limit, options, .. } = request;
        let refuse = |detail: String| invalid(Invalid::Option, detail);
        self.membership.require(INDEXES_FROM, "a query")?;
        self.check_order(search.order)?;
        check_name(&search.index).map_err(|error| refuse(error.to_string()))?;
        let Some(fields) =
            self.buckets.table().indexes(&bucket).and_then(|it| it.get(&search.index))
        else {
            let detail = format!("the bucket {bucket} has no index {:?}", search.index);
            return Ok(Some(Reply::IndexRefused { reason: IndexRefusal::Unknown, detail }));
        };
        let query = Query::decode(&search.conditions);
        let query = query.ok_or_else(|| refuse("the conditions are malformed".into()))?;
        let bounds = query.rows(fields).map_err(|error| refuse(error.to_string()))?;
        let mut range = RowRange::new(search.order, bounds.start.into(), bounds.end.into());
        let id = IndexId::of(&bucket, fields).hash;
        if let Some(cursor) = &search.after {
            let is_row = |row: &&[u8]| row.len() < ROW_BYTES_MAX && fields.split(row).is_some();
            let Some(row) = cursor.strip_prefix(&id.to_be_bytes()).filter(is_row) else {
                let detail =
                    "the cursor belongs to an index of other fields; begin the query again".into();
                return Ok(Some(Reply::IndexRefused { reason: IndexRefusal::Cursor, detail }));
            };
            range.pass(row);
        }
        let created =
            self.buckets.table().indexes(&bucket).and_then(|it| it.created_at(&search.index));
        let is_young =
            created.is_some_and(|at| self.base.now.wall.0.abs_diff(at) < YOUNG_MICROSECONDS);
        let fields = Vec::from_iter(fields.fields().map(String::from));
        let probed =
            (limit == 0).then(|| Index::new(bucket.clone(), search.index.clone(), fields.clone()));
        let rows = Rows { name: search.index, id, range, is_young, fields, probed };
        let purpose = ListPurpose::AnswerQuery(client, rows);
        self.list_requested(purpose, bucket, None, Bytes::new(), limit.max(1), options)?;
        self.base.counters.queries_coordinated += 1;
        Ok(None)
    }
}
