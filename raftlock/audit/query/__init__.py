"""Records as rows: decoding, filtering, paging and merging them."""
