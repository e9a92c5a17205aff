"""The gateway knows every field of etcd's requests. Protobuf would drop an unknown one without a word."""

import pytest

from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from tests.etcd import api


def fields_of(message, above=()):
    """Describe a message's fields, and those of the messages within."""
    if message is None or message.name in above:
        return None
    return {
        field.name: (
            field.number,
            field.type,
            field.is_repeated,
            field.enum_type and {value.name: value.number for value in field.enum_type.values},
            fields_of(field.message_type, (*above, message.name)),
        )
        for field in message.fields
    }


@pytest.mark.e2e
def test_each_request_has_the_fields_of_etcds():
    for path in api.METHODS:
        theirs = api._method(path).input_type
        assert fields_of(pb.DESCRIPTOR.message_types_by_name[theirs.name]) == fields_of(theirs), (
            path
        )
