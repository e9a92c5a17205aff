package raftlock.client;

import java.io.IOException;
import java.net.InetAddress;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/**
 * A client of a raftlock cluster. Share one between all threads, platform or virtual.
 *
 * <pre>{@code
 * try (var client = RaftlockClient.fromEnvironment().build();
 *     var lock = client.acquire(LockRequest.of("order:1"), Duration.ofSeconds(5))) {
 *   orders.charge(1, lock.token());
 * }
 * }</pre>
 *
 * <p>Requests fail with a {@link RaftlockException}, with {@link IllegalArgumentException} for invalid input, and with
 * {@link IllegalStateException} once the client is closed. Interrupting an acquire cancels it. If the cluster does not
 * confirm that in time, the {@link InterruptedException} has a suppressed {@link RaftlockException.OutcomeUnknown}.
 */
public final class RaftlockClient implements AutoCloseable {
  private static final long CLOSE_GRACE_NS = TimeUnit.SECONDS.toNanos(2);

  final String owner;
  final Transport transport;
  final Renewer renewer;
  final Cleanup cleanup = new Cleanup();
  final Set<Watch> watches = ConcurrentHashMap.newKeySet();
  private final ExecutorService workers = Executors.newCachedThreadPool(daemons("worker"));
  private final Set<Interrupter> acquiring = ConcurrentHashMap.newKeySet();
  private final AtomicBoolean closed = new AtomicBoolean();

  private RaftlockClient(Builder builder) {
    if (builder.certificate != null && builder.ca == null) {
      throw new IllegalArgumentException("a client certificate needs a CA (RAFTLOCK_TLS_CA), to verify the nodes");
    }
    SSLContext tls = builder.ca == null ? builder.tls : Pem.context(builder.ca, builder.certificate, builder.key);
    List<URI> endpoints = builder.endpoints.stream().map(text -> Transport.endpoint(text, tls != null)).toList();
    owner = builder.owner == null ? defaultOwner() : builder.owner;
    transport = new Transport(endpoints, tls, builder.credential.get(), builder.timeout, workers);
    renewer = new Renewer(transport, workers);
  }

  /** {@return a builder with the defaults} */
  public static Builder builder() {
    return new Builder();
  }

  /** {@return a builder preset from {@code RAFTLOCK_HTTP_ENDPOINTS}, and the command line's variables for TLS, keys and the timeout} */
  public static Builder fromEnvironment() {
    return new Environment(System.getenv()).configure(new Builder());
  }

  /** {@return the lock, after waiting as long as it takes} Locks are not reentrant, except through {@link #asLock}. */
  public FencedLock acquire(LockRequest request) throws InterruptedException {
    return acquireOrNull(request, Long.MAX_VALUE);
  }

  /**
   * {@return the lock, after waiting in its queue}
   *
   * @throws TimeoutException if it was not granted within {@code wait}
   */
  public FencedLock acquire(LockRequest request, Duration wait) throws InterruptedException, TimeoutException {
    FencedLock lock = acquireOrNull(request, nanos(wait));
    if (lock == null) throw new TimeoutException(Json.write(request.name()) + " was not granted within " + wait);
    return lock;
  }

  /** {@return the lock, or nothing if it cannot be granted without waiting} */
  public Optional<FencedLock> tryAcquire(LockRequest request) throws InterruptedException {
    return Optional.ofNullable(acquireOrNull(request, 0));
  }

  /** {@return a {@link java.util.concurrent.locks.Lock} that acquires this request} */
  public LockView asLock(LockRequest request) {
    return new LockView(this, Objects.requireNonNull(request));
  }

  /** {@return whether the token holds the lock} The answer can be out of date when it arrives, so it does not replace fencing. */
  public boolean check(String name, long token) throws InterruptedException {
    return read(Transport.Request.post("check", Map.of("resourceId", name, "lockToken", token))).bodyOrThrow().is("held", true);
  }

  /** {@return the election on the request's one name, with its TTL and metadata} */
  public Election election(LockRequest request) {
    return new Election(this, request);
  }

