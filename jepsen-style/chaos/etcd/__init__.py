"""The workloads that reach the cluster through its etcd gateways, with the client library aetcd."""
