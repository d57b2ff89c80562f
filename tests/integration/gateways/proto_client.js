// A client that knows nothing of Alder but its protos: creates, appends, and reads its own writes.
// Usage: ALDER_TOKEN=... node proto_client.js PROTOS HOST:PORT
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");
const arrow = require("apache-arrow");

const [protos, target] = process.argv.slice(2);
const files = ["catalog", "log", "query"].map((name) => `alder/v1/${name}.proto`);
const definition = loader.loadSync(files, { includeDirs: [protos], longs: Number, defaults: true });
const { Catalog, Log, Query } = grpc.loadPackageDefinition(definition).alder.v1;
const connect = (Service) => new Service(target, grpc.credentials.createInsecure());
const [catalog, log, query] = [Catalog, Log, Query].map(connect);
const login = new grpc.Metadata();
login.set("authorization", `Bearer ${process.env.ALDER_TOKEN}`);

function append(topic, documents) {
  const texts = documents.map((one) => Buffer.from(JSON.stringify(one)));
  const table = new arrow.Table({ value: arrow.vectorFromArray(texts, new arrow.Binary()) });
  const request = { topic, partition: -1, records: arrow.tableToIPC(table, "stream") };
  return promisify((done) => log.append(login, done).end(request))();
}

async function execute(request, metadata = login) {
  const responses = await query.execute(request, metadata).toArray();
  const table = arrow.tableFromIPC(Buffer.concat(responses.map((one) => one.arrow)));
  if (table.numRows !== responses.at(-1).trailer.rows) throw new Error("rows are missing");
  return table;
}

async function main() {
  const collection = "orders";
  await promisify((done) => catalog.createCollection({ name: collection }, login, done))();
  const { token } = await append(collection, [
    { city: "Łódź", price: 1.5 },
    { city: "Łódź", price: 2.25 },
    { city: "Oslo", price: 0.5 },
  ]);
  const totals = await execute({
    sql: "SELECT city, sum(price) AS total FROM orders WHERE price > ? GROUP BY city",
    parameters: [{ floatValue: 1 }],
    minPositions: [{ collection, positions: token }],
  });
  const large = await execute({ sql: "SELECT range::INTEGER AS n FROM range(1000000)" });
  const codeOf = (error) => grpc.status[error.code];
  return {
    totals: totals.toArray(),
    last: large.getChild("n").get(999999),
    elsewhere: await execute({ sql: "FROM salaries" }).catch(codeOf),
    stranger: await execute({ sql: "SELECT 1" }, new grpc.Metadata()).catch(codeOf),
  };
}

main().then((found) => console.log(JSON.stringify(found)));
