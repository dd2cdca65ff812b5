//! Behaviour of dotted versions: named histories, and random histories against true causality.

#[cfg(not(planted_bugs))]
mod client_contexts;
#[cfg(not(planted_bugs))]
mod context_growth;
#[cfg(not(planted_bugs))]
mod histories;
#[cfg(not(planted_bugs))]
mod known_bugs;
#[cfg(not(planted_bugs))]
mod lost_values;
mod model;
#[cfg(not(planted_bugs))]
mod multi_value;
#[cfg(not(planted_bugs))]
mod object_size;
#[cfg(planted_bugs)]
mod planted_bugs;
#[cfg(not(planted_bugs))]
mod played_histories;
#[cfg(not(planted_bugs))]
mod properties;
mod random_histories;
#[cfg(not(planted_bugs))]
mod renewals;
#[cfg(not(planted_bugs))]
mod scripts;
#[cfg(not(planted_bugs))]
mod twins;
#[cfg(not(planted_bugs))]
mod versions;
