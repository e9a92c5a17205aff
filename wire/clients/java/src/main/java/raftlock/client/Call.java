package raftlock.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.net.ConnectException;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpTimeoutException;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.SSLHandshakeException;

/** One request, retried across the endpoints. It remembers whether an attempt may have taken effect unseen. */
final class Call {
  private static final long PATIENCE_NS_MIN = MILLISECONDS.toNanos(250);
  private static final long BACKOFF_MS_MAX = 250;

  private final Transport transport;
  private final Transport.Request request;
  private long patienceNs;
  private boolean longPoll;
  private boolean uncertain;
  private String failure = "no response";

  Call(Transport transport, Transport.Request request) {
    this.transport = transport;
    this.request = request;
    patienceNs = Math.max(PATIENCE_NS_MIN, Math.min(transport.timeoutNs / 4, SECONDS.toNanos(2)));
  }

  /** Leaves a silent node well within this lease. */
  Call within(long ttlNs) {
    patienceNs = Math.max(PATIENCE_NS_MIN, Math.min(patienceNs, ttlNs / 4));
    return this;
  }

  /** A wait looks like a hung node, so it moves on regularly. Its idempotency key keeps its place in the queue. */
  Call asLongPoll(long ttlNs) {
    longPoll = true;
    patienceNs = Math.max(2 * PATIENCE_NS_MIN, Math.min(ttlNs / 3, SECONDS.toNanos(5)));
    return this;
  }

  boolean uncertain() {
    return uncertain;
  }

  String failure() {
    return failure;
  }

  /** Runs a request that changes nothing. */
  Reply read() throws InterruptedException {
    Reply reply = run(transport.timeoutNs);
    if (reply == null) throw new RaftlockException.Unavailable(failure);
    return reply;
  }

  /** Returns the first success or refusal, or null if there is none in time. */
  Reply run(long limitNs) throws InterruptedException {
    long start = System.nanoTime();
    int count = transport.endpoints.size();
    int endpoint = transport.preferred();
    for (long attempt = 1; ; attempt++, endpoint = (endpoint + 1) % count) {
      // Even an endless wait fails if it reaches no node at all.
      long left = (longPoll && !uncertain ? transport.timeoutNs : limitNs) - (System.nanoTime() - start);
      if (left <= 0) return null;
      if (Thread.interrupted()) throw new InterruptedException();
      Reply reply = attempt(endpoint, Math.min(patienceNs, left));
      if (reply != null) return reply;
      if (attempt % count == 0) {
        long backoffMs = Math.min(BACKOFF_MS_MAX, 20 * attempt / count);
        NANOSECONDS.sleep(Math.min(left, MILLISECONDS.toNanos(ThreadLocalRandom.current().nextLong(backoffMs / 2, backoffMs))));
      }
    }
  }

  private Reply attempt(int endpoint, long timeoutNs) throws InterruptedException {
    boolean wasUncertain = uncertain;
    uncertain = true;
    String key = transport.credential.get();
    String why;
    try {
      Reply reply = transport.exchange(endpoint, request, key, timeoutNs);
      // A wait that ends because its JWT expires stays in the queue.
      boolean queued = reply.status() == 401 && reply.detail().contains("during the wait");
      if (reply.status() < 500 ? !queued : reply.body().is("outcome", "not_taken")) uncertain = wasUncertain;
      boolean refreshed = reply.status() == 401 && !Objects.equals(key, transport.credential.get());
      if (reply.status() < 500 && !queued && !refreshed) return reply;
      why = reply.detail();
    } catch (ConnectException | HttpConnectTimeoutException | SSLHandshakeException notSent) {
      uncertain = wasUncertain;
      why = notSent.toString();
    } catch (HttpTimeoutException silent) {
      if (longPoll) return null;
      // The cluster may be slow everywhere, so patience about doubles with each round of the endpoints.
      patienceNs = Math.min(patienceNs + patienceNs / transport.endpoints.size(), transport.timeoutNs);
      why = silent.toString();
    } catch (IOException | Json.Malformed e) {
      why = e.toString();
    }
    failure = transport.endpoints.get(endpoint).getAuthority() + ": " + why;
    transport.leave(endpoint);
    return null;
  }
}
