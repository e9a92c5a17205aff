"""The protocol-neutral client through which gateways use the node that they run in."""
