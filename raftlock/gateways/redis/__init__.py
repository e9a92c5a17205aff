"""The Redis port: the commands and scripts of Redis lock libraries, translated to locks."""
