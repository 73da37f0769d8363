"""Diagnosis over time: shapes, Prometheus and recordings."""
