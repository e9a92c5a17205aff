package raftlock.client;

import java.util.Map;

/**
 * What an acquire asks of one name.
 *
 * @param name the lock's name, at most 512 bytes of UTF-8
 * @param limit the most that all holders may weigh together: 1 for an exclusive lock, 0 for a shared one
 * @param weight how much of the limit this holder takes
 */
public record Claim(String name, int limit, int weight) {
  /** Rejects an empty name, and a weight that could never fit. */
  public Claim {
    if (name.isEmpty()) throw new IllegalArgumentException("a lock's name must not be empty");
    if (limit < 0 || weight < 1 || weight > Math.max(limit, 1)) {
      throw new IllegalArgumentException("a weight of " + weight + " does not fit a limit of " + limit);
    }
  }

  /** {@return a claim that admits no other holder} */
  public static Claim exclusive(String name) {
    return new Claim(name, 1, 1);
  }

  /** {@return a claim that admits any number of other shared holders} */
  public static Claim shared(String name) {
    return new Claim(name, 0, 1);
  }

  /** {@return a claim of {@code weight} out of {@code limit} permits} */
  public static Claim semaphore(String name, int limit, int weight) {
    if (limit < 1) throw new IllegalArgumentException("a semaphore's limit must be at least 1");
    return new Claim(name, limit, weight);
  }

  Map<String, Object> toJson() {
    return limit == 0 ? Map.of("resourceId", name, "shared", true) : Map.of("resourceId", name, "limit", limit, "weight", weight);
  }
}
