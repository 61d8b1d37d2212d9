"""Comparison of MUC/Sub and the HTTP API with ejabberd."""
