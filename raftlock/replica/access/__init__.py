"""Who a client is, and what the access file lets it do."""
