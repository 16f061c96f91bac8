"""Tells pytest which of redis-py's tests do not fit to Chordite, and why.

A test in LEFT_OUT has to fail. If it passes, the list is out of date and the run fails.
"""

import re

import pytest

# Tests that fail with one of these errors are left out.
ERRORS = {
    r"unknown command": "Chordite does not have this command",
    r"unknown subcommand .* Try (CLIENT|COMMAND|CONFIG) HELP": "Chordite does not have this subcommand",
    r"MEMORY has only the subcommand": "Chordite does not have this subcommand",
    r"settings are in the node's configuration file": "clients cannot change settings",
    r"slowlog-log-slower-than": "clients cannot change settings",
}

LEFT_OUT = {
    "the client has no password to log in with": ["test_auth"],
    "CONFIG GET shows only a few settings": ["test_config_get", "test_config_get_multi_params"],
    "database 16 has a slot of its own": ["test_copy_to_another_database"],
    "there are fewer commands": ["test_command_list"],
    "there is no CLIENT KILL": ["test_client_kill_filter_by_laddr"],
    "its value has 5 MB": ["test_large_responses"],
    "there is no command ACL": ["test_exec_error_in_pipeline_redacts_credentials"],
}

# These connect to other servers, such as one at port 6379.
NOT_RUN = ["test_client_setinfo", "test_client_setinfo_with_driver_info", "test_psync", "test_sync"]


def pytest_collection_modifyitems(items):
    names = {item.originalname for item in items}
    for reason, tests in LEFT_OUT.items():
        assert names.issuperset(tests), f"{set(tests) - names} are no tests"
        marker = pytest.mark.xfail(reason=reason, strict=True)
        for item in items:
            if item.originalname in tests:
                item.add_marker(marker)
    for item in items:
        if item.originalname in NOT_RUN:
            item.add_marker(pytest.mark.skip(reason="needs another server"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and call.excinfo:
        for error, reason in ERRORS.items():
            if re.search(error, str(call.excinfo.value)):
                report.outcome = "skipped"
                report.longrepr = (str(item.path), item.location[1], reason)
    return report
