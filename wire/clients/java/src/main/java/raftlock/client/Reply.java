package raftlock.client;

/**
 * A response, or one element of a batch.
 *
 * @param sent the lease clock just before the request was sent
 * @param stream the body of a watch, or null
 */
record Reply(int status, Json body, long sent, Lines stream) {
  boolean ok() {
    return status == 200;
  }

  /** Returns the last part of the problem's type, or "". */
  String problem() {
    return body.text("type").replace("urn:raftlock:problem:", "");
  }

  String detail() {
    Json forcing = body.object("forcing");
    if (!forcing.members().isEmpty()) {
      String by = forcing.text(forcing.text("forcedBy").isEmpty() ? "forcedFrom" : "forcedBy");
      return "force-released by " + Json.write(by) + ": " + Json.write(forcing.text("reason"));
    }
    return problem().isEmpty() ? "HTTP status " + status : problem() + ": " + body.text("detail");
  }

  RuntimeException refusal() {
    return status == 400 || status == 413 ? new IllegalArgumentException(detail()) : new RaftlockException.Refused(problem(), detail());
  }

  Json bodyOrThrow() {
    if (!ok()) throw refusal();
    return body;
  }
}
