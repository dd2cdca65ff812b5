//! Every released path of this library. `cargo xtask semver` does not follow re-exports, so the
//! compiler checks them here.
#![expect(unused_imports, reason = "each import is the test: it must compile")]

use dynamo_node::access::{Access, AccessTable, Credential, LastTokenRemoved, Permission};
use dynamo_node::arguments::{
    AddNodeArguments, Arguments, Command, ConfigArguments, FIRST_STEPS, INSTALLED_CONFIG,
    InitArguments, SettingsArguments, command,
};
use dynamo_node::clock::Clock;
use dynamo_node::config_file::{ConfigError, Origin, load, unknown_variables};
use dynamo_node::formats::FormatError;
use dynamo_node::genesis_file::{GenesisFile, GenesisFileError, read, read_whole, render};
use dynamo_node::http::problem::{Problem, ProblemKind};
use dynamo_node::http::{HttpFacts, HttpServer, HttpState, MemberNames};
use dynamo_node::identity_files::names::{AUTHORITY, CERTIFICATE, KEY, SECRET};
use dynamo_node::identity_files::{
    ClusterSecret, IdentityError, NodeIdentity, SECRET_BYTES, node_id, read as _,
};
use dynamo_node::init::{
    AddNodeError, AddedNode, ClusterPlan, DATA_DIRECTORY, InitError, Machine, MachineError,
    MachinesPlan, NodePlan, START_COMMANDS, WriteError, add_machine, add_node, create,
    create_on_machines, next_steps,
};
use dynamo_node::input::{AskError, Input, NodeHandle, NodeStatus};
use dynamo_node::logging::start;
use dynamo_node::metrics::{
    Histogram, HttpMetrics, NodeSources, Outcome, RequestMetrics, Series, TransportCounters,
};
use dynamo_node::overview::Overview;
use dynamo_node::run::{Checked, RunError, check, run, run_with_reload};
use dynamo_node::run_marker::{FILE, IdentityLock, RunMarker, RunMarkerError};
use dynamo_node::settings::{
    Advertise, Given, HttpSettings, Join, Kind, ListenAddress, LogFormat, SETTINGS, Setting,
    Settings, explain_markdown, explain_text,
};
use dynamo_node::shutdown::StopSignals;
