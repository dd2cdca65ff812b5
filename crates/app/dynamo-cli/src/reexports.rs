//! Released paths of this crate whose items are defined in the bulk libraries.

/// The format of `import`, `export` and `verify`: one JSON object per line.
pub mod ndjson {
    pub use dynamo_bulk::ndjson::{
        BINARY, JSON, Line, LineError, TEXT, Value, read_line, write_line,
    };
}

/// Bucket settings as exports and backups store them.
pub mod saved_settings {
    pub use dynamo_bulk::saved_settings::SavedSettings;
}

/// A value for a typed bucket.
pub mod typed_value {
    pub use dynamo_bulk::typed_value::TypedValue;
}
