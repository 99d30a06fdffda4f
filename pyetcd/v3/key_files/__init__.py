"""The files that `export` writes and `import` reads, in pyetcdctl and the web UI.

    formats.py    decides which format a file has
    documents.py  parses YAML or JSON into a tree of strings with line numbers
    toml_file.py  does the same for TOML, and env_file.py for .env files
    reading.py    turns that tree into keys
    alterations.py  finds what an application's nested settings would get differently
    writing.py    turns keys into a YAML or JSON file

A file maps names to values. Nested mappings and lists become folders, and numbers and words such as
`true` are stored as written. A key that has a lease or binary data is written as a top-level
*record*: `text` or `base64` holds the value, `key` holds a binary name in base64, and `lease` holds
the lease ID.
"""
