"""Which member should lead, and the record of leader changes."""
