//! The `dynamo-node` program.

use std::io::{self, Write as _, stdout};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches as _};
use clap_complete::Shell;
use dynamo_node::arguments::{
    AddNodeArguments, Arguments, Command, ConfigArguments, FIRST_STEPS, INSTALLED_CONFIG,
    InitArguments, SettingsArguments, UnpackArguments, command,
};
use dynamo_node::{config_file, init, logging, run, settings};
use dynamo_text::{PRINTED_ERROR_BYTES_MAX, shortened};

// Requests make many small allocations, which cost less CPU with mimalloc (decision 6).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code for a wrong command line, the same as clap's.
const USAGE_ERROR: u8 = 2;

fn main() -> ExitCode {
    let matches = match command().try_get_matches() {
        Ok(matches) => matches,
        Err(error) if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            report(&format!("no command given\n{FIRST_STEPS}\nAll commands: dynamo-node --help"));
            return ExitCode::from(USAGE_ERROR);
        }
        Err(error) if error.use_stderr() && error.to_string().len() > PRINTED_ERROR_BYTES_MAX => {
            report(&error.to_string());
            return ExitCode::from(USAGE_ERROR);
        }
        Err(error) => error.exit(),
    };
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let outcome = execute(arguments.command, &matches);
    logging::flush();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_closed_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            // Only here is an error printed, with all its causes.
            let remedy = error.chain().find_map(|e| e.downcast_ref::<run::RunError>()?.remedy());
            let remedy = remedy.map_or(String::new(), |remedy| format!("; {remedy}"));
            report(&format!("{error:#}{remedy}"));
            ExitCode::FAILURE
        }
    }
}

/// Whether the reader of standard output has seen enough, as `head` does.
fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

fn report(error: &str) {
    let error = shortened(error, PRINTED_ERROR_BYTES_MAX);
    // If standard error cannot be written, the exit code still reports the failure.
    let _written = logging::print_line(&format!("dynamo-node: {error}"));
}

fn execute(command: Command, matches: &ArgMatches) -> Result<()> {
    match command {
        Command::Run(arguments) => {
            arguments.single_node.as_deref().map(init::prepare_single_node).transpose()?;
            let settings = load_for(&arguments, "genesis")?;
            start_log(&settings);
            if let Some(directory) = &arguments.single_node {
                if settings.seeds.is_empty() {
                    tracing::warn!("a single node keeps one copy (N = 1); `add-node` grows it");
                } else {
                    tracing::warn!(
                        "on an empty disk, --single-node would make another cluster; use --config"
                    );
                }
                if let Err(error) = init::record_single_node_address(directory, &settings) {
                    let error = anyhow::Error::from(error);
                    tracing::warn!("client.toml may lack the node's current address: {error:#}");
                }
                let client = directory.join("client/client.toml");
                tracing::info!(
                    "use it with: dynamo --config {} put carts alice milk",
                    client.display()
                );
            }
            run::run_with_reload(settings, move || load_for(&arguments, "genesis"))
                .context("the node cannot run")
        }
        Command::Ready(arguments) => {
            let settings = load_for(&arguments, "http.address")?;
            let address = run::http_address(&settings)?;
            Ok(dynamo_http::probe::ask_settled(address, settings.http.tls.is_on())?)
        }
        Command::Init(arguments) if arguments.machines.is_empty() => create(arguments),
        Command::Init(arguments) => create_on_machines(arguments),
        Command::AddNode(arguments) => add_nodes(arguments, matches),
        Command::AddClient(arguments) => add_client(&arguments.into()),
        Command::Renew(arguments) => Ok(write!(stdout(), "{}", init::renew(&arguments.into())?)?),
        Command::Unpack(UnpackArguments { from, name, into }) => {
            Ok(init::unpack(&from, &name, &into)?)
        }
        Command::Config(arguments) => config(&arguments),
        Command::Completions { shell } => completions(shell),
        Command::Man { dir } => man(&dir),
    }
}

fn load_for(arguments: &SettingsArguments, needed: &str) -> Result<settings::Settings> {
    let of_single_node = arguments.single_node.as_deref().map(init::single_node_config);
    load(of_single_node.as_ref().unwrap_or(&arguments.config), &arguments.overrides, needed)
}

/// The installed file may be missing if a variable or an argument gives the setting `needed`.
fn load(file: &Path, overrides: &[String], needed: &str) -> Result<settings::Settings> {
    let working = std::env::current_dir().context("there is no working directory")?;
    if file != Path::new(INSTALLED_CONFIG) || !matches!(file.try_exists(), Ok(false)) {
        return Ok(config_file::load(file, variables(), overrides, &working)?);
    }
    if !config_file::is_given(needed, variables(), overrides) {
        bail!("there is no {INSTALLED_CONFIG}, and --config names no other file\n{FIRST_STEPS}");
    }
    Ok(config_file::load_without_file(variables(), overrides, &working)?)
}

