package raftlock.client;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/**
 * What to acquire. It is immutable, and can be reused.
 *
 * @param claims the names, which are granted all or none, under one token
 * @param ttl the lease, which the client renews; 10 seconds by default
 * @param metadata strings that others see
 * @param interruptOnLoss whether losing the lock interrupts the thread that acquired it; true by default
 */
public record LockRequest(List<Claim> claims, Duration ttl, Map<String, String> metadata, boolean interruptOnLoss) {
  /** Copies the collections, and rounds the TTL down to milliseconds. */
  public LockRequest {
    claims = List.copyOf(claims);
    metadata = Map.copyOf(metadata);
    ttl = ttl.truncatedTo(ChronoUnit.MILLIS);
    if (claims.isEmpty()) throw new IllegalArgumentException("a request needs at least one name");
    if (ttl.isNegative() || ttl.isZero()) throw new IllegalArgumentException("the TTL must be positive");
  }

  /** {@return a request for exclusive locks on these names} */
  public static LockRequest of(String... names) {
    return of(Stream.of(names).map(Claim::exclusive).toArray(Claim[]::new));
  }

  /** {@return a request for these claims} */
  public static LockRequest of(Claim... claims) {
    return new LockRequest(List.of(claims), Duration.ofSeconds(10), Map.of(), true);
  }

  /** {@return a copy with this lease} */
  public LockRequest withTtl(Duration ttl) {
    return new LockRequest(claims, ttl, metadata, interruptOnLoss);
  }

  /** {@return a copy with this metadata} */
  public LockRequest withMetadata(Map<String, String> metadata) {
    return new LockRequest(claims, ttl, metadata, interruptOnLoss);
  }

  /** {@return a copy for a lock that is handed to other threads, which must use {@link FencedLock#onLoss}} */
  public LockRequest withoutInterrupt() {
    return new LockRequest(claims, ttl, metadata, false);
  }

  String name() {
    return claims.get(0).name();
  }
}
