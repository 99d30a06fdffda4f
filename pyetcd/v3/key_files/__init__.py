"""The YAML and JSON files that `export` writes and `import` reads, in pyetcdctl and the web UI.

    documents.py  parses a file into a tree of strings that remember their line
    reading.py    turns that tree into keys
    writing.py    turns keys into a file

A file maps names to values. Nested mappings and lists become folders, and numbers and words such as
`true` are stored as written. What a string cannot express is a *record* at the top level: `text` or
`base64` holds the value, `key` holds a binary name in base64, and `lease` the ID of the lease.
"""
