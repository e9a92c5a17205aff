package raftlock.client;

import static raftlock.client.Tests.equal;
import static raftlock.client.Tests.raises;

import java.time.Duration;
import java.util.List;
import java.util.Map;

/** JSON, the clock, leases and interrupts, without a network. */
final class ValuesTest {
  private static final long MS = 1_000_000;

  private ValuesTest() {}

  static void testJsonKeepsTextAndLargeTokens() {
    var value = Map.of("a\"\\\n\0\u00e9\ud83d\udd12\ud800", List.of(9_007_199_254_740_993L, true, Map.of()));
    equal(value, Json.parse(Json.write(value)).members());
    equal("\"\\ud800\"", Json.write("\ud800"));
  }

  static void testJsonRejectsInvalidInput() {
    for (String value : List.of("", "01", "1.", "+1", "[1,]", "tru", "\"\\x\"", "\"\\u+123\"", "\"\n\"", "\"", "1,\"a\":2", "1} {",
        "9".repeat(19), "[".repeat(100_000))) {
      raises(Json.Malformed.class, "", () -> Json.parse("{\"a\":" + value + "}"));
    }
    raises(Json.Malformed.class, "Long", () -> Json.parse("{\"a\":1.5}").integer("a"));
  }

  static void testClockCountsSuspendButNoBackwardStep() {
    long[] monotonic = {123 * MS};
    long[] reference = {9_000_000 * MS};
    var clock = new LeaseClock(() -> monotonic[0], () -> reference[0]);
    reference[0] -= 3_600_000 * MS;
    monotonic[0] += 500 * MS;
    equal(500 * MS, clock.now());
    reference[0] += 60_000 * MS;
    equal(60_510 * MS, clock.now());
  }

  static void testClockDoesNotDriftWithACoarseReference() {
    long[] time = {7 * MS};
    var clock = new LeaseClock(() -> time[0], () -> time[0] / (10 * MS) * (10 * MS));
    for (int i = 0; i < 10_000; i++, time[0] += 3 * MS) clock.now();
    equal(30_007 * MS, clock.now());
  }

  static void testLinuxReferenceIsTheUptime() {
    boolean isWallClock = LeaseClock.systemReference().getAsLong() / MS > System.currentTimeMillis() / 2;
    equal(System.getProperty("os.name").equals("Linux"), !isWallClock);
  }

  static void testLateRenewalDoesNotReviveALease() {
    var lease = new Lease(0, 1_000 * MS);
    lease.renewed(300 * MS, 900 * MS);
    lease.renewed(100 * MS, 901 * MS);
    equal(false, lease.isLost(1_285 * MS - 1));
    lease.renewed(1_200 * MS, 1_285 * MS);
    equal(true, lease.isLost(1_285 * MS));
  }

  static void testClosedInterrupterIsSilent() {
    var interrupter = new Interrupter();
    interrupter.close();
    interrupter.fire();
    equal(false, Thread.interrupted());
  }

  static void testInnerCloseKeepsTheOuterInterrupt() {
    var outer = new Interrupter();
    var inner = new Interrupter();
    inner.fire();
    outer.fire();
    inner.close();
    equal(true, Thread.currentThread().isInterrupted());
    outer.close();
    equal(false, Thread.interrupted());
  }

  static void testEarlierInterruptIsKept() {
    Thread.currentThread().interrupt();
    try (var interrupter = new Interrupter()) {
      interrupter.fire();
    }
    equal(true, Thread.interrupted());
  }

  static void testInvalidRequestsAreRejected() {
    raises(IllegalArgumentException.class, "empty", () -> LockRequest.of(""));
    raises(IllegalArgumentException.class, "TTL", () -> LockRequest.of("a").withTtl(Duration.ofNanos(5)));
    raises(IllegalArgumentException.class, "does not fit", () -> Claim.semaphore("a", 2, 3));
    raises(IllegalArgumentException.class, "at least 1", () -> Claim.semaphore("a", 0, 1));
  }
}
