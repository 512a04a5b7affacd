"""Tests that nothing grows with age: reference cycles, and years on an accelerated clock."""
