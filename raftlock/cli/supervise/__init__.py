"""Running a command's whole process tree for as long as a lock is held."""
