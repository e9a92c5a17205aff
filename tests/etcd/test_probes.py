"""Health probes get the same answers from etcd and from raftlock."""

from contextlib import closing
from http.client import HTTPConnection

import grpc
import pytest

from tests.etcd.clusters import PATIENCE_S

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd")]

SERVING, SERVICE_UNKNOWN = b"\x08\x01", b"\x08\x03"
OTHER_SERVICE = b"\x0a\x01x"


def test_http_probes(shared):
    expected = {
        "OPTIONS /": "",
        "GET /health?exclude=NOSPACE&serializable=true": '{"health":"true","reason":""}',
        "GET /livez": "ok\n",
        "GET /livez?verbose": "[+]serializable_read ok\nok\n",
        "GET /livez?verbose&exclude=serializable_read&exclude=unknown": "ok\n",
        "GET /livez/serializable_read": "ok\n",
        "GET /readyz": "ok\n",
        "GET /readyz/data_corruption": "ok\n",
        "GET /readyz/serializable_read": "ok\n",
        "GET /readyz/linearizable_read?verbose": "[+]linearizable_read ok\nok\n",
    }
    with closing(HTTPConnection(shared.endpoints[0], timeout=PATIENCE_S)) as connection:
        for request, body in expected.items():
            connection.request(*request.split())
            response = connection.getresponse()
            assert (response.status, response.read().decode()) == (200, body), request


def test_grpc_probes(shared):
    with grpc.insecure_channel(shared.endpoints[0], [("grpc.enable_http_proxy", 0)]) as channel:
        check = channel.unary_unary("/grpc.health.v1.Health/Check")
        watch = channel.unary_stream("/grpc.health.v1.Health/Watch")

        assert check(b"", timeout=PATIENCE_S) == next(watch(b"", timeout=PATIENCE_S)) == SERVING
        assert next(watch(OTHER_SERVICE, timeout=PATIENCE_S)) == SERVICE_UNKNOWN
        with pytest.raises(grpc.RpcError) as raised:
            check(OTHER_SERVICE, timeout=PATIENCE_S)
        assert raised.value.code() == grpc.StatusCode.NOT_FOUND
