apiVersion: v2
name: threefold
description: A replicated log store on one or three hosts, with a collector on each node
type: application
version: 0.12.0
appVersion: 0.12.0 # as in common/__init__.py
kubeVersion: ">=1.25.0-0"
