package raftlock.client;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;

/**
 * A granted lock, which is renewed until it is closed or lost. It is safe for use by several threads.
 *
 * <p>If it is lost, the thread that acquired it is interrupted, and {@link #close} throws. Close it even then, once the
 * work has stopped. A thread can pause after any check, so send the {@linkplain #token token} with every write.
 */
public final class FencedLock implements AutoCloseable {
  private enum Phase { HELD, LOST, CLOSED }

  final Lease lease;
  private final RaftlockClient client;
  private final LockRequest request;
  private final long token;
  private final Interrupter interrupter = new Interrupter();
  private final AtomicReference<Phase> phase = new AtomicReference<>(Phase.HELD);
  private final CompletableFuture<RaftlockException.LockLost> loss = new CompletableFuture<>();
  private final AtomicLong serial = new AtomicLong();

  FencedLock(RaftlockClient client, LockRequest request, Acquire.Grant grant) {
    this.client = client;
    this.request = request;
    token = grant.token();
    lease = new Lease(grant.sent(), request.ttl().toNanos());
    if (!request.interruptOnLoss()) interrupter.close();
  }

  /** {@return the fencing token, which is larger than that of every earlier grant of these names} */
  public long token() {
    return token;
  }

  /** {@return what was acquired} */
  public LockRequest request() {
    return request;
  }

  /** {@return whether the lock is still held} This reads the clock, so it is right even after a pause or a suspend. */
  public boolean isHeld() {
    return isHeldAt(LeaseClock.SYSTEM.now());
  }

  /** {@return how long the lock stays held if no further renewal succeeds} */
  public Duration remaining() {
    long now = LeaseClock.SYSTEM.now();
    return isHeldAt(now) ? Duration.ofNanos(lease.deadline() - now) : Duration.ZERO;
  }

  /** Throws {@link RaftlockException.LockLost} unless the lock is still held. */
  public void ensureHeld() {
    if (!isHeld()) throw lost(lease.why());
  }

  /** {@return a stage that completes with the reason if the lock is lost, and never if it is closed first} */
  public CompletionStage<RaftlockException.LockLost> onLoss() {
    return loss.minimalCompletionStage();
  }

  /** Replaces the metadata that others see. */
  public void setMetadata(Map<String, String> metadata) throws InterruptedException {
    change("change-metadata", Map.of("metadata", Map.copyOf(metadata), "serial", serial.incrementAndGet()));
  }

  /**
   * Releases the lock, even if the thread is interrupted. The lock interrupts nobody afterwards, and takes back an
   * interrupt of its own that is still pending on this thread. Closing again does nothing.
   *
   * @throws RaftlockException.LockLost if the lock had been lost
   * @throws RaftlockException.OutcomeUnknown if the release is not confirmed in time; the client keeps repeating it
   */
  @Override
  public void close() {
    isHeld();
    Phase was = phase.getAndSet(Phase.CLOSED);
    interrupter.close();
    if (was == Phase.CLOSED) return;
    lease.end("it was closed", true);
    var release = new Call(client.transport, Transport.Request.post("release", body(Map.of()))).within(lease.ttlNs);
    try {
      if (was == Phase.LOST) {
        client.cleanup.submit(release);
        throw lost(lease.why());
      }
      long end = System.nanoTime() + client.transport.timeoutNs;
      Reply reply = Interrupter.uninterruptibly(() -> release.run(end - System.nanoTime()));
      if (reply == null || !reply.ok()) {
        String why = reply == null ? release.failure() : reply.detail();
        client.cleanup.submit(release);
        throw new RaftlockException.OutcomeUnknown("the release of " + this + " is not confirmed (" + why + ")");
      }
      // After an attempt without an answer, the likely reason for false is that attempt.
      boolean forced = reply.body().members().containsKey("forcing");
      if (reply.body().is("released", false) && (forced || !release.uncertain())) {
        throw lost(forced ? reply.detail() : "it had ended before its release");
      }
    } finally {
      client.renewer.remove(this);
    }
  }

  @Override
  public String toString() {
    return Json.write(request.name()) + " (token " + token + ")";
  }

  boolean isHeldAt(long now) {
    if (lease.isLost(now) && phase.compareAndSet(Phase.HELD, Phase.LOST)) {
      interrupter.fire();
      // The application's callbacks must not run on the watchdog's thread.
      loss.completeAsync(() -> lost(lease.why()), client::runCallback);
    }
    return phase.get() == Phase.HELD;
  }

  /** Ends the lock because the client is closing. Returns whether another thread was told, and should soon close it. */
  boolean revoke() {
    if (interrupter.targetsCurrentThread()) interrupter.close();
    lease.end("the client was closed", true);
    isHeld();
    return !request.interruptOnLoss() || !interrupter.targetsCurrentThread();
  }

  /** Returns whether the reply says that the lock has ended or was force-released. */
  boolean endIfRefused(Reply reply) {
    boolean gone = reply.problem().equals("not-held");
    if (!gone && !reply.problem().equals("ending")) return false;
    lease.end(reply.detail(), gone);
    isHeld();
    return true;
  }

  Json change(String operation, Map<String, ?> fields) throws InterruptedException {
    ensureHeld();
    var call = new Call(client.transport, Transport.Request.post(operation, body(fields))).within(lease.ttlNs);
    Reply reply = call.run(client.transport.timeoutNs);
    // A stale serial means that this change, or a later one, has been applied.
    if (reply != null && (reply.ok() || reply.problem().equals("stale-serial"))) return reply.body();
    if (reply != null && endIfRefused(reply)) throw lost(reply.detail());
    String why = reply == null ? call.failure() : reply.detail();
    if (call.uncertain()) throw new RaftlockException.OutcomeUnknown(operation + " of " + this + " is not confirmed (" + why + ")");
    throw reply == null ? new RaftlockException.Unavailable(why) : reply.refusal();
  }

  Map<String, Object> body(Map<String, ?> fields) {
    var body = new HashMap<String, Object>(fields);
    body.put("resourceId", request.name());
    body.put("lockToken", token);
    return body;
  }

  private RaftlockException.LockLost lost(String why) {
    return new RaftlockException.LockLost(this + " is not held: " + why);
  }
}
