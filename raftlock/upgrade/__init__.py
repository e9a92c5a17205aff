"""What exists only for a rolling upgrade from release 0.2.0, which has no links.

    forwarding.py   an upgraded follower forwards a link's requests to an old leader
    acquire.py      keyed acquires before state machine version 12
    inbound.py      an old node's gateway reaches an upgraded shard
    outbound.py     an upgraded node's gateway reaches an old shard, with the sessions of sessions.py
    channels.py     the messages of the last two

The next release deletes this package, its imports, and these hooks:

    gateways/cluster/shard.py         `TwoStepAcquire` becomes `KeyedAcquire`
    replica/admission/checks.py       `_check_confirmed`, and both rows of `before_forwarding` above `clients.forwarding`
    replica/admission/forwarding.py   the branch of `Forwarder.frame` that uses `aliases`, and the argument `versions`
    replica/clients/connections.py    the three uses of `aliases`
    server/gateway/worker.py          `MixedConnector`, which leaves `NodeConnector`
    server/net/peer_listener.py       the two uses of `old_gateways`
    server/node.py                    the two uses of `old_gateways`

So do tests/upgrade, `make upgrade-test` and the step `upgrade` of .ci, unless they move on to the next pair of releases.
"""
