"""Parsers for user input: URLs, sizes, durations and points in time."""
