"""The HTTP API and the web page.

A request passes ``connections`` (sockets, TLS), ``app`` (who may call, errors) and ``routes``.
``console/`` holds the files of the page.
"""
