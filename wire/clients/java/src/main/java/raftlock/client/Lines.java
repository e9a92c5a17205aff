package raftlock.client;

import java.io.IOException;
import java.net.http.HttpTimeoutException;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** A response body that can be read with a timeout, which the JDK applies only to the headers. */
final class Lines implements Flow.Subscriber<String>, AutoCloseable {
  private static final int BUFFERED_MAX = 64;
  private static final Object END = new Object();
  private final BlockingQueue<Object> queue = new LinkedBlockingQueue<>();
  private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();

  /** Returns the next line, or null at the end. */
  String next(long timeoutNs) throws IOException, InterruptedException {
    Object item = queue.poll(timeoutNs, TimeUnit.NANOSECONDS);
    if (item == null) throw new HttpTimeoutException("the response stalled");
    if (item instanceof Throwable failure) throw new IOException(failure);
    if (item == END) return null;
    subscription.join().request(1);
    return (String) item;
  }

  @Override
  public void onSubscribe(Flow.Subscription started) {
    subscription.complete(started);
    started.request(BUFFERED_MAX);
  }

  @Override
  public void onNext(String line) {
    queue.add(line);
  }

  @Override
  public void onError(Throwable failure) {
    queue.add(failure);
  }

  @Override
  public void onComplete() {
    queue.add(END);
  }

  /** Drops the connection, and wakes the reader. */
  @Override
  public void close() {
    subscription.thenAccept(Flow.Subscription::cancel);
    queue.add(END);
  }
}
