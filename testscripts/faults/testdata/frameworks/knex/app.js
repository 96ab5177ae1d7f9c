// The argument is "migrate", or the port of the application.
const http = require("http");
const knex = require("knex")(require("./knexfile"));

async function create(request, response) {
  const name = new URL(request.url, "http://shop").searchParams.get("name");
  try {
    await knex.transaction((transaction) => transaction("items").insert({ name }));
    response.writeHead(201).end();
  } catch (error) {
    console.error(error);
    const statement = error.message.match(/^\w*/)[0]; // Knex puts the failed statement first
    response.writeHead(500).end(error.code ? `${statement} with a code` : statement);
  }
}

if (process.argv[2] === "migrate") {
  knex.migrate.latest().then(() => knex.destroy());
} else {
  http.createServer(create).listen(process.argv[2], "127.0.0.1");
}
