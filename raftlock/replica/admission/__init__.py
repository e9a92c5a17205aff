"""Client frames on their way in: validation, authorization, backpressure and forwarding to the leader."""
