package raftlock.client;

import java.util.concurrent.locks.ReentrantLock;

/** Permission to interrupt the thread that created it, until it is closed. */
final class Interrupter implements AutoCloseable {
  /** Shared by a thread's interrupters, so that closing an inner lock keeps the interrupt of an outer one. */
  private static final class Target {
    final Thread thread = Thread.currentThread();
    final ReentrantLock guard = new ReentrantLock();
    int firedCount;
    boolean wasInterrupted;
  }

  private static final ThreadLocal<Target> TARGET = ThreadLocal.withInitial(Target::new);
  private final Target target = TARGET.get();
  private boolean fired;
  private boolean closed;

  boolean targetsCurrentThread() {
    return target.thread == Thread.currentThread();
  }

  void fire() {
    target.guard.lock();
    try {
      if (closed || fired) return;
      fired = true;
      if (target.firedCount++ == 0) target.wasInterrupted = target.thread.isInterrupted();
      target.thread.interrupt();
    } finally {
      target.guard.unlock();
    }
  }

  /** Takes back an interrupt that is still pending, unless someone else had interrupted the thread first. */
  @Override
  public void close() {
    target.guard.lock();
    try {
      if (!closed && fired && --target.firedCount == 0 && !target.wasInterrupted && targetsCurrentThread()) {
        Thread.interrupted();
      }
      closed = true;
    } finally {
      target.guard.unlock();
    }
  }

  interface Blocking<T> {
    T run() throws InterruptedException;
  }

  /** Repeats an action until it is not interrupted, and then restores the thread's interrupt status. */
  static <T> T uninterruptibly(Blocking<T> action) {
    boolean interrupted = Thread.interrupted();
    try {
      while (true) {
        try {
          return action.run();
        } catch (InterruptedException e) {
          interrupted = true;
        }
      }
    } finally {
      if (interrupted) Thread.currentThread().interrupt();
    }
  }
}
