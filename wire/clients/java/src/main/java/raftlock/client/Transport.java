package raftlock.client;

import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.net.http.HttpResponse.BodySubscribers;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;

/** Single HTTP exchanges over pooled connections, and which endpoint to try first. */
final class Transport {
  private static final int RESPONSE_SIZE_MAX = 4 << 20;

  /** A POST, or a GET if the body is null. The path is relative to /api/v1/. */
  record Request(String path, String body, Map<String, String> headers) {
    static Request post(String operation, Map<String, ?> body) {
      return new Request("locks/" + operation, Json.write(body), Map.of());
    }
  }

  final List<URI> endpoints;
  final Supplier<String> credential;
  final long timeoutNs;
  private final AtomicInteger preferred = new AtomicInteger();
  private final HttpClient http;

  Transport(List<URI> endpoints, SSLContext tls, Supplier<String> credential, Duration timeout, Executor executor) {
    this.endpoints = endpoints;
    this.credential = credential;
    timeoutNs = timeout.toNanos();
    var builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).executor(executor);
    // Stated here, it holds even if the application has switched the check off for the whole JVM.
    var parameters = new SSLParameters();
    parameters.setEndpointIdentificationAlgorithm("HTTPS");
    builder.sslParameters(parameters);
    http = (tls == null ? builder : builder.sslContext(tls)).build();
  }

  static URI endpoint(String text, boolean tls) {
    URI uri = URI.create((text.contains("://") ? "" : tls ? "https://" : "http://") + text.replaceAll("/+$", "") + "/api/v1/");
    if (!uri.getScheme().matches("(?i)https?") || uri.getHost() == null || uri.getPort() > 65_535 || uri.getQuery() != null) {
      throw new IllegalArgumentException(Json.write(text) + " is not an endpoint such as https://locks.example:7421");
    }
    return uri;
  }

  static String escape(String name) {
    if (!StandardCharsets.UTF_8.newEncoder().canEncode(name)) throw new IllegalArgumentException("a name must be valid Unicode");
    return URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20").replace(".", "%2E");
  }

  int preferred() {
    return preferred.get();
  }

  /** Prefers the next endpoint, unless another thread has already left this one. */
  void leave(int endpoint) {
    preferred.compareAndSet(endpoint, (endpoint + 1) % endpoints.size());
  }

  Reply exchange(int endpoint, Request request, String key, long patienceNs) throws IOException, InterruptedException {
    var builder = HttpRequest.newBuilder(URI.create(endpoints.get(endpoint) + request.path())).timeout(Duration.ofNanos(patienceNs));
    request.headers().forEach(builder::header);
    if (key != null) builder.header("Authorization", "Bearer " + key);
    if (request.body() != null) {
      builder.header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(request.body()));
    }
    long end = System.nanoTime() + patienceNs;
    long sent = LeaseClock.SYSTEM.now();
    // sendAsync would complete on the common pool, where the application's tasks could hold up a renewal.
    var response = http.send(builder.build(), BodyHandlers.ofPublisher());
    int status = response.statusCode();
    var lines = new Lines();
    response.body().subscribe(BodySubscribers.fromLineSubscriber(lines));
    if (status == 200 && request.path().startsWith("watch?")) return new Reply(status, new Json(Map.of()), sent, lines);
    var text = new StringBuilder();
    try {
      for (String line; (line = lines.next(end - System.nanoTime())) != null; ) {
        if (text.append(line).append('\n').length() > RESPONSE_SIZE_MAX) throw new IOException("the response is too large");
      }
      return new Reply(status, Json.parse(text.toString()), sent, null);
    } catch (Json.Malformed e) {
      if (status == 200) throw new IOException(e);
      return new Reply(status, new Json(Map.of()), sent, null); // a proxy's error page
    } catch (IOException | InterruptedException e) {
      lines.close();
      throw e;
    }
  }

  /** Closes the connections. Before Java 21, the garbage collector does. */
  void close() {
    try {
      HttpClient.class.getMethod("shutdownNow").invoke(http);
    } catch (ReflectiveOperationException before21) {
      // There is nothing to call.
    }
  }
}
