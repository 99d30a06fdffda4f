"""Operating system interfaces: signals, limits, files, logs, sockets and installation checks."""
