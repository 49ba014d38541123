apiVersion: v2
name: dfs
description: An experimental CSI driver that gives pods volumes on an existing dfs cluster
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.25.0-0"
