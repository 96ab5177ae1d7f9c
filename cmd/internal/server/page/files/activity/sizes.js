// The sizes of the databases, and the largest tables of the one that the URL's parameter "database" names.
import { link, parameter, urlWith } from "../address.js";
import { element } from "../dom.js";
import { bytes, second, sentence } from "../format.js";
import { panel, whenRead } from "../panel.js";
import { read, withQuery } from "../readings.js";
import { bar, callout, faint, list, nothing, scroller, table } from "../widgets.js";

/** Returns the reading for a node, or for the primary if node is undefined. options are those of read. */
export function readSizes(node, options) {
  return read(withQuery("activity/sizes", { node }), { ...options, timeout: 40 * second });
}

const columns = [
  { title: "Largest tables", class: "wide", cell: ({ schema, name }) => [faint(`${schema}.`), name] },
  { title: "Data", class: "number optional", cell: (row) => faint(bytes(row.table_bytes)) },
  { title: "Indexes", class: "number", cell: (row) => faint(bytes(row.index_bytes)) },
  { title: "Total", class: "number", cell: (row) => bytes(row.bytes) },
];

/** Returns the panel for the reading of readSizes. */
export function sizesPanel(reading) {
  const tools = reading.data && faint(`${bytes(reading.data.bytes)} on node ${reading.data.node}`);
  const options = { id: "sizes", title: "Databases", reading, tools, progress: "Measuring…" };
  return panel(options, ({ databases, partial }) => {
    const chosen = databases.find(({ name }) => name === parameter("database")) ?? databases[0];
    const items = databases.map((database) => databaseItem(database, database === chosen));
    return [
      partial && callout("warn", sentence(partial)),
      element("div", { id: "databases" }, scroller("Databases by size", list("databases", items))),
      chosen && element("div", { id: "tables" }, tablesOf(chosen, reading)),
    ];
  });
}

function databaseItem({ name, bytes: size, share }, isChosen) {
  const row = link(
    urlWith({ database: name }),
    { "aria-current": isChosen && "true" },
    element("span", {}, name),
    bar(share),
    element("span", { class: "number" }, bytes(size)),
  );
  return element("li", { "data-key": name }, row);
}

function tablesOf(database, reading) {
  if (database.tables.length > 0 || !parameter("database")) return tables(database);
  // The first response has the tables of the largest databases only.
  const path = withQuery("activity/sizes", { node: reading.data.node, database: database.name });
  return whenRead(read(path, { ...reading.options, version: reading.readAt }), ({ databases }) => {
    return tables(databases.find(({ name }) => name === database.name) ?? database);
  });
}

function tables({ name, tables: rows, note }) {
  const remark = note && element("p", { class: "footnote" }, `Database ${name}: ${note}.`);
  if (rows.length === 0) return remark || nothing("info", `Database ${name} has no table with data.`);
  const keyOf = (row) => `${row.schema}.${row.name}`;
  return [table({ label: `Largest tables of ${name}`, columns, rows, keyOf }), remark];
}
