"""Lets a gateway serve the names of every shard of its set.

`router` has one local client for each shard, and `lists`, `watch` and `audit` merge their results. The client of another
shard sees it as just another `LocalNode`: `remote` keeps a `link` to the peer port of one of that shard's nodes, where
`inbound` attaches each caller as an ordinary client.
"""
