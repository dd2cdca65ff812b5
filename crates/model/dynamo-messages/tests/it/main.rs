//! Tests of the encoding: released bytes never change, messages survive a round trip, and no input
//! makes a decoder panic.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]

mod any_message;
mod attempt_messages;
mod batch_messages;
mod catch_up_messages;
mod change_messages;
mod clock_messages;
mod comparison_messages;
mod extended_messages;
mod feed_messages;
mod golden;
mod index_messages;
mod junk;
mod linearizable_messages;
mod listing_messages;
mod patch_messages;
mod range_messages;
mod register_messages;
mod renewal_messages;
mod repair_messages;
mod revocation_messages;
mod round_trip;
mod samples;
mod transaction_messages;
mod update_messages;
