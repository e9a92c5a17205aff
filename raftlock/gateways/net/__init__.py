"""What both of the gateway's ports share: the limits on connections, HTTP/1.1 and the check of the Host header."""
