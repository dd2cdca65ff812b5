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

/// The URL of a Redis server.
pub mod redis_source {
    pub use dynamo_import::RedisUrl;
}

/// Where the objects of `import` and `verify` come from.
pub mod import_source {
    use dynamo_client::Bucket;
    use dynamo_import::import_file::Entry;

    use crate::arguments::SourceArguments;
    use crate::reporter;

    /// A [`dynamo_import::Source`] that is opened from command-line arguments, and prints its warnings.
    #[derive(Debug)]
    pub struct Source(dynamo_import::Source);

    impl Source {
        /// Opens a file, stdin for `-`, or a server. Also returns the bucket.
        ///
        /// # Errors
        /// See [`dynamo_import::Source::open`].
        pub async fn open(arguments: SourceArguments) -> anyhow::Result<(Bucket, Self)> {
            reporter::install();
            let (bucket, source) = dynamo_import::Source::open(arguments.into_options()).await?;
            Ok((bucket, Self(source)))
        }

        /// The file or the database, for messages.
        #[must_use]
        pub fn name(&self) -> &str {
            self.0.name()
        }

        /// What messages call one record of the source.
        #[must_use]
        pub fn unit(&self) -> &'static str {
            self.0.unit()
        }

        /// About how many objects there are, if that is known.
        #[must_use]
        pub fn count(&self) -> Option<u64> {
            self.0.count()
        }

        /// Passes each entry to `take`. Blocks the thread.
        ///
        /// # Errors
        /// The rest of the source cannot be read, or `take` fails.
        pub fn read(
            &mut self,
            take: impl FnMut(Entry) -> anyhow::Result<()>,
        ) -> anyhow::Result<()> {
            self.0.read(take)
        }
    }
}
