# Usage: application.py DSN QUERY. See startClient in applications.go.
import sys
import time

import psycopg

connection = None
while True:
    try:
        connection = connection or psycopg.connect(sys.argv[1], autocommit=True, prepare_threshold=None)
        if connection.execute(sys.argv[2]).fetchone()[0]:
            break
    except psycopg.Error:
        connection = connection and connection.close()
    time.sleep(0.02)
print("committed", flush=True)
