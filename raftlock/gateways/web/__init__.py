"""The web page at `/`.

The page is an empty frame and a script, which asks for the current view as HTML every two seconds. A view reads only
through the protocol, as the HTTP API does, so the same access rules apply and all shards look the same.
"""
