"""The gateway's transport: gRPC and etcd's JSON API on one port.

`server` tells HTTP/2 from HTTP/1.1. `http2` and `http1` turn every request into an `exchange.Exchange`.
`grpc_api` and `json_api` read its messages and call the handlers that `rpc` declares.
"""
