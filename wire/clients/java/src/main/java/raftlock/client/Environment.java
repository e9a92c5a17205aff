package raftlock.client;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.regex.Pattern;

/** The {@code RAFTLOCK_*} variables. An empty one counts as unset. */
record Environment(Map<String, String> variables) {
  private static final Pattern TERM = Pattern.compile("(\\d+\\.?\\d*|\\.\\d+)\\s*(ms|[sSmhH]|$)\\s*");

  RaftlockClient.Builder configure(RaftlockClient.Builder builder) {
    if (get("HTTP_ENDPOINTS") != null) builder.endpoints(get("HTTP_ENDPOINTS"));
    if (get("TIMEOUT") != null) builder.timeout(duration(get("TIMEOUT")));
    if (get("TLS_CA") != null) builder.trust(Path.of(get("TLS_CA")));
    if ((get("TLS_CERT") == null) != (get("TLS_KEY") == null)) {
      throw new IllegalArgumentException("RAFTLOCK_TLS_CERT and RAFTLOCK_TLS_KEY must be set together");
    }
    if (get("TLS_CERT") != null) builder.identity(Path.of(get("TLS_CERT")), Path.of(get("TLS_KEY")));
    if (get("ACCESS_KEY_FILE") != null) builder.accessKeyFile(Path.of(get("ACCESS_KEY_FILE")));
    else if (get("ACCESS_KEY") != null) builder.accessKey(get("ACCESS_KEY"));
    return builder;
  }

  private String get(String name) {
    String value = variables.getOrDefault("RAFTLOCK_" + name, "").strip();
    return value.isEmpty() ? null : value;
  }

  static Duration duration(String text) {
    if (!TERM.matcher(text).replaceAll("").isEmpty()) {
      throw new IllegalArgumentException("RAFTLOCK_TIMEOUT: " + Json.write(text) + " is not a duration such as 5s");
    }
    double ms = TERM.matcher(text).results().mapToDouble(term -> Double.parseDouble(term.group(1)) * switch (term.group(2)) {
      case "ms" -> 1;
      case "m" -> 60_000;
      case "h", "H" -> 3_600_000;
      default -> 1_000;
    }).sum();
    return Duration.ofMillis(Math.round(ms));
  }
}
