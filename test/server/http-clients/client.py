"""Sends each METHOD URL BODY of the arguments to 127.0.0.1, and prints the status."""

import socket
import sys
import urllib.error
import urllib.request

import websocket

resolve = socket.getaddrinfo
socket.getaddrinfo = lambda _name, *args, **options: resolve("127.0.0.1", *args, **options)


def status(method: str, url: str, body: str) -> int:
    try:
        if url.startswith("ws:"):
            return websocket.create_connection(url).status
        request = urllib.request.Request(url, body.encode() or None, method=method)
        return urllib.request.urlopen(request).status
    except urllib.error.HTTPError as error:
        return error.code
    except websocket.WebSocketBadStatusException as error:
        return error.status_code


for at in range(1, len(sys.argv), 3):
    print(status(*sys.argv[at : at + 3]))
