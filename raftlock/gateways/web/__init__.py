"""The web page at `/` of each node.

The page is an empty frame and a script, which asks for the current view as HTML every two seconds. A view reads locks
through the local client, as the HTTP API does, so the same access rules apply.
"""
