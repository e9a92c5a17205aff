"""The generated messages."""

from google.protobuf import descriptor_pb2, descriptor_pool

from raftlock.gateways.etcd.proto import etcd_pb2, generate


def test_the_generated_files_are_current():
    """If not, run `python -m raftlock.gateways.etcd.proto.generate`."""

    def code(text):
        # Another release of protoc may differ in the version that it records.
        return [
            line
            for line in text.splitlines()
            if not line.strip(" ,").isdigit() and "Version:" not in line
        ]

    fresh = {name: code(text) for name, text in generate.generated().items()}

    assert fresh == {path.name: code(path.read_text()) for path in generate.HERE.glob("*_pb2.py*")}
    assert sorted(fresh) == ["etcd_pb2.py", "etcd_pb2.pyi"]


def test_an_etcd_client_can_register_its_messages_in_the_same_process():
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(etcd_pb2.DESCRIPTOR.serialized_pb)

    for name, package, message in [
        ("rpc", "etcdserverpb", "PutRequest"),
        ("kv", "mvccpb", "Event"),
    ]:
        pool.Add(
            descriptor_pb2.FileDescriptorProto(
                name=f"{name}.proto", package=package, message_type=[{"name": message}]
            )
        )
        assert pool.FindMessageTypeByName(f"{package}.{message}").file.name == f"{name}.proto"
