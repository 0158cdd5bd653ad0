apiVersion: v2
name: lockd
description: A distributed lock service, with TLS and access control
type: application
version: 0.13.0-dev
appVersion: v0.13.0-dev
kubeVersion: ">=1.30.0-0" # for the action sleep of preStop
