"""The simulator, the model checker, the fuzzer, the planted bugs and the history checker."""
