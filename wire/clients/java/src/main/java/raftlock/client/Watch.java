package raftlock.client;

import java.io.IOException;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * The holders of a name or prefix, and then every change in order. It resumes on any endpoint, however long that takes.
 * One thread at a time may read it, and any thread may close it.
 */
public final class Watch implements AutoCloseable {
  private static final long SILENCE_NS_MAX = TimeUnit.SECONDS.toNanos(12); // nodes send a heartbeat every 5 s

  /** The kinds of event. */
  public enum Kind {
    /** Forget all holders; the current ones follow. */
    RESET,
    /** A current holder, which may be repeated. */
    HOLDER,
    /** Before {@code SYNCED}: forget this holder, if you have seen it. */
    GONE,
    /** The holders are complete. */
    SYNCED,
    /** The lock was granted. */
    GRANTED,
    /** The lock was offered to a waiter. */
    OFFERED,
    /** The waiter accepted the offer. */
    TAKEN_UP,
    /** The holder changed its metadata. */
    METADATA,
    /** The lock was force-released, and is left to expire. */
    ENDING,
    /** The grant has ended. */
    ENDED
  }

  /**
   * An event. What does not apply to its kind is empty or 0.
   *
   * @param kind what happened
   * @param name the lock's name
   * @param token the grant's fencing token
   * @param owner the grant's owner
   * @param metadata the grant's metadata
   * @param exclusive whether the grant admits no other holder
   * @param offer whether the grant is an offer that has not been accepted
   * @param cause why the grant ended or the watch was reset
   */
  public record Event(
      Kind kind, String name, long token, String owner, Map<String, String> metadata, boolean exclusive, boolean offer, String cause) {}

  private final RaftlockClient client;
  private final String path;
  private String lastId;
  private int endpoint;
  private volatile Lines stream;
  private volatile boolean closed;

  Watch(RaftlockClient client, String parameter, String value) throws InterruptedException {
    this.client = client;
    path = "watch?" + parameter + "=" + Transport.escape(value);
    adopt(call().read());
  }

  /**
   * Waits for the next event.
   *
   * @return the event, or null once the watch or its client is closed
   * @throws RaftlockException.Refused if the cluster refuses to resume the watch
   */
  public Event next() throws InterruptedException {
    while (!closed) {
      if (stream == null) {
        Thread.sleep(100);
        Reply reply = call().run(client.transport.timeoutNs);
        if (reply != null) adopt(reply);
        continue;
      }
      try {
        Event event = read();
        if (event != null) return event;
      } catch (IOException | Json.Malformed broken) {
        client.transport.leave(endpoint);
        drop();
      } catch (InterruptedException e) {
        drop(); // part of an event may have been read
        throw e;
      }
    }
    return null;
  }

  @Override
  public void close() {
    closed = true;
    client.watches.remove(this);
    Lines open = stream;
    if (open != null) open.close();
  }

  private Call call() {
    return new Call(client.transport, new Transport.Request(path, null, lastId == null ? Map.of() : Map.of("Last-Event-ID", lastId)));
  }

  private void adopt(Reply reply) {
    reply.bodyOrThrow();
    endpoint = client.transport.preferred();
    stream = reply.stream();
    if (closed) stream.close();
  }

  private void drop() {
    stream.close();
    stream = null;
  }

  /** Reads up to an empty line. Returns null for a heartbeat, or a kind of event that this version does not know. */
  private Event read() throws IOException, InterruptedException {
    String id = lastId;
    Json data = new Json(Map.of());
    for (String line; !"".equals(line = stream.next(SILENCE_NS_MAX)); ) {
      if (line == null) throw new IOException("the stream has ended");
      if (line.startsWith("id:")) id = line.substring(3).strip();
      if (line.startsWith("data:")) data = Json.parse(line.substring(5));
    }
    if (data.is("kind", "closed")) throw new IOException(data.text("detail"));
    lastId = id;
    for (Kind kind : Kind.values()) {
      if (data.is("kind", kind.name().toLowerCase(Locale.ROOT))) return event(kind, data);
    }
    return null;
  }

  private static Event event(Kind kind, Json data) {
    var metadata = new HashMap<String, String>();
    data.object("metadata").members().forEach((key, value) -> metadata.put(key.toString(), String.valueOf(value)));
    long token = kind == Kind.RESET || kind == Kind.SYNCED ? 0 : data.integer("lockToken");
    return new Event(kind, data.text("resourceId"), token, data.text("clientId"), Map.copyOf(metadata),
        data.is("limit", 1L), data.is("offer", true), data.text("cause"));
  }
}
