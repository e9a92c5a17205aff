"""The pytest fixture `lock_service`, for the tests of programs that take locks."""
