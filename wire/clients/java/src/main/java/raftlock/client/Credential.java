package raftlock.client;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.function.Supplier;

/** An API key or JWT in a file, which is read for each request because it may be replaced at any time. */
final class Credential implements Supplier<String> {
  private static final int FILE_SIZE_MAX = 1 << 20;
  private final Path file;
  private volatile String last;

  Credential(Path file) {
    this.file = file;
    last = clean(read(file), file.toString());
  }

  @Override
  public String get() {
    try {
      last = clean(read(file), file.toString());
    } catch (IllegalArgumentException beingReplaced) {
      // The last credential may still be valid, and the cluster says so if it is not.
    }
    return last;
  }

  /** Validates a credential here, because the JDK's message about a bad header would quote it. */
  static String clean(String text, String source) {
    String key = text.replace("\ufeff", "").strip();
    if (key.isEmpty() || !key.chars().allMatch(c -> c >= ' ' && c <= '~')) {
      throw new IllegalArgumentException(source + " must hold an API key or JWT: one line of printable ASCII");
    }
    return key;
  }

  static String read(Path file) {
    try (var in = new FileInputStream(file.toFile())) {
      byte[] bytes = in.readNBytes(FILE_SIZE_MAX);
      boolean utf16 = bytes.length > 1 && (bytes[0] & bytes[1] & 0xfe) == 0xfe;
      return new String(bytes, utf16 ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8);
    } catch (IOException e) {
      throw new IllegalArgumentException("cannot read " + e.getMessage(), e);
    }
  }
}
