package raftlock.client;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.function.BooleanSupplier;

/** Runs every static method whose name begins with "test", each on a new thread. The argument is a folder of PEM files. */
final class Tests {
  private static final long HANG_MS = 60_000;
  static Path folder;
  private static volatile boolean failed;

  private Tests() {}

  public static void main(String[] arguments) throws InterruptedException {
    folder = Path.of(arguments[0]);
    for (Class<?> suite : List.of(ValuesTest.class, SettingsTest.class, LockTest.class)) {
      for (Method test : suite.getDeclaredMethods()) {
        if (!test.getName().startsWith("test")) continue;
        var thread = new Thread(() -> run(test));
        thread.start();
        thread.join(HANG_MS);
        if (thread.isAlive()) fail(test, new AssertionError("hangs at " + List.of(thread.getStackTrace())));
      }
    }
    if (failed) System.exit(1); // otherwise the JVM must end by itself, although one test leaves a client open
  }

  private static void run(Method test) {
    try {
      test.invoke(null);
      equal(false, Thread.interrupted());
      System.out.println("ok " + test.getName());
    } catch (ReflectiveOperationException | AssertionError e) {
      fail(test, e instanceof InvocationTargetException ? e.getCause() : e);
    }
  }

  private static void fail(Method test, Throwable failure) {
    failed = true;
    System.out.println("FAILED " + test.getName());
    failure.printStackTrace(System.out);
  }

  interface Action {
    void run() throws Exception;
  }

  static void equal(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) throw new AssertionError("expected " + expected + ", got " + actual);
  }

  static <T extends Exception> T raises(Class<T> type, String message, Action action) {
    try {
      action.run();
    } catch (Exception e) {
      if (type.isInstance(e) && e.toString().contains(message)) return type.cast(e);
      throw new AssertionError("expected " + type.getSimpleName() + " with: " + message, e);
    }
    throw new AssertionError("expected " + type.getSimpleName());
  }

  /** Waits without consuming an interrupt. */
  static void until(BooleanSupplier condition) {
    while (!condition.getAsBoolean()) Thread.yield();
  }
}
