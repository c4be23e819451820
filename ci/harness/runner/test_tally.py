"""A log counts as a success only if its command came to its end and says so."""

import pytest
from tally import Tally

CARGO = """test a ... ok
test b - works (line 3) ... FAILED

---- b stdout ----
no answer

failures:
    b

test result: FAILED. 1 passed; 2 failed; 2 ignored; 0 measured
noise
test result: ok. 5 passed; 0 failed; 0 ignored; 0 measured
"""


@pytest.fixture
def count(tmp_path):
    def count(method, text, *arguments):
        (tmp_path / "log").write_text(text)
        counted = Tally()
        method(counted, tmp_path / "log", *arguments)
        return counted

    return count


@pytest.mark.parametrize(
    ("text", "code", "passed", "failed"),
    [
        ("ok a (0.1 s)\nok b\nran 2\n", 0, 2, 0),
        ("ok a\nFAIL b: why\nran 2\n", 1, 1, 1),
        ("ok a\nFAIL b: why\nran 2\n", 0, 1, 2),
        ("ok a\n", 0, 1, 1),
        ("ok a\nran 2\n", 0, 1, 1),
        ("ok a\nran 1\n", None, 1, 1),
        ("ok a\nran 1\n", -11, 1, 1),
        ("ran 0\n", 0, 0, 1),
    ],
)
def test_program(count, text, code, passed, failed):
    counted = count(Tally.count_lines, text, code)
    assert (counted.passed, len(counted.failures)) == (passed, failed)


def test_cargo_failures_are_counted_with_or_without_a_name_and_explained(count):
    counted = count(Tally.count_cargo, CARGO, 101)
    assert (counted.passed, len(counted.skips), counted.failures) == (6, 2, ["b - works (line 3)", "(unnamed)"])
    assert "no answer" in counted.details
    assert "noise" not in counted.details


@pytest.mark.parametrize(("text", "code"), [("test result: ok. 5 passed; 0 failed; 0 ignored\n", 101), ("", 0), ("", None)])
def test_cargo_that_crashes_or_runs_nothing_fails(count, text, code):
    assert len(count(Tally.count_cargo, text, code).failures) == 1


@pytest.mark.parametrize(
    ("text", "code", "seeds", "failed"),
    [
        ("50 histories, 0 violations\n", 0, 50, 0),
        ("seed 7: lost\n50 histories, 1 violations\n", 1, 49, 1),
        ("50 histories, 1 violations\n", 1, 49, 1),
        ("49 histories, 0 violations\n", 0, 0, 1),
        ("50 histories, 0 violations\n", None, 50, 1),
        ("seed 7: lost\n", 1, 0, 1),
    ],
)
def test_every_simulation_seed_must_run(count, text, code, seeds, failed):
    counted = count(Tally.count_seeds, text, code, 50)
    assert (counted.passed, counted.seeds, len(counted.failures)) == (0, seeds, failed)


@pytest.mark.parametrize(("text", "code", "expected"), [("9 plants, 0 escaped\n", 0, (9, 0)), ("9 plants, 2 escaped\n", 1, (7, 1)), ("", 0, (0, 1))])
def test_injected_bugs(count, text, code, expected):
    counted = count(Tally.count_injected_bugs, text, code)
    assert (counted.passed, len(counted.failures)) == expected
