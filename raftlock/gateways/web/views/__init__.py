"""What each part of the page shows. A view does a bounded amount of work, however large the lock table is."""
