apiVersion: v2
name: rookery
description: An XMPP server, standalone or clustered
type: application
version: 0.2.1
appVersion: "0.2.0"
kubeVersion: ">=1.30.0-0"
