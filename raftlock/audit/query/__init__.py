"""Reading audit records from nodes, disks and object stores."""
