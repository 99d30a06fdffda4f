"""Parsers for user input: URLs, sizes, durations, points in time and backup locations."""
