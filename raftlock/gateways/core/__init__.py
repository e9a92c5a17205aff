"""A gateway's side of a link, without I/O: the client's core, shared by many callers."""
