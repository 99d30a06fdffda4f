"""Generates the manual's references of flags, commands and metrics from the code."""
