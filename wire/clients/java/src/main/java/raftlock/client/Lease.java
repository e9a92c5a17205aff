package raftlock.client;

import java.util.concurrent.atomic.AtomicReference;

/** A grant's deadline on the lease clock. Once it has been seen to pass, no renewal revives it. */
final class Lease {
  private static final long MARGIN_NS = 5_000_000;

  /** {@code why} explains the loss, which has happened if {@code lost}. */
  private record State(long deadline, boolean frozen, boolean lost, String why) {}

  final long ttlNs;
  private final AtomicReference<State> state;

  Lease(long sent, long ttlNs) {
    this.ttlNs = ttlNs;
    state = new AtomicReference<>(new State(deadline(sent, ttlNs), false, false, "its lease could not be renewed in time"));
  }

  /** The margin allows for clock rates that differ by 1%. */
  static long deadline(long sent, long ttlNs) {
    return sent + ttlNs - (ttlNs / 100 + MARGIN_NS);
  }

  long deadline() {
    return state.get().deadline;
  }

  boolean isLost(long now) {
    return state.updateAndGet(s -> !s.lost && now >= s.deadline ? new State(s.deadline, true, true, s.why) : s).lost;
  }

  boolean isRenewable() {
    return !state.get().frozen;
  }

  String why() {
    return state.get().why;
  }

  void renewed(long sent, long now) {
    isLost(now);
    state.updateAndGet(s -> s.frozen ? s : new State(Math.max(s.deadline, deadline(sent, ttlNs)), false, false, s.why));
  }

  /** Stops renewals. The lease is lost now, or else at its deadline. */
  void end(String why, boolean now) {
    state.updateAndGet(s -> s.lost ? s : new State(s.deadline, true, now, why));
  }
}
