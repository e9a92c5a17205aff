/** The client of raftlock, a lock service. Start with {@link raftlock.client.RaftlockClient}. */
module raftlock.client {
  requires java.net.http;

  exports raftlock.client;
}
