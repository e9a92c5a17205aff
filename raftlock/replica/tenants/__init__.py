"""What a node knows of each principal: its share of the node's queues, its quota, and its usage."""
