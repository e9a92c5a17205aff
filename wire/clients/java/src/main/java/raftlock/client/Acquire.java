package raftlock.client;

import static java.util.concurrent.TimeUnit.HOURS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.math.BigDecimal;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.UUID;

/** One acquire under one idempotency key. It ends with a lease, or with nothing left behind. */
final class Acquire {
  private static final long WAIT_NS_MAX = HOURS.toNanos(1); // the HTTP API's limit
  private static final long GRACE_NS = SECONDS.toNanos(1);
  /** Refusals that the cluster has recorded under the key, so that no other attempt can succeed. */
  private static final Set<String> FINAL = Set.of("held", "timeout", "cancelled", "not-held");

  record Grant(long token, long sent) {}

  private final RaftlockClient client;
  private final LockRequest wanted;
  private final long waitNs;
  private final long ttlNs;
  private final Transport.Request request;
  private final Call call;
  private boolean granted;

  Acquire(RaftlockClient client, LockRequest wanted, long waitNs) {
    this.client = client;
    this.wanted = wanted;
    this.waitNs = Math.min(waitNs, WAIT_NS_MAX);
    ttlNs = RaftlockClient.nanos(wanted.ttl());
    var body = new HashMap<String, Object>(Map.of("clientId", client.owner, "ttl", seconds(ttlNs)));
    if (wanted.claims().size() == 1) body.putAll(wanted.claims().get(0).toJson());
    else body.put("claims", wanted.claims().stream().map(Claim::toJson).toList());
    if (!wanted.metadata().isEmpty()) body.put("metadata", wanted.metadata());
    if (waitNs > 0) body.putAll(Map.of("blocking", true, "timeout", seconds(this.waitNs)));
    request = new Transport.Request("locks/acquire", Json.write(body), Map.of("Idempotency-Key", UUID.randomUUID().toString()));
    call = new Call(client.transport, request);
  }

  /** Converts to seconds, rounded up to milliseconds. */
  static BigDecimal seconds(long ns) {
    return BigDecimal.valueOf(-Math.floorDiv(-ns, 1_000_000), 3);
  }

  /** Returns a grant whose deadline has not passed, or null if the lock was not granted. */
  Grant run() throws InterruptedException {
    try {
      return acquire();
    } catch (InterruptedException e) {
      if (!cancel()) e.addSuppressed(unknown("interrupted"));
      throw e;
    }
  }

  private Grant acquire() throws InterruptedException {
    long timeoutNs = client.transport.timeoutNs;
    // A new leader restarts the wait, so the client enforces the limit too.
    Reply reply = waitNs > 0 ? call.asLongPoll(ttlNs).run(Math.max(waitNs + GRACE_NS, timeoutNs)) : call.within(ttlNs).run(timeoutNs);
    if (reply == null && waitNs > 0 && call.uncertain()) return abandon(call.failure());
    if (reply == null) throw failure(new RaftlockException.Unavailable(call.failure()));
    if (!reply.ok()) return refused(reply);
    granted = true;
    if (!(reply.body().members().get("lockToken") instanceof Long token)) {
      throw failure(new RaftlockException.Unavailable("the response has no token"));
    }
    if (LeaseClock.SYSTEM.now() - reply.sent() < ttlNs / 3) return new Grant(token, reply.sent());

    // The lease counts from before the request, and the wait has used much of it.
    var renew = new Call(client.transport, Transport.Request.post("renew", Map.of("resourceId", wanted.name(), "lockToken", token)));
    long end = System.nanoTime() + timeoutNs;
    while ((reply = renew.within(ttlNs).run(end - System.nanoTime())) != null) {
      if (!reply.ok()) return refused(reply);
      if (LeaseClock.SYSTEM.now() < Lease.deadline(reply.sent(), ttlNs)) return new Grant(token, reply.sent());
    }
    throw failure(new RaftlockException.Unavailable("the grant could not be renewed in time: " + renew.failure()));
  }

  private Grant refused(Reply reply) {
    if (FINAL.contains(reply.problem())) return null;
    if (!reply.problem().equals("ending")) throw failure(reply.refusal());
    granted = true;
    return abandon(reply.detail());
  }

  private Grant abandon(String why) {
    if (!cancel()) throw unknown(why);
    return null;
  }

  /** A failure can be reported as such only once no attempt can take effect. */
  private RuntimeException failure(RuntimeException failure) {
    return cancel() ? failure : unknown(failure.getMessage());
  }

  private boolean cancel() {
    if (!granted && !call.uncertain()) return true;
    var cancel = new Call(client.transport, new Transport.Request("locks/cancel", request.body(), request.headers()));
    return client.cleanup.confirm(cancel.within(ttlNs), client.transport.timeoutNs);
  }

  private RaftlockException unknown(String why) {
    return new RaftlockException.OutcomeUnknown(Json.write(wanted.name()) + " may have been granted, and is being cancelled (" + why + ")");
  }
}
