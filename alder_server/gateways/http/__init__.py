"""The HTTP API and the web console.

A request passes through ``connections`` (sockets, TLS), ``protocol`` (aiohttp), ``app``
(authentication, errors) and ``routes``. ``console/`` holds the files of the web console.
"""
