"""When and how a server saves snapshots, and the backups that are made from them."""
