package raftlock.client;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock as a {@link Lock}. It is reentrant for each thread and view, and has no conditions.
 *
 * <p>Any method can throw a {@link RaftlockException}. If the lock is lost, the holder is interrupted, and re-entering
 * and the last {@link #unlock} throw {@link RaftlockException.LockLost}.
 */
public final class LockView implements Lock {
  /** Updated around every hold, for the happens-before edge from an unlock to the next lock in this JVM. */
  private static final AtomicLong HANDOVERS = new AtomicLong();

  private record Hold(FencedLock lock, Hold outer) {}

  private final ThreadLocal<Hold> holds = new ThreadLocal<>();
  private final RaftlockClient client;
  private final LockRequest request;

  LockView(RaftlockClient client, LockRequest request) {
    this.client = client;
    this.request = request;
  }

  /** {@return the fencing token of the current thread, which must hold the lock} */
  public long token() {
    return hold().lock.token();
  }

  @Override
  public void lock() {
    Interrupter.uninterruptibly(() -> enter(Long.MAX_VALUE));
  }

  @Override
  public void lockInterruptibly() throws InterruptedException {
    enter(Long.MAX_VALUE);
  }

  @Override
  public boolean tryLock() {
    return Interrupter.uninterruptibly(() -> enter(0));
  }

  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    return enter(unit.toNanos(time));
  }

  @Override
  public void unlock() {
    Hold hold = hold();
    if (hold.outer != null) {
      holds.set(hold.outer);
      return;
    }
    holds.remove();
    HANDOVERS.incrementAndGet();
    hold.lock.close();
  }

  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("a distributed lock has no conditions");
  }

  private boolean enter(long waitNs) throws InterruptedException {
    if (Thread.interrupted()) throw new InterruptedException();
    Hold outer = holds.get();
    if (outer != null) outer.lock.ensureHeld();
    FencedLock lock = outer != null ? outer.lock : client.acquireOrNull(request, waitNs);
    if (lock == null) return false;
    HANDOVERS.incrementAndGet();
    holds.set(new Hold(lock, outer));
    return true;
  }

  private Hold hold() {
    Hold hold = holds.get();
    if (hold == null) throw new IllegalMonitorStateException("this thread does not hold " + Json.write(request.name()));
    return hold;
  }
}
