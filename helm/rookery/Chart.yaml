apiVersion: v2
name: rookery
description: An XMPP server, standalone or clustered
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.30.0-0"
