// Usage: application.cjs DSN QUERY. See startClient in applications.go.
const [connectionString, query] = process.argv.slice(2)
const pool = new (require('pg').Pool)({ connectionString })
pool.on('error', () => {})

async function main() {
  while (!(await pool.query(query).then(result => result.rows[0].moved, () => false))) {
    await new Promise(resolve => setTimeout(resolve, 20))
  }
  console.log('committed')
}

main()