  /** {@return a watch of one name} */
  public Watch watch(String name) throws InterruptedException {
    return watch("resource", name);
  }

  /** {@return a watch of all names that begin with the prefix} */
  public Watch watchPrefix(String prefix) throws InterruptedException {
    return watch("prefix", prefix);
  }

  /**
   * Work that is done under a lock, and fails by throwing.
   *
   * @param <E> its checked exception
   */
  @FunctionalInterface
  public interface Job<E extends Exception> {
    /** Does the work. */
    void run(FencedLock lock) throws E, InterruptedException;
  }

  /**
   * Runs a job under the lock, unless it has already succeeded in this period on any host.
   *
   * @return whether the job ran
   * @throws TimeoutException if another host held the lock for a whole period
   */
  public <E extends Exception> boolean oncePer(LockRequest request, Duration period, Job<E> job)
      throws E, InterruptedException, TimeoutException {
    long start = LeaseClock.SYSTEM.now();
    var seconds = Acquire.seconds(nanos(period));
    try (FencedLock lock = acquire(request, period)) {
      var waited = Acquire.seconds(LeaseClock.SYSTEM.now() - start);
      if (!lock.change("begin-run", Map.of("period", seconds, "waited", waited)).is("due", true)) return false;
      try {
        job.run(lock);
      } catch (Exception failure) {
        try {
          Interrupter.uninterruptibly(() -> lock.change("finish-run", Map.of("period", seconds, "exitCode", 1)));
        } catch (RaftlockException e) {
          failure.addSuppressed(e);
        }
        throw failure;
      }
      Interrupter.uninterruptibly(() -> lock.change("finish-run", Map.of("period", seconds, "exitCode", 0)));
      return true;
    }
  }

  /**
   * Ends the watches, cancels the acquires, and reports open locks as lost. Their holders get two seconds to close them,
   * after which they are left to expire. Pending cancels and releases then get the client's timeout.
   */
  @Override
  public void close() {
    if (closed.getAndSet(true)) return;
    watches.forEach(Watch::close);
    acquiring.forEach(Interrupter::fire);
    long graceEnd = System.nanoTime() + CLOSE_GRACE_NS;
    long end = graceEnd + transport.timeoutNs;
    Interrupter.uninterruptibly(() -> {
      while (revokeLocks() && graceEnd - System.nanoTime() > 0) Thread.sleep(10);
      while (!acquiring.isEmpty() && end - System.nanoTime() > 0) Thread.sleep(10);
      return null;
    });
    renewer.close();
    cleanup.close(Math.min(transport.timeoutNs, end - System.nanoTime()));
    transport.close();
    // The workers end when idle. Shutting them down would drop the callbacks of losses that are being reported.
  }

  private boolean revokeLocks() {
    boolean inUse = false;
    for (FencedLock lock : renewer.locks()) inUse |= lock.revoke();
    return inUse;
  }

  FencedLock acquireOrNull(LockRequest request, long waitNs) throws InterruptedException {
    long start = System.nanoTime();
    var onClose = new Interrupter();
    acquiring.add(onClose);
    try (onClose) {
      long leftNs = Math.max(0, waitNs);
      do {
        ensureOpen();
        Acquire.Grant grant = new Acquire(this, request, leftNs).run();
        if (grant != null) return adopt(new FencedLock(this, request, grant), grant);
      } while (leftNs > 0 && (leftNs = waitNs - (System.nanoTime() - start)) > 0);
      return null;
    } catch (InterruptedException e) {
      if (closed.get()) throw new IllegalStateException("the client is closed", e);
      throw e;
    } finally {
      acquiring.remove(onClose);
    }
  }

  private FencedLock adopt(FencedLock lock, Acquire.Grant grant) {
    renewer.add(lock, grant.sent());
    if (!closed.get()) return lock;
    try (lock) {
      throw new IllegalStateException("the client is closed");
    }
  }

