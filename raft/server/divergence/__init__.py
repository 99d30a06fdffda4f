"""Detects servers whose results or states differ. Start reading at `consistency_check.py`."""
