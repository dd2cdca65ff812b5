//! Generates clients from a node's OpenAPI description. Each must store and read a binary value.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use fs_err as fs;

use crate::console::say;
use crate::scratch_cluster::Cluster;
use crate::workspace::{Workspace, create_empty, output_of};
use crate::{examples, npm, python};

pub(super) const SOURCES: &str = "scripts/sdk/generated";

/// Returns an interpreter that has the generator.
pub(crate) fn provide_tools(workspace: &Workspace) -> Result<PathBuf> {
    examples::provide_tools(workspace)?;
    python::with_requirements(&[workspace.root().join(SOURCES).join("requirements.txt")])
}

pub(super) fn run(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let python = provide_tools(workspace)?;
    let copy = super::install_typescript(workspace)?;
    let directory = copy.join("generated");
    create_empty(&directory)?;
    npm::copy_files(&workspace.root().join(SOURCES), &directory)?;
    let url = format!("http://{}", cluster.http(1));
    let generate = |options: &str| {
        let mut generator = Command::new(&python);
        generator.args(["-c", "from openapi_generator_cli import cli; cli()", "generate"]);
        generator.args(["--input-spec", &format!("{url}/v1/openapi.json")]);
        generator.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1");
        output_of(generator.args(options.split(' ')).current_dir(&directory))
    };
    let round_trip = |language: &str, program: &mut Command| {
        output_of(program.arg(&url).env("no_proxy", "*").current_dir(&directory))?;
        say(&format!("{language}: the generated client stores and reads a binary value"));
        anyhow::Ok(())
    };

    generate("-g python -p generateSourceCodeOnly=true")?;
    round_trip("Python", Command::new(&python).arg("round_trip.py"))?;

    // These two names collide with the generator's own identifiers. docs/use/clients.md says so too.
    generate(
        "-g go -o openapi -p withGoMod=false --parameter-name-mappings r=readQuorum \
         --model-name-mappings NewBucketSettings=BucketSettingsUpdate",
    )?;
    round_trip("Go", Command::new("go").args(["run", "round_trip.go"]))?;

    generate("-g typescript-fetch")?;
    // The generated imports have no file extensions.
    fs::write(directory.join("package.json"), r#"{"type": "commonjs"}"#)?;
    super::compile_program(&copy, &directory.join("round-trip.ts"))?;
    round_trip("TypeScript", Command::new("node").arg("round-trip.js"))
}
