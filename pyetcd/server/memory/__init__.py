"""How much memory a member may use, and how it is divided. Start reading at `budget.py`."""
