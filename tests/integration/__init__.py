"""Tests that run miniet as a user does: its servers, node, traces and pages."""
