package raftlock.client;

import static java.util.stream.Collectors.joining;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/** A JSON object, and a strict codec. Input that is invalid or of the wrong type throws {@link Malformed}. */
record Json(Map<?, ?> members) {
  static final class Malformed extends RuntimeException {
    private static final long serialVersionUID = 1;

    Malformed(String expected) {
      super("invalid JSON: expected " + expected);
    }
  }

  static Json parse(String text) {
    var parser = new Parser(text);
    Object value = parser.value(0);
    if (parser.skipSpace() < text.length()) throw new Malformed("the end");
    return new Json(as(Map.class, value));
  }

  /** Encodes maps, lists, strings, numbers, booleans and null. */
  static String write(Object value) {
    if (value instanceof Map<?, ?> map) {
      return map.entrySet().stream().map(e -> write(e.getKey()) + ":" + write(e.getValue())).collect(joining(",", "{", "}"));
    }
    if (value instanceof List<?> list) return list.stream().map(Json::write).collect(joining(",", "[", "]"));
    if (!(value instanceof String text)) return String.valueOf(value);
    var out = new StringBuilder("\"");
    // Encoding to UTF-8 would turn a lone surrogate into '?', and so name another lock.
    for (char c : text.toCharArray()) {
      if (c < ' ' || c == '"' || c == '\\' || Character.isSurrogate(c)) out.append(String.format("\\u%04x", (int) c));
      else out.append(c);
    }
    return out.append('"').toString();
  }

  boolean is(String name, Object value) {
    return value.equals(members.get(name));
  }

  /** Returns a string member, or "" if it is null or absent. */
  String text(String name) {
    return members.get(name) == null ? "" : as(String.class, members.get(name));
  }

  long integer(String name) {
    return as(Long.class, members.get(name));
  }

  /** Returns an object member, which is empty if it is null or absent. */
  Json object(String name) {
    return new Json(members.get(name) == null ? Map.of() : as(Map.class, members.get(name)));
  }

  List<Json> objects(String name) {
    List<?> items = as(List.class, members.get(name));
    return items.stream().map(item -> new Json(as(Map.class, item))).toList();
  }

  private static <T> T as(Class<T> type, Object value) {
    if (!type.isInstance(value)) throw new Malformed("a " + type.getSimpleName());
    return type.cast(value);
  }

  private static final class Parser {
    private static final int DEPTH_MAX = 32;
    private static final Pattern NUMBER = Pattern.compile("-?(?:0|[1-9]\\d{0,17})(\\.\\d{1,32})?([eE][+-]?\\d{1,3})?");
    private final String text;
    private int at;

    Parser(String text) {
      this.text = text;
    }

    Object value(int depth) {
      if (depth > DEPTH_MAX) throw new Malformed("less nesting");
      if (take("{")) {
        var map = new LinkedHashMap<String, Object>();
        if (take("}")) return map;
        do {
          String name = as(String.class, value(depth + 1));
          if (!take(":") || map.containsKey(name)) throw new Malformed("a distinct name and a colon");
          map.put(name, value(depth + 1));
        } while (continues("}"));
        return map;
      }
      if (take("[")) {
        var list = new ArrayList<Object>();
        if (take("]")) return list;
        do list.add(value(depth + 1));
        while (continues("]"));
        return list;
      }
      if (take("\"")) return string();
      if (take("true")) return true;
      if (take("false")) return false;
      if (take("null")) return null;
      var number = NUMBER.matcher(text).region(at, text.length());
      if (!number.lookingAt()) throw new Malformed("a value");
      at = number.end();
      if (number.group(1) == null && number.group(2) == null) return Long.valueOf(number.group());
      return new BigDecimal(number.group());
    }

    int skipSpace() {
      while (at < text.length() && " \t\r\n".indexOf(text.charAt(at)) >= 0) at++;
      return at;
    }

    private String string() {
      var out = new StringBuilder();
      for (char c = next(); c != '"'; c = next()) out.append(c == '\\' ? escape() : c);
      return out.toString();
    }

    private char escape() {
      char c = next();
      if (c != 'u') return "\"\\/\b\f\n\r\t".charAt(indexIn("\"\\/bfnrt", c));
      int code = 0;
      for (int i = 0; i < 4; i++) code = code * 16 + indexIn("0123456789abcdef", Character.toLowerCase(next()));
      return (char) code;
    }

    private static int indexIn(String allowed, char c) {
      if (allowed.indexOf(c) < 0) throw new Malformed("an escape");
      return allowed.indexOf(c);
    }

    private char next() {
      if (at == text.length() || text.charAt(at) < ' ') throw new Malformed("the end of a string");
      return text.charAt(at++);
    }

    private boolean continues(String closer) {
      if (take(closer)) return false;
      if (take(",")) return true;
      throw new Malformed("a comma or " + closer);
    }

    private boolean take(String token) {
      boolean found = text.startsWith(token, skipSpace());
      if (found) at += token.length();
      return found;
    }
  }
}
