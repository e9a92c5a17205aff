"""`raftlock plan`: its options, its output and its calibration."""
