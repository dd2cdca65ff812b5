apiVersion: v2
name: dynamo
description: A leaderless, always-writable, replicated key-value store
# The version of the chart. The value `image` chooses the version of the programs.
version: 0.2.0
# Pods of a Job have the label batch.kubernetes.io/job-name since this version.
kubeVersion: ">=1.27.0-0"
