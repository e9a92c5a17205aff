package raftlock.client;

import static raftlock.client.Tests.equal;
import static raftlock.client.Tests.folder;
import static raftlock.client.Tests.raises;

import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;

/** Variables, credentials and TLS. */
final class SettingsTest {
  private SettingsTest() {}

  private static RaftlockClient from(Map<String, String> variables) {
    return new Environment(variables).configure(RaftlockClient.builder()).build();
  }

  static void testVariablesAreRead() {
    try (var client = from(Map.of("RAFTLOCK_HTTP_ENDPOINTS", " localhost:1, http://[::1]:2/ ,\r\n", "RAFTLOCK_TIMEOUT", "1m 2.5",
        "RAFTLOCK_TLS_CA", folder.resolve("ca.pem").toString(), "RAFTLOCK_ACCESS_KEY_FILE", "", "RAFTLOCK_ACCESS_KEY", "k\n"))) {
      equal("[https://localhost:1/api/v1/, http://[::1]:2/api/v1/]", client.transport.endpoints.toString());
      equal(62_500_000_000L, client.transport.timeoutNs);
      equal("k", client.transport.credential.get());
    }
  }

  static void testInvalidVariablesAreExplained() {
    Map.of("TIMEOUT=soon", "not a duration", "TIMEOUT=1h", "10 minutes", "HTTP_ENDPOINTS=ftp://localhost", "not an endpoint",
        "HTTP_ENDPOINTS=http://a:secret@localhost", "credential", "TLS_CERT=c", "together", "TLS_CA=missing", "cannot read missing",
        "TLS_CA=" + folder.resolve("node.key"), "no PEM certificate", "ACCESS_KEY=secret\nsecret", "one line").forEach((setting, message) -> {
          String[] parts = setting.split("=", 2);
          var e = raises(IllegalArgumentException.class, message, () -> from(Map.of("RAFTLOCK_" + parts[0], parts[1])));
          equal(false, e.toString().contains("secret"));
        });
  }

  static void testCredentialFileIsReread() throws Exception {
    Path file = Files.writeString(folder.resolve("jwt"), "\ufeffone\r\n");
    try (var gateway = new Gateway(); var client = gateway.client().accessKeyFile(file).build()) {
      client.check("a", 1);
      Files.writeString(file, "");
      client.check("a", 1);
      Files.writeString(file, "\ufefftwo\r\n", StandardCharsets.UTF_16LE);
      client.check("a", 1);
      equal(List.of("Bearer one", "Bearer two"), gateway.seen("check").stream().map(Gateway.Seen::authorization).distinct().toList());
    }
  }

  static void testRedirectIsNotFollowed() throws Exception {
    try (var gateway = new Gateway(); var client = gateway.client().build()) {
      gateway.script.put("check", request -> Map.of("status", 307));
      raises(RaftlockException.Refused.class, "307", () -> client.check("a", 1));
      equal(List.of(), gateway.seen("redirected"));
    }
  }

  private static Gateway secure(String name) throws Exception {
    return new Gateway(Pem.context(folder.resolve("ca.pem"), folder.resolve(name + ".pem"), folder.resolve(name + ".key")));
  }

  private static RaftlockClient.Builder as(Gateway gateway, String name) {
    return gateway.client().trust(folder.resolve("ca.pem")).identity(folder.resolve(name + ".pem"), folder.resolve(name + ".key"));
  }

  static void testClientCertificatesOfEachKeyFormat() throws Exception {
    for (String name : List.of("pkcs8", "ec", "rsa")) {
      try (var gateway = secure("node"); var client = as(gateway, name).build()) {
        client.check("a", 1);
        equal(true, gateway.seen("check").get(0).peer().contains("CN=" + name));
      }
    }
  }

  static void testWrongHostNameAndUnknownCaAreRejected() throws Exception {
    for (String name : List.of("ec", "stranger")) {
      try (var gateway = secure(name); var client = as(gateway, "pkcs8").timeout(Duration.ofSeconds(1)).build()) {
        raises(RaftlockException.Unavailable.class, "", () -> client.check("a", 1));
        equal(List.of(), gateway.seen("check"));
      }
    }
  }

  static void testKeyOfAnotherCertificateIsRejected() {
    var builder = RaftlockClient.builder().trust(folder.resolve("ca.pem")).identity(folder.resolve("ec.pem"), folder.resolve("pkcs8.key"));
    raises(IllegalArgumentException.class, "does not belong", builder::build);
  }
}
