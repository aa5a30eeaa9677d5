"""The facade's HTTP server: it runs requests as greenlets on an asyncio loop, validates them, and sheds load.

`server` accepts connections and decides which requests run, wait or are refused. A `connection` is an asyncio protocol
that feeds its bytes to a `parser`. Each complete request then runs the WSGI application in a greenlet of its own
(`response`), so handlers are plain synchronous code although the whole server has one thread. Requests that
anybody may send first wait in `low_priority_queue`.

When another WSGI server hosts the facade, `wsgi_bridge` and `waitress_stream_support` take the place of these: they
hand each request from that server's threads to the loop. `waitress_server` starts waitress' own server in that way.
"""
