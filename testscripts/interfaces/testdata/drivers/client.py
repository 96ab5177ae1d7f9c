"""Usage: client.py psycopg|asyncpg QUERY. See startDriver in drivers_test.go."""

import asyncio
import sys

driver, query = sys.argv[1:]


def with_psycopg(dsn):
    import psycopg

    with psycopg.connect(dsn) as conn:
        return conn.execute(query).fetchone()[0]


async def with_asyncpg(dsn):
    import asyncpg

    conn = await asyncpg.connect(dsn, statement_cache_size=0)
    try:
        return await conn.fetchval(query)
    finally:
        await conn.close()


for line in sys.stdin:
    try:
        dsn = line.strip()
        print(with_psycopg(dsn) if driver == "psycopg" else asyncio.run(with_asyncpg(dsn)), flush=True)
    except Exception as error:
        print("error:", repr(error), flush=True)
