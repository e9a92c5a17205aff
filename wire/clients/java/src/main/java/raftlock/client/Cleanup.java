package raftlock.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeoutException;

/** Repeats cancels and releases in the background until the cluster confirms them. */
final class Cleanup {
  private static final int THREADS_MAX = 16;
  private static final int PENDING_MAX = 4_096;
  private static final long PERSISTENCE_NS = SECONDS.toNanos(60); // as long as the cluster remembers a key

  private final ThreadPoolExecutor pool = new ThreadPoolExecutor(
      THREADS_MAX, THREADS_MAX, 10, SECONDS, new LinkedBlockingQueue<>(PENDING_MAX), RaftlockClient.daemons("cleanup"));

  Cleanup() {
    pool.allowCoreThreadTimeOut(true);
  }

  /** Returns whether the call is confirmed. If it never is, the lease ends what is left. */
  Future<Boolean> submit(Call call) {
    long end = System.nanoTime() + PERSISTENCE_NS;
    try {
      return pool.submit(() -> {
        for (Reply reply; (reply = call.run(end - System.nanoTime())) != null; Thread.sleep(500)) {
          if (reply.status() != 401 && reply.status() != 429) return reply.ok();
        }
        return false;
      });
    } catch (RejectedExecutionException fullOrClosed) {
      return CompletableFuture.completedFuture(false);
    }
  }

  /** Submits a call, and returns whether it was confirmed in time. An interrupt ends the wait, and stays pending. */
  boolean confirm(Call call, long timeoutNs) {
    try {
      return submit(call).get(timeoutNs, NANOSECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return false;
    } catch (ExecutionException | TimeoutException e) {
      return false;
    }
  }

  void close(long timeoutNs) {
    long end = System.nanoTime() + timeoutNs;
    pool.shutdown();
    Interrupter.uninterruptibly(() -> pool.awaitTermination(end - System.nanoTime(), NANOSECONDS));
    pool.shutdownNow();
  }
}
