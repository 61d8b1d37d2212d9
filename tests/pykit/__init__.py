"""Support shared by the Python test suites. To import it, append the folder `tests` to `sys.path`."""
