//! Installs Cassandra with Maven, once per machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use fs_err as fs;

use crate::console::progress;
use crate::setup::toolchain::{Need, find_program, program, provide};
use crate::shared_cache;
use crate::workspace::must_succeed;

const VERSION: &str = "5.0.9";
const COPY_JARS: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";
/// Cassandra's directives for the JIT compiler, which the JVM cannot read from inside the jar.
const DIRECTIVES: &str = "hotspot_compiler";

const TOOLS: [Need; 2] = [
    Need {
        name: "JDK 17",
        why: "to run Cassandra 5.0, which supports no later JDK; set JAVA_HOME if it is installed",
        debian_package: "openjdk-17-jdk-headless",
        is_there: || find_jdk().is_some(),
    },
    program!("mvn", "maven", "to download Cassandra"),
];

/// Returns a directory that contains a link named `java`, the jars in `lib`, and [`DIRECTIVES`].
pub(super) fn installed() -> Result<PathBuf> {
    let files = ["java", DIRECTIVES, &main_jar()];
    let is_complete = |directory: &Path| files.iter().all(|file| directory.join(file).is_file());
    shared_cache::tool(&format!("cassandra-{VERSION}"), is_complete, install)
}

fn install(directory: &Path) -> Result<()> {
    provide(&TOOLS)?;
    let jdk = find_jdk().context("cannot find JDK 17; set JAVA_HOME")?;
    progress(&format!("installing Cassandra {VERSION} once for this machine"));
    let work = directory.join("work");
    fs::create_dir(&work)?;
    fs::write(work.join("pom.xml"), pom())?;

    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--quiet", "--strict-checksums", COPY_JARS]);
    maven.args(["-DincludeScope=runtime", "-DoutputDirectory=../lib"]);
    // A temporary repository leaves the user's own Maven repository unchanged.
    maven.arg("-Dmaven.repo.local=repository");
    must_succeed(maven.env("JAVA_HOME", &jdk).current_dir(&work))?;

    let (mut jar, entry) = (Command::new(jdk.join("bin/jar")), format!("META-INF/{DIRECTIVES}"));
    must_succeed(jar.arg("xf").arg(directory.join(main_jar())).arg(&entry).current_dir(&work))?;
    fs::rename(work.join(entry), directory.join(DIRECTIVES))?;
    fs::os::unix::fs::symlink(jdk.join("bin/java"), directory.join("java"))?;
    Ok(fs::remove_dir_all(work)?)
}

fn main_jar() -> String {
    format!("lib/cassandra-all-{VERSION}.jar")
}

/// Inheriting from Cassandra's parent POM also gives indirect dependencies the versions that it ships.
fn pom() -> String {
    let artifact = |name| {
        format!(
            "<groupId>org.apache.cassandra</groupId><artifactId>{name}</artifactId>\
             <version>{VERSION}</version>"
        )
    };
    let (parent, all) = (artifact("cassandra-parent"), artifact("cassandra-all"));
    format!(
        "<project><modelVersion>4.0.0</modelVersion><parent>{parent}<relativePath/></parent>\
         <artifactId>bench</artifactId>\
         <dependencies><dependency>{all}</dependency></dependencies></project>"
    )
}

/// Looks in `JAVA_HOME`, on the path, and where Linux distributions install JDKs.
fn find_jdk() -> Option<PathBuf> {
    let configured = std::env::var_os("JAVA_HOME").map(PathBuf::from);
    let on_path = find_program("java")
        .and_then(|java| Some(java.canonicalize().ok()?.parent()?.parent()?.to_owned()));
    let installed = fs::read_dir("/usr/lib/jvm").into_iter().flatten().flatten();
    let mut all = configured.into_iter().chain(on_path).chain(installed.map(|it| it.path()));
    all.find(|jdk| is_jdk_17(jdk))?.canonicalize().ok()
}

fn is_jdk_17(directory: &Path) -> bool {
    let release = fs::read_to_string(directory.join("release")).unwrap_or_default();
    release.contains("JAVA_VERSION=\"17") && directory.join("bin/jar").is_file()
}
