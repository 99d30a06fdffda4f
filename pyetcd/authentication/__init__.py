"""Authentication code shared by both APIs: password hashing and open-access warnings."""
