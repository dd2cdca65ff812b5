//! Runs the libraries inside real servers. `test_services.py` describes the load and the verdict.

use std::path::PathBuf;

use anyhow::Result;

use super::{PYTHON, PYTHON_TESTS};
use crate::python;
use crate::scratch_cluster::Cluster;
use crate::workspace::Workspace;

/// Returns an interpreter that has gunicorn and uvicorn.
pub(crate) fn provide_tools(workspace: &Workspace) -> Result<PathBuf> {
    super::install_typescript(workspace)?;
    let file = |folder| workspace.root().join(folder).join("requirements.txt");
    python::with_requirements(&[PYTHON, PYTHON_TESTS].map(file))
}

pub(super) fn run(workspace: &Workspace, cluster: &Cluster) -> Result<()> {
    let mut driver = super::with_library(workspace, &provide_tools(workspace)?);
    let copy = super::build_typescript(workspace)?;
    super::compile_tests(workspace, &copy)?;
    cluster.require_token(3, "sdk", super::TOKEN)?;
    driver.args(["-m", "unittest", "--failfast", "test_services"]);
    driver.env("SDK_NODE_SERVICE", copy.join("build/service.js"));
    // With TLS, a connection that two processes share would break instead of mixing up responses.
    super::run_on(cluster, "http", driver.current_dir(workspace.root().join(PYTHON_TESTS)))
}
