"""An API key from a pipe, as `kubectl exec` passes it."""

import os

import click

from raftlock.cli.connect import access_key
from raftlock.cli.connection_flags import endpoints_option
from raftlock.client.access_keys import key_now


def test_every_client_of_a_command_gets_the_piped_key():
    @click.command()
    @endpoints_option
    def two_clients(**_):
        return [key_now(access_key()) for _ in range(2)]

    read, write = os.pipe()
    os.write(write, b"secret\n")
    os.close(write)

    keys = two_clients.main(["--access-key-file", f"/dev/fd/{read}"], standalone_mode=False)
    os.close(read)

    assert keys == ["secret", "secret"]
