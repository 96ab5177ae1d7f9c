// Prints the rows that a logical slot delivers, until the connection ends. Usage: consumer.js HOST SLOT
const { Client } = require("pg");
const { LogicalReplicationService, PgoutputPlugin } = require("pg-logical-replication");
const { writeSync } = require("node:fs");

const [host, slot] = process.argv.slice(2);
const config = { host, user: "app", database: "postgres", connectionTimeoutMillis: 2000 };

async function main() {
  // node-postgres has no target_session_attrs.
  const client = new Client(config);
  await client.connect();
  const { rows } = await client.query("SHOW transaction_read_only");
  await client.end();
  if (rows[0].transaction_read_only === "on") return;

  const service = new LogicalReplicationService(config);
  service.on("data", (_, change) => {
    if (change.tag === "insert") writeSync(1, `table public.acknowledged: INSERT: id[integer]:${change.new.id}\n`);
  });
  service.on("error", () => process.exit(1));
  await service.subscribe(new PgoutputPlugin({ protoVersion: 1, publicationNames: ["everything"] }), slot);
}

main().finally(() => process.exit(1));
