"""Parsers for URLs, sizes, durations, points in time, backup locations and untrusted text."""
