"""A package, so that the suite in `heavy` shares the client and the fixture."""