  Reply read(Transport.Request request) throws InterruptedException {
    ensureOpen();
    return new Call(transport, request).read();
  }

  void runCallback(Runnable callback) {
    workers.execute(callback);
  }

  private Watch watch(String parameter, String value) throws InterruptedException {
    ensureOpen();
    var watch = new Watch(this, parameter, value);
    watches.add(watch);
    if (closed.get()) watch.close();
    return watch;
  }

  private void ensureOpen() {
    if (closed.get()) throw new IllegalStateException("the client is closed");
  }

  /** Converts without overflow. */
  static long nanos(Duration duration) {
    return TimeUnit.NANOSECONDS.convert(duration);
  }

  static ThreadFactory daemons(String role) {
    return task -> {
      var thread = new Thread(null, task, "raftlock-" + role, 0, false);
      thread.setDaemon(true);
      return thread;
    };
  }

  private static String defaultOwner() {
    String host;
    try {
      host = InetAddress.getLocalHost().getHostName();
    } catch (IOException unresolved) {
      host = System.getenv().getOrDefault("HOSTNAME", "unknown");
    }
    return System.getProperty("user.name") + "@" + host + ":" + ProcessHandle.current().pid();
  }

  /** A client's settings. Invalid ones throw {@link IllegalArgumentException}, at the latest in {@link #build}. */
  public static final class Builder {
    private List<String> endpoints = List.of("127.0.0.1:7421");
    private Duration timeout = Duration.ofSeconds(5);
    private Supplier<Supplier<String>> credential = () -> () -> null;
    private String owner;
    private SSLContext tls;
    private Path ca;
    private Path certificate;
    private Path key;

    private Builder() {}

    /** Sets the HTTP addresses of nodes or gateways, which may be separated by commas. With TLS, the default scheme is https. */
    public Builder endpoints(String... urls) {
      endpoints = Stream.of(String.join(",", urls).split(",")).map(String::strip).filter(url -> !url.isEmpty()).toList();
      if (endpoints.isEmpty()) throw new IllegalArgumentException("at least one endpoint is needed");
      if (String.join("", urls).contains("@")) throw new IllegalArgumentException("an endpoint must not contain a credential");
      return this;
    }

    /** Sets how long a request is retried: from 100 ms to 10 minutes, and by default 5 seconds. */
    public Builder timeout(Duration timeout) {
      if (timeout.compareTo(Duration.ofMillis(100)) < 0 || timeout.compareTo(Duration.ofMinutes(10)) > 0) {
        throw new IllegalArgumentException("the timeout must be from 100 ms to 10 minutes");
      }
      this.timeout = timeout;
      return this;
    }

    /** Sets the label that others see on this client's locks, by default {@code user@host:pid}. */
    public Builder owner(String owner) {
      this.owner = Objects.requireNonNull(owner);
      return this;
    }

    /** Authenticates with an API key or JWT. */
    public Builder accessKey(String accessKey) {
      String clean = Credential.clean(accessKey, "the access key");
      credential = () -> () -> clean;
      return this;
    }

    /** Authenticates with the API key or JWT in a file, which may be replaced while the client runs. */
    public Builder accessKeyFile(Path file) {
      credential = () -> new Credential(file);
      return this;
    }

    /** Uses TLS, and trusts only the CAs in this PEM file. Host names are verified. */
    public Builder trust(Path ca) {
      this.ca = Objects.requireNonNull(ca);
      return this;
    }

    /** Presents a client certificate, from PEM files. */
    public Builder identity(Path certificate, Path key) {
      this.certificate = Objects.requireNonNull(certificate);
      this.key = Objects.requireNonNull(key);
      return this;
    }

    /** Uses TLS with this context instead of PEM files. */
    public Builder sslContext(SSLContext context) {
      tls = Objects.requireNonNull(context);
      ca = certificate = key = null;
      return this;
    }

    /** {@return a new client, which connects when it is first used} */
    public RaftlockClient build() {
      return new RaftlockClient(this);
    }
  }
}
