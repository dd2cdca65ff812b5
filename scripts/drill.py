#!/usr/bin/env python3
"""Another name for `cargo xtask drill`. Run it from the top of the repository."""

import os
import sys

os.execvp("cargo", ["cargo", "xtask", "drill", *sys.argv[1:]])
