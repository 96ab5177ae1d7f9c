// Usage: client.cjs pg|postgres|postgres4 QUERY. See startDriver in drivers_test.go.
const [name, query] = process.argv.slice(2)
const driver = require(name)

async function withNodePostgres(connectionString) {
  const client = new driver.Client({ connectionString })
  await client.connect()
  return client.query(query).then(result => result.rows[0].server).finally(() => client.end())
}

function withPostgresJS(url) {
  // Version 3 compares a certificate with "localhost" if the host is an IP address. It still verifies the issuer.
  const options = name === 'postgres' ? { ssl: { checkServerIdentity() {} } } : {}
  const sql = (driver.default ?? driver)(url, options)
  return sql.unsafe(query).then(rows => rows[0].server).finally(() => sql.end())
}

async function main() {
  for await (const line of require('node:readline').createInterface({ input: process.stdin })) {
    try {
      console.log(await (name === 'pg' ? withNodePostgres : withPostgresJS)(line))
    } catch (error) {
      console.log('error:', JSON.stringify(error.message))
    }
  }
}

main()
