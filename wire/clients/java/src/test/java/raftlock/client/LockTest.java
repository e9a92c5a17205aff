package raftlock.client;

import static raftlock.client.Gateway.problem;
import static raftlock.client.Tests.equal;
import static raftlock.client.Tests.raises;
import static raftlock.client.Tests.until;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** What is particular to Java: interrupts, closing, and the {@code Lock} view. */
final class LockTest {
  private static final LockRequest LONG = LockRequest.of("a").withTtl(Duration.ofMinutes(10));
  private static final LockRequest SHORT = LONG.withTtl(Duration.ofSeconds(1));

  private LockTest() {}

  private static long keys(List<Gateway.Seen> requests) {
    return requests.stream().map(Gateway.Seen::key).distinct().count();
  }

  private static Thread start(Runnable task) {
    var thread = new Thread(task);
    thread.start();
    return thread;
  }

  static void testLossInterruptsAndCloseTakesTheInterruptBack() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      gateway.renewWith(one -> problem(503, "unknown"));
      FencedLock lock = client.acquire(SHORT);
      until(Thread.currentThread()::isInterrupted);
      equal(List.of(), gateway.seen("release"));
      raises(RaftlockException.LockLost.class, "renewed in time", lock::close);
      equal(false, Thread.interrupted());
      until(() -> !gateway.seen("release").isEmpty());
    }
  }

  static void testLockWithoutInterruptReportsLossByItsStage() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      gateway.renewWith(one -> problem(409, "not-held"));
      FencedLock lock = client.acquire(SHORT.withoutInterrupt());
      lock.onLoss().toCompletableFuture().get();
      equal(false, lock.isHeld() || Thread.interrupted());
    }
  }

  static void testCloseReleasesOnAnInterruptedThread() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      FencedLock lock = client.acquire(LONG);
      Thread.currentThread().interrupt();
      lock.close();
      equal(true, Thread.interrupted());
      equal(7L, gateway.seen("release").get(0).body().integer("lockToken"));
    }
  }

  static void testInterruptAndClientCloseCancelAWait() throws Exception {
    for (boolean byClose : List.of(false, true)) {
      try (var gateway = new Gateway(); var client = gateway.client().build()) {
        gateway.script.put("acquire", request -> null);
        var wait = new FutureTask<>(() -> client.acquire(LONG));
        Thread thread = start(wait);
        until(() -> !gateway.seen("acquire").isEmpty());
        (byClose ? (Runnable) client::close : (Runnable) thread::interrupt).run();
        raises(ExecutionException.class, byClose ? "client is closed" : "InterruptedException", wait::get);
        equal(gateway.seen("acquire").get(0).key(), gateway.seen("cancel").get(0).key());
        equal(gateway.seen("acquire").get(0).body(), gateway.seen("cancel").get(0).body());
      }
    }
  }

  static void testRefusalAfterAnUnknownAttemptNeedsAConfirmedCancel() throws Exception {
    for (boolean confirmed : List.of(true, false)) {
      try (var gateway = new Gateway(); var client = gateway.client().build()) {
        gateway.script.put("acquire", request -> gateway.seen("acquire").size() == 1 ? problem(503, "unknown") : problem(429, "quota"));
        if (!confirmed) gateway.script.put("cancel", request -> problem(403, "forbidden"));
        var e = raises(RaftlockException.class, "quota", () -> client.tryAcquire(LONG));
        equal(confirmed ? RaftlockException.Refused.class : RaftlockException.OutcomeUnknown.class, e.getClass());
        equal(List.of(1L, 1L), List.of(keys(gateway.seen("acquire")), keys(gateway.seen("cancel"))));
      }
    }
  }

  static void testEndlessWaitQueuesAgainWithANewKey() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      gateway.script.put("acquire", request -> keys(gateway.seen("acquire")) == 1 ? problem(409, "timeout") : Map.of("lockToken", 8));
      equal(8L, client.acquire(LONG, java.time.temporal.ChronoUnit.FOREVER.getDuration()).token());
    }
  }

  static void testViewIsReentrantAndOwnedByAThread() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      LockView view = client.asLock(LONG);
      view.lock();
      equal(true, view.tryLock(-1, TimeUnit.SECONDS));
      var other = new FutureTask<>(view::unlock, null);
      start(other);
      raises(ExecutionException.class, "IllegalMonitorState", other::get);
      view.unlock();
      equal(List.of(7L, 1L, List.of()), List.of(view.token(), keys(gateway.seen("acquire")), gateway.seen("release")));
      view.unlock();
      equal(false, gateway.seen("release").isEmpty());
      raises(IllegalMonitorStateException.class, "", view::unlock);
    }
  }

  static void testViewLockOutlastsAnInterruptAndKeepsIt() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      LockView view = client.asLock(LONG);
      Thread.currentThread().interrupt();
      raises(InterruptedException.class, "", view::lockInterruptibly);
      Thread caller = Thread.currentThread();
      var first = new AtomicBoolean(true);
      gateway.script.put("acquire", request -> {
        if (!first.getAndSet(false)) return Map.of("lockToken", 8);
        caller.interrupt();
        return null;
      });
      view.lock();
      equal(List.of(true, 8L), List.of(Thread.interrupted(), view.token()));
    }
  }

  static void testFailedJobIsRecordedAndRethrown() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      raises(IOException.class, "disk", () -> client.oncePer(LONG, Duration.ofHours(1), lock -> {
        throw new IOException("disk");
      }));
      equal(1L, gateway.seen("finish-run").get(0).body().integer("exitCode"));
      equal(false, gateway.seen("release").isEmpty());
    }
  }

  static void testOpenClientHasOnlyDaemonThreads() throws Exception {
    try (var gateway = new Gateway()) {
      gateway.client().build().acquire(LONG);
    }
    var threads = Thread.getAllStackTraces().keySet().stream().filter(thread -> thread.getName().startsWith("raftlock-"));
    equal(List.of(true), threads.map(Thread::isDaemon).distinct().toList());
  }
}
