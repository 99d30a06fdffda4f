"""Where a restored or forced cluster branched off, and at which revision it continues."""
