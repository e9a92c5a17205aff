package raftlock.client; // only to borrow the JSON codec

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/** The Java client's driver. tests/conformance/driver.py describes its protocol. */
public final class Driver {
  /** A lock, and the IDs of the release commands for the thread that holds it. */
  private record Held(RaftlockClient client, FencedLock lock, BlockingQueue<Long> releases) {}

  private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);
  private static final Map<Long, RaftlockClient> CLIENTS = new ConcurrentHashMap<>();
  private static final Set<RaftlockClient> CLOSING = ConcurrentHashMap.newKeySet();
  private static final Map<Long, Held> LOCKS = new ConcurrentHashMap<>();
  private static final Map<Long, Thread> CALLS = new ConcurrentHashMap<>();
  private static final Set<Long> RELEASED = ConcurrentHashMap.newKeySet();

  private Driver() {}

  public static void main(String[] arguments) throws IOException {
    OUT.println(Json.write(Map.of("protocol", "http")));
    var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line; (line = in.readLine()) != null; ) {
      Json command = Json.parse(line);
      long id = command.integer("id");
      var thread = new Thread(() -> answer(id, () -> run(id, command)));
      thread.setDaemon(true);
      CALLS.put(id, thread);
      thread.start();
    }
  }

  private interface Action {
    void run() throws InterruptedException, TimeoutException;
  }

  private static void answer(long id, Action action) {
    try {
      action.run();
    } catch (InterruptedException | TimeoutException | RuntimeException e) {
      print(id, "error", kindOf(e), "message", e.toString());
    } finally {
      CALLS.remove(id);
    }
  }

  private static String kindOf(Exception e) {
    if (e instanceof InterruptedException) return e.getSuppressed().length == 0 ? "cancelled" : "unknown";
    if (e instanceof TimeoutException) return "refused";
    if (e instanceof RaftlockException.LockLost) return "lost";
    if (e instanceof RaftlockException.OutcomeUnknown) return "unknown";
    return e instanceof RaftlockException.Unavailable ? "unavailable" : "other";
  }

  private static void run(long id, Json command) throws InterruptedException, TimeoutException {
    RaftlockClient client = command.members().get("client") == null ? null : CLIENTS.get(command.integer("client"));
    Held held = command.members().get("lock") == null ? null : LOCKS.get(command.integer("lock"));
    String name = command.text("name");
    switch (command.text("op")) {
      case "connect" -> {
        var endpoints = ((List<?>) command.members().get("endpoints")).stream().map(String::valueOf).toArray(String[]::new);
        CLIENTS.put(id, RaftlockClient.builder().endpoints(endpoints).owner(command.text("owner")).timeout(ms(command, "timeout_ms")).build());
        print(id);
      }
      case "close" -> {
        CLOSING.add(client);
        client.close();
        print(id);
      }
      case "acquire" -> hold(id, client, client.acquire(request(command), ms(command, "wait_ms")));
      case "try" -> hold(id, client, client.tryAcquire(request(command)).orElse(null));
      case "campaign" -> hold(id, client, client.election(LockRequest.of(name).withTtl(ms(command, "ttl_ms"))).campaign(command.text("value")));
      case "cancel" -> {
        // The entry is gone once the call has a lock, whose thread would take an interrupt for a loss.
        CALLS.computeIfPresent(command.integer("call"), (call, thread) -> {
          thread.interrupt();
          return null;
        });
        print(id);
      }
      case "held" -> print(id, "held", held.lock.isHeld());
      case "release" -> {
        if (RELEASED.add(command.integer("lock"))) held.releases.add(id);
        else release(id, held.lock);
      }
      case "proclaim" -> {
        held.client.election(held.lock.request()).proclaim(held.lock, command.text("value"));
        print(id);
      }
      case "check" -> print(id, "held", client.check(name, command.integer("token")));
      case "leader" -> print(id, fields(client.election(LockRequest.of(name)).leader()));
      case "watch", "observe" -> follow(id, client, command);
      default -> throw new IllegalArgumentException("unknown op " + command.text("op"));
    }
  }

  private static void follow(long id, RaftlockClient client, Json command) {
    try {
      if (command.is("op", "observe")) {
        client.election(LockRequest.of(command.text("name"))).observe(leader -> print(id, fields(leader, "event", "leader")));
        return;
      }
      try (Watch watch = client.watchPrefix(command.text("prefix"))) {
        for (Watch.Event event; (event = watch.next()) != null; ) {
          String kind = event.kind().name().toLowerCase(java.util.Locale.ROOT);
          if (event.token() == 0) print(id, "event", kind);
          else print(id, "event", kind, "name", event.name(), "token", event.token());
        }
      }
    } catch (InterruptedException cancelled) {
      // A watch that is cancelled has no answer.
    }
  }

  /** Stays on the acquiring thread, so that the interrupt is what reports a loss. */
  private static void hold(long id, RaftlockClient client, FencedLock lock) {
    if (lock == null) {
      print(id, "token", null);
      return;
    }
    var held = new Held(client, lock, new LinkedBlockingQueue<>());
    LOCKS.put(id, held);
    CALLS.remove(id);
    print(id, "token", lock.token());
    while (true) {
      try {
        long release = held.releases.take();
        answer(release, () -> release(release, lock));
        return;
      } catch (InterruptedException e) {
        if (CLOSING.contains(client)) closeQuietly(lock);
        else if (!lock.isHeld()) print(id, "event", "lost");
      }
    }
  }

  private static void closeQuietly(FencedLock lock) {
    try {
      lock.close();
    } catch (RaftlockException.LockLost expected) {
      // Closing the client has ended the lock.
    }
  }

  private static void release(long id, FencedLock lock) {
    lock.close();
    print(id);
  }

  private static LockRequest request(Json command) {
    return LockRequest.of(command.objects("claims").stream().map(Driver::claim).toArray(Claim[]::new)).withTtl(ms(command, "ttl_ms"));
  }

  private static Claim claim(Json claim) {
    if (claim.is("shared", true)) return Claim.shared(claim.text("name"));
    return Claim.semaphore(claim.text("name"), orOne(claim, "limit"), orOne(claim, "weight"));
  }

  private static int orOne(Json claim, String name) {
    return claim.members().get(name) instanceof Long value ? value.intValue() : 1;
  }

  private static Duration ms(Json command, String name) {
    return Duration.ofMillis(command.integer(name));
  }

  private static Object[] fields(Optional<Election.Leader> leader, Object... more) {
    Stream<Object> known = Stream.of(
        "value", leader.map(Election.Leader::value).orElse(null), "token", leader.map(Election.Leader::token).orElse(null));
    return Stream.concat(known, Stream.of(more)).toArray();
  }

  private static void print(long id, Object... fields) {
    var line = new LinkedHashMap<Object, Object>(Map.of("id", id));
    for (int i = 0; i < fields.length; i += 2) line.put(fields[i], fields[i + 1]);
    OUT.println(Json.write(line));
  }
}
