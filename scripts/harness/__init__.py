"""What tests and scripts share: real members as processes, and the programs around them."""
