"""Simulated connections between clients and members."""
