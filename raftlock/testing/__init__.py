"""Tools that test the production code: simulator, model checker, fuzzer and history checker.

They ship with the package, so that users can replay a seed.
"""
