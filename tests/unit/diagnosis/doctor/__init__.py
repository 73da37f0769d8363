"""Tests of the ledger, the memory rules and the limit policy."""
