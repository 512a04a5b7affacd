"""Tests of the rules that separate teams."""
