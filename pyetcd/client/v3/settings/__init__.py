"""An application's settings, which stay available through outages and invalid changes.

`source` follows the keys on the client's event loop. `last_good` parses them outside that loop, and
keeps the accepted ones in the file of `cache`. `follower` connects the two in each process, and
`live` has the classes that programs use. `failing_fields` explains a rejection, and `reporter`
publishes a process's `report`.
"""
