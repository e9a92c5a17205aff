"""How grants, queues and sessions are kept, counted and indexed. No rule of locking is here."""
