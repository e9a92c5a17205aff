package raftlock.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.locks.LockSupport;

/**
 * Enforces deadlines, and renews leases in batches. Its thread never waits for the network. A renewal that is slow is
 * not abandoned: another is sent to the next endpoint, and either answer counts.
 */
final class Renewer {
  private static final long TICK_NS = MILLISECONDS.toNanos(100); // timers do not count suspend
  private static final long RESEND_NS_MAX = SECONDS.toNanos(2);
  private static final long PATIENCE_NS_MAX = SECONDS.toNanos(10);
  private static final int BATCH_LOCKS_MAX = 1_000;
  private static final int BATCH_SIZE_MAX = 250_000;
  private static final int ANSWERED = -1;

  /** When to renew next, and the endpoint that owes an answer. */
  private record Plan(long due, int endpoint) {}

  private final Map<FencedLock, Plan> plans = new ConcurrentHashMap<>();
  private final Transport transport;
  private final Executor executor;
  private final Thread thread = RaftlockClient.daemons("watchdog").newThread(this::run);

  Renewer(Transport transport, Executor executor) {
    this.transport = transport;
    this.executor = executor;
    thread.start();
  }

  void add(FencedLock lock, long sent) {
    long due = sent + lock.lease.ttlNs / 3;
    plans.put(lock, new Plan(due, ANSWERED));
    if (due - LeaseClock.SYSTEM.now() < TICK_NS) LockSupport.unpark(thread);
  }

  void remove(FencedLock lock) {
    plans.remove(lock);
  }

  Collection<FencedLock> locks() {
    return plans.keySet();
  }

  void close() {
    thread.interrupt();
    Interrupter.uninterruptibly(() -> {
      thread.join();
      return null;
    });
  }

  private void run() {
    while (!Thread.interrupted()) {
      long now = LeaseClock.SYSTEM.now();
      long wake = now + TICK_NS;
      var dueByTtl = new HashMap<Long, List<FencedLock>>();
      plans.forEach((lock, plan) -> {
        if (plan.due <= now && lock.lease.isRenewable()) dueByTtl.putIfAbsent(lock.lease.ttlNs, new ArrayList<>());
      });
      for (var entry : plans.entrySet()) {
        FencedLock lock = entry.getKey();
        Plan plan = entry.getValue();
        if (!lock.isHeldAt(now)) continue;
        wake = Math.min(wake, lock.lease.deadline());
        if (!lock.lease.isRenewable()) continue;
        // Locks that are nearly due join in, so that batches form.
        long early = plan.endpoint == ANSWERED ? lock.lease.ttlNs / 6 : 0;
        List<FencedLock> due = dueByTtl.get(lock.lease.ttlNs);
        if (due != null && plan.due - early <= now) {
          due.add(lock);
          if (plan.endpoint != ANSWERED) transport.leave(plan.endpoint);
        }
        wake = Math.min(wake, plan.due > now ? plan.due : now + resendNs(lock));
      }
      dueByTtl.values().forEach(due -> dispatch(due, now));
      LockSupport.parkNanos(wake - LeaseClock.SYSTEM.now());
    }
  }

  private static long resendNs(FencedLock lock) {
    return Math.min(lock.lease.ttlNs / 6, RESEND_NS_MAX);
  }

  private void dispatch(List<FencedLock> due, long now) {
    int endpoint = transport.preferred();
    for (int from = 0, to = 0; from < due.size(); from = to) {
      for (int size = 0; to < due.size() && to - from < BATCH_LOCKS_MAX && size < BATCH_SIZE_MAX; to++) {
        FencedLock lock = due.get(to);
        size += 64 + 6 * lock.request().name().length(); // at most, as JSON
        plans.replace(lock, new Plan(now + resendNs(lock), endpoint));
      }
      List<FencedLock> batch = due.subList(from, to);
      executor.execute(() -> renew(batch, endpoint));
    }
  }

  private void renew(List<FencedLock> batch, int endpoint) {
    long ttlNs = batch.get(0).lease.ttlNs;
    var request = Transport.Request.post("renew-many", Map.of("locks", batch.stream().map(lock -> lock.body(Map.of())).toList()));
    try {
      Reply reply = transport.exchange(endpoint, request, transport.credential.get(), Math.min(ttlNs, PATIENCE_NS_MAX));
      List<Json> outcomes = reply.ok() ? reply.body().objects("locks") : List.of();
      if (outcomes.size() != batch.size()) throw new IOException(reply.detail());
      long now = LeaseClock.SYSTEM.now();
      for (int i = 0; i < batch.size(); i++) {
        FencedLock lock = batch.get(i);
        if (outcomes.get(i).is("success", true) && outcomes.get(i).is("lockToken", lock.token())) {
          lock.lease.renewed(reply.sent(), now);
          plans.replace(lock, new Plan(reply.sent() + ttlNs / 3, ANSWERED));
        } else {
          lock.endIfRefused(new Reply(409, outcomes.get(i), reply.sent(), null));
        }
      }
    } catch (IOException | Json.Malformed e) {
      System.getLogger("raftlock.client").log(System.Logger.Level.DEBUG, "a renewal failed", e);
      long soon = LeaseClock.SYSTEM.now() + Math.min(ttlNs / 20, TICK_NS);
      for (FencedLock lock : batch) {
        plans.computeIfPresent(lock, (same, plan) -> plan.endpoint == endpoint ? new Plan(Math.min(plan.due, soon), endpoint) : plan);
      }
    } catch (InterruptedException closed) {
      Thread.currentThread().interrupt();
    }
    LockSupport.unpark(thread);
  }
}
