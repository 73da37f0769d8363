"""Helpers that check the arguments of an embedded server and prepare its start.

options, arguments  the validated arguments of a server, and of its methods
security            generated certificates and initial users
own_clients         the clients that `client()` returns
stored_data         checks of the data that a cluster's members find
preload             imports that must precede a test's mocks
"""
