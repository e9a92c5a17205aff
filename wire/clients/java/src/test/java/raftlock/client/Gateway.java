package raftlock.client;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsExchange;
import com.sun.net.httpserver.HttpsParameters;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.function.Function;
import javax.net.ssl.SSLContext;

/** A scripted gateway, which grants everything unless a test says otherwise. */
final class Gateway implements AutoCloseable {
  record Seen(String operation, Json body, String key, String authorization, String peer) {}

  /** By operation. An answer with a "status" gets that status, and null gets no response. */
  final Map<String, Function<Seen, Map<String, ?>>> script = new ConcurrentHashMap<>();
  private final List<Seen> seen = new CopyOnWriteArrayList<>();
  private final HttpServer server;

  Gateway() throws IOException {
    this(null);
  }

  Gateway(SSLContext tls) throws IOException {
    server = tls == null ? HttpServer.create() : HttpsServer.create();
    if (server instanceof HttpsServer secure) {
      secure.setHttpsConfigurator(new HttpsConfigurator(tls) {
        @Override
        public void configure(HttpsParameters parameters) {
          var wanted = tls.getDefaultSSLParameters();
          wanted.setNeedClientAuth(true);
          parameters.setSSLParameters(wanted);
        }
      });
    }
    server.bind(new InetSocketAddress("127.0.0.1", 0), 0);
    server.setExecutor(Executors.newCachedThreadPool(RaftlockClient.daemons("gateway")));
    server.createContext("/", this::handle);
    server.start();
    renewWith(one -> Map.of("success", true, "lockToken", one.integer("lockToken")));
  }

  static Map<String, ?> problem(int status, String type) {
    return Map.of("status", status, "type", "urn:raftlock:problem:" + type, "outcome", status < 500 ? "refused" : "unknown");
  }

  void renewWith(Function<Json, Map<String, ?>> outcome) {
    script.put("renew-many", request -> Map.of("locks", request.body.objects("locks").stream().map(outcome).toList()));
  }

  String address() {
    return "127.0.0.1:" + server.getAddress().getPort();
  }

  RaftlockClient.Builder client() {
    return RaftlockClient.builder().endpoints(address()).timeout(Duration.ofSeconds(30));
  }

  List<Seen> seen(String operation) {
    return seen.stream().filter(one -> one.operation.equals(operation)).toList();
  }

  private void handle(HttpExchange exchange) throws IOException {
    var headers = exchange.getRequestHeaders();
    var request = new Seen(
        exchange.getRequestURI().getPath().replace("/api/v1/locks/", ""),
        Json.parse(new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8)),
        headers.getFirst("Idempotency-Key"),
        headers.getFirst("Authorization"),
        exchange instanceof HttpsExchange secure ? secure.getSSLSession().getPeerPrincipal().getName() : "");
    seen.add(request);
    var answer = script.getOrDefault(request.operation, any -> Map.of("lockToken", 7, "held", true, "due", true)).apply(request);
    if (answer == null) return;
    byte[] body = Json.write(answer).getBytes(StandardCharsets.UTF_8);
    exchange.getResponseHeaders().add("Location", "/api/v1/locks/redirected");
    exchange.sendResponseHeaders(answer.get("status") instanceof Integer status ? status : 200, body.length);
    try (var out = exchange.getResponseBody()) {
      out.write(body);
    }
  }

  @Override
  public void close() {
    server.stop(0);
  }
}
