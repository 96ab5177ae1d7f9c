"""Runs a command of Django, or with "serve PORT" the application."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIServer, make_server

from django.core.management import execute_from_command_line
from django.core.wsgi import get_wsgi_application


class Server(ThreadingMixIn, WSGIServer):
    """Unlike runserver, and like production servers, it keeps its threads, and so their database connections."""

    threads = ThreadPoolExecutor(3)

    def process_request(self, request, address):
        self.threads.submit(self.process_request_thread, request, address)


os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
if sys.argv[1] == "serve":
    make_server("127.0.0.1", int(sys.argv[2]), get_wsgi_application(), Server).serve_forever()
else:
    execute_from_command_line()
