"""The replicated state of a `Server`. Start reading at `replicated_state.py`."""
