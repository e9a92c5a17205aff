"""The sizes of property tests: small in `make test`, full in `make test-all`."""

from hypothesis import HealthCheck, settings

FULL = 100
QUICK = 20


def register_profiles() -> None:
    """Register the profiles `full` and `quick`, and choose the second."""
    # Seeded, and without a deadline: no result may depend on chance or on the machine's speed.
    settings.register_profile(
        "full",
        max_examples=FULL,
        derandomize=True,
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
    )
    settings.register_profile("quick", settings.get_profile("full"), max_examples=QUICK)
    settings.load_profile("quick")


def examples(full: int) -> int:
    """Return how many examples to try of a property that gets `full` in the full profile."""
    return max(3, full * settings().max_examples // FULL)
