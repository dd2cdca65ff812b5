//! Classifies RocksDB's errors. Its C interface reports them only as text, so this module matches
//! the messages of RocksDB 11 on Linux. The tests show examples of them.

use crate::error::WriteError;

/// Phrases in RocksDB's messages that mean that a sync failed.
const FAILED_SYNCS: [&str; 4] =
    ["While fdatasync", "While fsync", "While sync_file_range", "While closing file after fsync"];

/// Phrases that mean that a read failed. A failed write says nothing about the existing files.
const FAILED_READS: [&str; 6] = [
    "While pread",
    "While reading",
    "While prefetching",
    "for random read:",
    "for sequentially read",
    "stat a file for size",
];

/// The phrase that means that a file could not be created.
const FAILED_CREATION: &str = "While open a file for appending";

/// The end of a message about a quota that is used up.
const QUOTA_EXCEEDED: &str = "Disk quota exceeded";

/// Whether the data is lost and not merely unreachable: a checksum does not match, a file is
/// truncated or missing, or the disk cannot read a sector.
pub(super) fn is_damage(error: &rocksdb::Error) -> bool {
    reports_damage(error.as_ref())
}

/// Whether a write failed because a flush or a compaction met damage.
pub(super) fn needs_rebuild(error: &rocksdb::Error) -> bool {
    asks_for_rebuild(error.as_ref())
}

pub(super) fn write_error(error: &rocksdb::Error) -> WriteError {
    classify_write(error.to_string())
}

/// Whether a lack of space is among the causes that a message names.
pub(super) fn mentions_no_space(text: &str) -> bool {
    text.contains("No space left on device") || text.contains(QUOTA_EXCEEDED)
}

/// Whether a quota is used up. RocksDB takes that for a fatal error, which only a reopening clears.
pub(super) fn exceeds_quota(text: &str) -> bool {
    text.contains("IO error: ") && text.ends_with(QUOTA_EXCEEDED)
}

fn reports_damage(text: &str) -> bool {
    let is_unreadable =
        text.contains("Input/output error") && FAILED_READS.iter().any(|read| text.contains(read));
    let is_missing = text.contains("No such file or directory") && !text.contains(FAILED_CREATION);
    text.starts_with("Corruption: ")
        || text.starts_with("IO error: ") && (is_unreadable || is_missing)
}

fn asks_for_rebuild(text: &str) -> bool {
    // A healthy compaction that writes blobs can ask for the size of its own empty table, which it
    // has just removed (rocksdb#14897). The sizes of all live tables come from the manifest.
    let misses_own_output = text.contains("stat a file for size") && text.contains(".sst: No such");
    reports_damage(text) && !misses_own_output
}

fn classify_write(detail: String) -> WriteError {
    // Check for failed syncs first: a sync that fails for lack of space has still lost data.
    if FAILED_SYNCS.iter().any(|sync| detail.contains(sync)) {
        WriteError::SyncFailed { detail }
    } else if exceeds_quota(&detail) {
        WriteError::DiskFull { detail }
    } else if detail.contains(FAILED_CREATION) && detail.contains(".log: ") {
        // RocksDB never resumes after it failed to create its next log, even if space returns.
        WriteError::Io { detail }
    } else if detail
        // A write that waited in vain for a failed compaction quotes the error of that compaction.
        .trim_start_matches("Result incomplete: ")
        .starts_with("IO error: No space left on device")
    {
        WriteError::DiskFull { detail }
    } else {
        WriteError::Io { detail }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_sync_is_never_taken_for_a_full_disk() {
        for text in [
            "IO error: While fdatasync: /d/000012.log: Input/output error",
            "IO error: No space left on device: While fdatasync: /d/000012.log: No space left on device",
            "IO error: While fsync: a directory: Input/output error",
            "IO error: While sync_file_range returned -1: /d/000012.sst: Input/output error",
        ] {
            assert!(matches!(classify_write(text.into()), WriteError::SyncFailed { .. }), "{text}");
        }
    }

    #[test]
    fn only_a_lack_of_space_is_a_full_disk() {
        let full = "IO error: No space left on device: While appending to file: /d/000012.log: \
                    No space left on device";
        assert!(classify_write(full.into()).is_certain());
        assert!(classify_write(format!("Result incomplete: {full}")).is_certain());
        for text in [
            "IO error: While appending to file: /d/000012.log: Input/output error",
            "Corruption: block checksum mismatch in No space left on device.sst",
            "Shutdown in progress: ",
        ] {
            assert!(matches!(classify_write(text.into()), WriteError::Io { .. }), "{text}");
        }
    }

    #[test]
    fn a_quota_is_a_full_disk_unless_it_fails_a_sync() {
        let failed = |step| format!("IO error: {step}: /d/000012.log: Disk quota exceeded");
        for text in ["While appending to file", FAILED_CREATION].map(failed) {
            assert!(mentions_no_space(&text), "{text}");
            assert!(matches!(classify_write(text), WriteError::DiskFull { .. }));
        }
        assert!(matches!(classify_write(failed("While fdatasync")), WriteError::SyncFailed { .. }));
    }

    #[test]
    fn temporarily_unreadable_data_is_not_damage() {
        assert!(reports_damage("Corruption: block checksum mismatch"));
        assert!(reports_damage(
            "IO error: While pread offset 0 len 9: /d/9.sst: Input/output error"
        ));
        assert!(reports_damage(
            "IO error: No such file or directory: While open a file: /d/000012.blob: No such file or directory"
        ));
        assert!(!reports_damage("IO error: While open a file: /d/9.sst: Too many open files"));
        assert!(!reports_damage("Result incomplete: no block cache"));
    }

    #[test]
    fn a_compaction_that_misses_its_own_empty_table_asks_for_no_rebuild() {
        let missing = |step: &str, file: &str| {
            let cause = "No such file or directory";
            asks_for_rebuild(&format!("IO error: {cause}: {step}: /d/{file}: {cause}"))
        };
        assert!(!missing("while stat a file for size", "000889.sst"));
        assert!(missing("while stat a file for size", "000889.blob"));
        assert!(missing("While open a file for random read", "000889.sst"));
    }

    #[test]
    fn a_failed_write_is_not_damage() {
        for step in ["While appending to file", "While fdatasync", "While fsync", FAILED_CREATION] {
            let text = format!("IO error: {step}: /d/000012.log: Input/output error");
            assert!(!reports_damage(&text), "{text}");
        }
    }
}
