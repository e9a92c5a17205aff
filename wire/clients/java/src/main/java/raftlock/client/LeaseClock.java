package raftlock.client;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.LongSupplier;

/**
 * Nanoseconds that include suspend, which {@link System#nanoTime} omits. Whatever a reference clock gains on it is
 * added. The reference is /proc/uptime, or else the wall clock, whose steps can thus shorten a lease but not extend it.
 */
final class LeaseClock {
  private static final long TICK_NS = 10_000_000; // the resolution of /proc/uptime
  static final LeaseClock SYSTEM = new LeaseClock(System::nanoTime, systemReference());

  private final ReentrantLock guard = new ReentrantLock();
  private final LongSupplier monotonic;
  private final LongSupplier reference;
  private long offset;
  private long added;

  LeaseClock(LongSupplier monotonic, LongSupplier reference) {
    this.monotonic = monotonic;
    this.reference = reference;
    offset = reference.getAsLong() - monotonic.getAsLong();
    added = -monotonic.getAsLong();
  }

  long now() {
    guard.lock();
    try {
      // Reading on both sides keeps a pause of this thread from looking like a step in either direction.
      long before = monotonic.getAsLong();
      long read = reference.getAsLong();
      long after = monotonic.getAsLong();
      long gain = read - after - offset;
      if (gain > 0) added += gain > 2 * TICK_NS ? gain + TICK_NS : gain;
      boolean steppedBack = read + 2 * TICK_NS - before < offset;
      if (gain > 0 || steppedBack) offset += gain;
      return after + added;
    } finally {
      guard.unlock();
    }
  }

  static LongSupplier systemReference() {
    try {
      // Unlike a channel, this file is not closed by an interrupt.
      var file = new RandomAccessFile("/proc/uptime", "r");
      uptime(file);
      return () -> uptime(file);
    } catch (IOException | RuntimeException notLinux) {
      return () -> System.currentTimeMillis() * 1_000_000;
    }
  }

  private static long uptime(RandomAccessFile file) {
    try {
      var bytes = new byte[64];
      file.seek(0);
      var text = new String(bytes, 0, file.read(bytes), StandardCharsets.US_ASCII);
      return Math.round(Double.parseDouble(text.substring(0, text.indexOf(' '))) * 100) * TICK_NS;
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
