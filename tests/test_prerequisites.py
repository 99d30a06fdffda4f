"""In CI, a missing prerequisite fails a test. Elsewhere, the test is skipped."""

import pytest

from tests.support import prerequisites

SKIPS = {
    "mark": "@pytest.mark.skipif(True, reason={reason!r})\ndef test(): pass",
    "call": "def test(): pytest.skip({reason!r})",
    "fixture": "@pytest.fixture\ndef tool(): pytest.skip({reason!r})\ndef test(tool): pass",
    "import": "pytest.importorskip('no_such_module', reason={reason!r})",
}


@pytest.fixture
def run(pytester, monkeypatch):
    """Run a test module with the plugin, and return its outcomes."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")

    def run(source, ci):
        monkeypatch.setenv("CI", ci)
        pytester.makepyfile("import pytest\n" + source)
        return pytester.runpytest_inprocess(plugins=[prerequisites])

    return run


@pytest.mark.slow
@pytest.mark.parametrize("way", SKIPS)
def test_skip_fails_only_in_ci(run, way):
    source = SKIPS[way].format(reason="needs Go")
    result = run(source, ci="true")
    assert result.ret in (pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.INTERRUPTED)
    result.stdout.fnmatch_lines(["needs Go; tests may not be skipped*"])
    assert run(source, ci="").parseoutcomes() == {"skipped": 1}


@pytest.mark.slow
def test_expected_skips_and_failures_pass_in_ci(run):
    source = SKIPS["call"].format(reason=prerequisites.EXPECTED[0])
    source += "\n@pytest.mark.xfail\ndef test_known(): assert False"
    assert run(source, ci="true").parseoutcomes() == {"skipped": 1, "xfailed": 1}


def test_plugin_is_active_in_this_run(request):
    assert request.config.pluginmanager.is_registered(prerequisites)
