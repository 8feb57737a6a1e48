"""Clusters, clients and tables for the measurements."""
