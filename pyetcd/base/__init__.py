"""General-purpose code, which knows nothing of members, stores or requests.

system/        process setup, logging, files and resource limits
parsers/       parsers for user input, such as URLs and durations
certificates/  TLS
bbolt/         the file format of the bbolt database
pyinstaller/   the hook that tells PyInstaller which modules to bundle
scheduler.py   shares the event loop's time among long requests
passwords.py   hashes and checks passwords in threads
tasks.py       owns the background tasks of a component
step_size.py   marks the constants that tests may shrink

The client's distribution contains this package, but lacks the libraries that only a server uses.
"""
