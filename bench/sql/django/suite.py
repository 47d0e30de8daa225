"""suite.py DATABASE SUITE... runs suites of Django's tests on a SQLite database, and prints the outcome of each test."""
import contextlib
import os
import sys
import unittest
import warnings
from collections.abc import Iterator
from types import ModuleType
from typing import Any


def handler(request: object) -> str:
    return 'This function only runs commands.\n'


def outcomes(names: list[str], result: unittest.TestResult) -> Iterator[str]:
    known = dict.fromkeys(names, 'passed')
    for outcome, tests in ('skipped', result.skipped + result.expectedFailures), ('failed', result.failures + result.errors):
        known.update((getattr(test, 'test_case', test).id().replace(' ', ''), outcome) for test, _ in tests)
    return (f'{name} {outcome}' for name, outcome in sorted(known.items()))


def main(database: str, suites: list[str]) -> None:
    sys.modules['ctypes'] = ModuleType('ctypes')  # The engine lacks it, and the runner only uses it for parallel runs.
    os.environ['RUNNING_DJANGOS_TEST_SUITE'] = 'true'  # marks the tests that SQLite cannot pass
    warnings.simplefilter('error', PendingDeprecationWarning)  # as in Django's runtests.py
    import django
    from django.conf import settings
    from django.test.runner import DiscoverRunner

    class Runner(DiscoverRunner):  # type: ignore[misc]
        def run_suite(self, suite: Any, **options: Any) -> Any:
            names = [test.id() for test in suite]
            result = super().run_suite(suite, **options)
            print(*outcomes(names, result), sep='\n', file=sys.__stdout__)
            return result

    settings.configure(
        DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': database, 'TEST': {'NAME': database}}},
        INSTALLED_APPS=suites, SECRET_KEY='tests', USE_TZ=False)
    django.setup()
    with contextlib.redirect_stdout(sys.stderr):
        Runner(keepdb=True, verbosity=0, enable_faulthandler=False).run_tests(suites)  # Without keepdb, Django would delete the file.


if __name__ == '__main__':
    main(sys.argv[1], sys.argv[2:])
