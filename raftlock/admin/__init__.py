"""Operations on whole clusters and data directories: bootstrap, recover and replay."""
