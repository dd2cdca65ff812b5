//! The open columns, and how one is added while other threads use the rest.

use std::iter;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rocksdb::{BoundColumnFamily, DBWithThreadMode, MultiThreaded};
use self_cell::self_cell;

use super::replaced::ReplacedCounter;
use crate::batch::{Column, ColumnSpec};
use crate::checksum::RowChecksum;
use crate::error::{CreateColumnError, WriteError};

/// A database that can create columns through a shared reference.
pub(super) type Database = DBWithThreadMode<MultiThreaded>;

/// How many columns can be created until the next opening. A release adds one or two.
const CREATED_MAX: usize = 8;

pub(super) type Handle<'a> = Arc<BoundColumnFamily<'a>>;

self_cell! {
    /// RocksDB's handle of a column, with the database that it borrows from.
    ///
    /// Looking up a handle takes a lock, which is held during disk writes while a column is
    /// created. So each handle is looked up only once, and reads never wait for that lock.
    struct Family {
        owner: Arc<Database>,

        #[covariant]
        dependent: Handle,
    }
}

/// A column in use.
pub(super) struct OpenColumn {
    pub(super) spec: ColumnSpec,
    pub(super) checksum: RowChecksum,
    pub(super) replaced: ReplacedCounter,
    family: Family,
}

impl OpenColumn {
    fn new(db: &Arc<Database>, spec: ColumnSpec) -> Self {
        let family = Family::new(Arc::clone(db), |db| {
            db.cf_handle(spec.name).expect("the column exists, and none is ever dropped")
        });
        Self {
            spec,
            checksum: RowChecksum::new(spec.name),
            replaced: ReplacedCounter::new(),
            family,
        }
    }

    pub(super) fn family(&self) -> &Handle<'_> {
        self.family.borrow_dependent()
    }

    /// One of the numbers that RocksDB keeps for each column, by the name of its property.
    pub(super) fn figure(&self, db: &Database, name: &str) -> Result<u64, rocksdb::Error> {
        Ok(db.property_int_value_cf(self.family(), name)?.unwrap_or(0))
    }

    /// Changes options of the column until the database closes.
    pub(super) fn set(&self, db: &Database, options: &[(&str, &str)]) {
        // RocksDB applies the options first. On a full disk it then fails to save them in a file,
        // which no opening reads.
        if let Err(error) = db.set_options_cf(self.family(), options) {
            tracing::warn!(%error, ?options, "cannot save the options of a column");
        }
    }
}

/// All open columns, by number.
pub(super) struct Columns {
    /// The empty slots at the end are for columns created later. Reading a slot takes no lock.
    slots: Box<[OnceLock<OpenColumn>]>,
    /// Held while a column is created, so that two threads never fill the same slot.
    creation: Mutex<()>,
}

impl Columns {
    /// The columns that the database was opened with.
    pub(super) fn new(db: &Arc<Database>, specs: &[ColumnSpec]) -> Self {
        let open = specs.iter().map(|spec| OnceLock::from(OpenColumn::new(db, *spec)));
        let free = iter::repeat_with(OnceLock::new).take(CREATED_MAX);
        Self { slots: open.chain(free).collect(), creation: Mutex::new(()) }
    }

    pub(super) fn get(&self, column: Column) -> &OpenColumn {
        self.slots[column.0].get().expect("the caller passes a column that exists")
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &OpenColumn> {
        self.slots.iter().map_while(OnceLock::get)
    }

    /// Estimated bytes that compaction still has to rewrite.
    pub(super) fn compaction_debt(&self, db: &Database) -> Result<u64, rocksdb::Error> {
        self.iter()
            .map(|column| column.figure(db, "rocksdb.estimate-pending-compaction-bytes"))
            .sum()
    }

    /// The number of the column. If it does not exist, `create` makes it in the database first.
    pub(super) fn find_or_create(
        &self,
        db: &Arc<Database>,
        spec: ColumnSpec,
        create: impl FnOnce() -> Result<(), WriteError>,
    ) -> Result<Column, CreateColumnError> {
        let _creation = self.creation.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(column) = spec.find_in(self.iter().map(|column| column.spec))? {
            return Ok(column);
        }
        let number = self.iter().count();
        let slot = self.slots.get(number).ok_or(CreateColumnError::TooMany { name: spec.name })?;
        create()?;
        slot.get_or_init(|| OpenColumn::new(db, spec));
        Ok(Column(number))
    }
}
