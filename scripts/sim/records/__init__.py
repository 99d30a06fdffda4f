"""Records of everything that was committed, against which responses are checked."""
