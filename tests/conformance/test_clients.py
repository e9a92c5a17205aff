"""Every client passes every scenario, and fails one once a bug is planted in it."""

import contextlib
import functools
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.conformance import languages, scenarios
from tests.conformance.driver import Driver
from tests.conformance.stage import play


@pytest.fixture(scope="session")
def plays(request, cluster, rival, driver_of):
    """Play a scenario in all selected languages at once, since most of it is waiting. Return their futures."""
    selected = [item.callspec.params for item in request.session.items if hasattr(item, "callspec")]

    @functools.cache
    def played(scenario: str):
        drivers = {}
        for language in [p["language"] for p in selected if p.get("scenario") == scenario]:
            # A language that cannot be started says so in its own test.
            with contextlib.suppress(Exception, pytest.skip.Exception, pytest.fail.Exception):
                drivers[language] = driver_of(language)
        with ThreadPoolExecutor(1 if scenario in scenarios.ALONE else None) as pool:
            return {
                language: pool.submit(play, scenarios.ALL[scenario], cluster, rival, driver)
                for language, driver in drivers.items()
            }

    return played


@pytest.mark.parametrize("scenario", scenarios.ALL)
def test_client_passes(scenario, language, plays, driver_of, record_property):
    record_property("cell", (scenario.replace("_", " "), language, "ok"))
    driver_of(language)
    plays(scenario)[language].result()


@pytest.mark.parametrize(
    ("name", "plant"),
    [
        pytest.param(name, plant, id=f"{name}-{plant.scenario}")
        for name in languages.NAMES
        for plant in languages.language(name).PLANTS
    ],
)
def test_planted_bug_is_caught(name, plant, cluster, rival, tmp_path, record_property):
    record_property("cell", (f"planted bug in {plant.scenario.replace('_', ' ')}", name, "caught"))
    driver = Driver(languages.build(name, tmp_path, plant))
    try:
        # A plant that merely breaks the client would fail any scenario.
        play(scenarios.exclusion_and_tokens, cluster, rival, driver)
        with pytest.raises(AssertionError) as caught:
            play(scenarios.ALL[plant.scenario], cluster, rival, driver)
    finally:
        driver.stop()

    assert "no trial was conclusive" not in str(caught.value)
