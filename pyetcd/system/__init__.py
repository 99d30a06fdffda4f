"""Operating system interfaces: signals, limits, logs, sockets and installation checks."""
