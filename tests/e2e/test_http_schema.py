"""The OpenAPI document against a real node: generated requests get documented answers, and none of them a 500."""

from collections.abc import Iterator

import pytest
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from schemathesis.checks import not_a_server_error
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

from raftlock.admin.bootstrap import bootstrap
from raftlock.gateways.http.openapi import document
from tests.e2e.conftest import Cluster
from tests.properties import examples

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("http_schema"), pytest.mark.slow]

# A watch's response does not end. test_http_claims.py checks its events against the document.
SCHEMA = schemathesis.openapi.from_dict(document()).exclude(path="/api/v1/watch")
OPERATIONS = [one.ok() for one in SCHEMA.get_all_operations()]


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A cluster of one node."""
    cluster = Cluster(tmp_path_factory.mktemp("one"))
    try:
        cluster.start(1)
        bootstrap({1: cluster.peer(1)}, wait_s=60)
        yield cluster.http(1)
    finally:
        cluster.stop_all()


# Not schemathesis's own `parametrize`: under pytest 9.2 it gives all operations one test id.
@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.label)
@given(data=st.data())
@settings(
    max_examples=examples(80),
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=list(HealthCheck),
)
def test_generated_requests_get_documented_answers(
    operation: schemathesis.APIOperation, root: str, data: st.DataObject
) -> None:
    """Whatever the document allows, and what it does not, is answered with a status and a schema that it lists."""
    case = data.draw(st.one_of(map(operation.as_strategy, schemathesis.GenerationMode)))
    if isinstance(case.body, dict) and case.body.get("blocking") is True:
        case.body["timeout"] = 0.01
    case.call_and_validate(
        base_url=root,
        checks=[
            not_a_server_error,
            status_code_conformance,
            content_type_conformance,
            response_schema_conformance,
        ],
    )
