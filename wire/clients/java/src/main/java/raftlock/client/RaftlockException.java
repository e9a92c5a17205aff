package raftlock.client;

/** A request failed or a lock was lost. Input that the client or the cluster rejects is an {@link IllegalArgumentException}. */
public abstract sealed class RaftlockException extends RuntimeException {
  private static final long serialVersionUID = 1;

  RaftlockException(String message) {
    super(message);
  }

  /** The lock is no longer held, so work done under it may have overlapped with another holder's. */
  public static final class LockLost extends RaftlockException {
    private static final long serialVersionUID = 1;

    LockLost(String message) {
      super(message);
    }
  }

  /** No node served the request in time. It had no effect, and is safe to retry. */
  public static final class Unavailable extends RaftlockException {
    private static final long serialVersionUID = 1;

    Unavailable(String message) {
      super(message);
    }
  }

  /** The request may have taken effect. The client keeps cancelling an acquire, or repeating a release. */
  public static final class OutcomeUnknown extends RaftlockException {
    private static final long serialVersionUID = 1;

    OutcomeUnknown(String message) {
      super(message);
    }
  }

  /** The cluster refused the request, which had no effect. */
  public static final class Refused extends RaftlockException {
    private static final long serialVersionUID = 1;
    /** The last part of the problem's type. */
    private final String type;

    Refused(String type, String message) {
      super(message);
      this.type = type;
    }

    /** {@return the HTTP API's name for the problem, such as {@code unauthenticated}, {@code forbidden} or {@code quota}} */
    public String type() {
      return type;
    }
  }
}
