"""The YAML and JSON files that `export` writes and `import` reads, in pyetcdctl and the web UI.

    documents.py  parses a file into a tree of strings with line numbers
    reading.py    turns that tree into keys
    writing.py    turns keys into a file

A file maps names to values. Nested mappings and lists become folders, and numbers and words such as
`true` are stored as written. A key that has a lease or binary data is written as a top-level
*record*: `text` or `base64` holds the value, `key` holds a binary name in base64, and `lease` holds
the lease ID.
"""
