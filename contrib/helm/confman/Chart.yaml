apiVersion: v2
name: confman
description: Configs, feature flags, secrets, coordination and service discovery in one server
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.25.0-0"
