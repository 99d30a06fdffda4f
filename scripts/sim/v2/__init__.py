"""Simulated clients of the v2 API, and the checks of their responses."""
