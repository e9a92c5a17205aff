package raftlock.client;

import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;

/** An election: an exclusive lock whose holder, the leader, publishes a value such as its address. */
public final class Election {
  /**
   * A leader.
   *
   * @param value what it has proclaimed
   * @param owner its client's label
   * @param token the fencing token of its term
   */
  public record Leader(String value, String owner, long token) {}

  private final RaftlockClient client;
  private final LockRequest request;

  Election(RaftlockClient client, LockRequest request) {
    if (request.claims().size() != 1 || request.claims().get(0).limit() != 1) {
      throw new IllegalArgumentException("an election needs one exclusive claim");
    }
    this.client = client;
    this.request = request;
  }

  /**
   * Waits until elected.
   *
   * @return the term, which is a lock like any other; close it to resign
   */
  public FencedLock campaign(String value) throws InterruptedException {
    return client.acquire(request.withMetadata(metadata(value)));
  }

  /** Publishes a new value during a term. */
  public void proclaim(FencedLock term, String value) throws InterruptedException {
    if (!term.request().claims().equals(request.claims())) throw new IllegalArgumentException(term + " is not a term of this election");
    term.setMetadata(metadata(value));
  }

  /** {@return the current leader, by a linearizable read} */
  public Optional<Leader> leader() throws InterruptedException {
    Reply reply = client.read(new Transport.Request("leaders/" + Transport.escape(request.name()), null, Map.of()));
    if (reply.problem().equals("not-found")) return Optional.empty();
    Json body = reply.bodyOrThrow();
    return Optional.of(new Leader(body.text("value"), body.text("clientId"), body.integer("lockToken")));
  }

  /** Reports the current leader and then each change, on this thread, until it is interrupted or the client is closed. */
  public void observe(Consumer<Optional<Leader>> observer) throws InterruptedException {
    try (Watch watch = client.watch(request.name())) {
      Leader leader = null;
      Optional<Leader> reported = null;
      boolean synced = false;
      for (Watch.Event event; (event = watch.next()) != null; ) {
        switch (event.kind()) {
          case RESET -> {
            leader = null;
            synced = false;
          }
          case SYNCED -> synced = true;
          case ENDED, GONE -> leader = leader != null && leader.token == event.token() ? null : leader;
          default -> {
            if (event.exclusive() && !event.offer()) {
              leader = new Leader(event.metadata().getOrDefault("value", ""), event.owner(), event.token());
            }
          }
        }
        if (synced && !Optional.ofNullable(leader).equals(reported)) observer.accept(reported = Optional.ofNullable(leader));
      }
    }
  }

  private Map<String, String> metadata(String value) {
    var metadata = new HashMap<>(request.metadata());
    metadata.put("value", value);
    return metadata;
  }
}
