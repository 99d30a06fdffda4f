"""What a member does between its start and its first client request."""