/// The environment, without variables that are not UTF-8 and so cannot be settings.
fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

fn start_log(settings: &settings::Settings) {
    logging::start(settings);
    for unknown in config_file::unknown_variables(variables().map(|(name, _)| name)) {
        tracing::warn!("ignoring {unknown}");
    }
}

fn create(arguments: InitArguments) -> Result<()> {
    let (keeps, plan) = (arguments.keep_existing, init::ClusterPlan::from(arguments));
    if keeps && init::existing(&plan)?.is_some() {
        return report_kept(&plan.directory);
    }
    let genesis = init::create(&plan)?;
    if let Some(advice) = init::zone_loss_advice(&genesis) {
        report(&advice);
    }
    Ok(write!(stdout(), "{}", init::report_of(&plan, &genesis))?)
}

fn create_on_machines(arguments: InitArguments) -> Result<()> {
    let (keeps, plan) = (arguments.keep_existing, init::MachinesPlan::from(arguments));
    if keeps && init::existing_on_machines(&plan)?.is_some() {
        return report_kept(&plan.directory);
    }
    let genesis = init::create_on_machines(&plan)?;
    if let Some(advice) = init::zone_loss_advice(&genesis) {
        report(&advice);
    }
    writeln!(stdout(), "cluster {} in {}", genesis.cluster, plan.directory.display())?;
    for member in &genesis.members {
        let (name, node, zone, weight) = (&member.name, member.node, &member.zone, member.weight);
        let (quic, http) = (&member.address, &member.http_address);
        writeln!(
            stdout(),
            "  {name}  {node}  QUIC {quic}  HTTP {http}  zone {zone}  weight {weight}"
        )?;
    }
    write!(stdout(), "\n{}", init::next_steps(&plan))?;
    Ok(())
}

fn report_kept(directory: &Path) -> Result<()> {
    Ok(writeln!(stdout(), "{} holds this cluster already; nothing changed", directory.display())?)
}

fn add_nodes(arguments: AddNodeArguments, matches: &ArgMatches) -> Result<()> {
    let matches = matches.subcommand_matches("add-node").expect("add-node was typed");
    let keep_existing = matches.get_flag("keep_existing");
    let added = match matches.get_many::<init::Machine>("machine") {
        Some(machines) => init::add_machines(&init::AdditionPlan {
            directory: arguments.dir,
            machines: machines.cloned().collect(),
            data: arguments.data,
            keep_existing,
            variables: variables().collect(),
        })?,
        None => init::add_local_node(&arguments.into(), keep_existing)?,
    };
    for warning in &added.warnings {
        writeln!(io::stderr(), "warning: {warning}")?;
    }
    Ok(write!(stdout(), "{}", added.text)?)
}

fn add_client(plan: &init::ClientPlan) -> Result<()> {
    let directory = init::add_client(plan)?;
    let directory = directory.display();
    writeln!(stdout(), "client {} in {directory}; keep its key.pem secret", plan.name)?;
    writeln!(stdout(), "use it with: dynamo --config {directory}/client.toml get carts alice")?;
    writeln!(stdout(), "revoke it with: dynamo cluster revoke {directory}/certificate.pem")?;
    Ok(())
}

fn config(arguments: &ConfigArguments) -> Result<()> {
    if arguments.explain {
        let text = if arguments.markdown {
            settings::explain_markdown()
        } else {
            settings::explain_text()
        };
        write!(stdout(), "{text}")?;
        return Ok(());
    }
    let of_single_node = arguments.single_node.as_deref().map(init::single_node_config);
    let file = of_single_node
        .as_deref()
        .or(arguments.config.as_deref())
        .unwrap_or(Path::new(INSTALLED_CONFIG));
    let settings = load(file, &arguments.overrides, "genesis")?;
    start_log(&settings::Settings { log_filter: "warn".to_owned(), ..settings.clone() });
    let checked = run::check(&settings)?;
    run::check_machine(&settings, &checked)?;
    // Warnings come before the verdict.
    logging::flush();
    writeln!(
        stdout(),
        "{}: sound, node {} of cluster {}",
        file.display(),
        checked.node,
        checked.cluster
    )?;
    Ok(())
}

fn completions(shell: Shell) -> Result<()> {
    // Write to memory first, because the generator panics if a pipe is closed early.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "dynamo-node", &mut script);
    stdout().write_all(&script).context("cannot print the completions")
}

fn man(directory: &Path) -> Result<()> {
    let failed = || format!("cannot write man pages to {}", directory.display());
    std::fs::create_dir_all(directory).with_context(failed)?;
    // A man page joins the lines of a paragraph, so each step becomes a paragraph.
    let command = command().after_help(FIRST_STEPS.replace('\n', "\n\n"));
    clap_mangen::generate_to(command, directory).with_context(failed)
}
