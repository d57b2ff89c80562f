// Appends numbered events to the collection "events" exactly once, even if the server or this
// program is restarted, and then reads them back. See docs/connect/grpc.md.
//
//   npm install
//   ALDER_TOKEN=... node main.js HOST:PORT PRODUCER COUNT
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const COLLECTION = "events";
const BATCH_SIZE = 100;
// Beyond 2^53, where a Number would round it.
const FIRST_ID = 2n ** 60n;

const [target, producer, count] = process.argv.slice(2);
const proto = path.join(__dirname, "../../../protos/alder/v1/json.proto");
const definition = loader.loadSync(proto, { longs: Number, defaults: true });
const { Json } = grpc.loadPackageDefinition(definition).alder.v1;
const client = new Json(target, grpc.credentials.createInsecure());
const login = new grpc.Metadata();
if (process.env.ALDER_TOKEN) login.set("authorization", `Bearer ${process.env.ALDER_TOKEN}`);

function isTemporary(error) {
  const [reason] = error.metadata?.get("alder-reason") ?? [];
  if (error.code === grpc.status.UNAVAILABLE || error.code === grpc.status.DEADLINE_EXCEEDED) return true;
  // Without a reason, the server has dropped the call.
  if (error.code === grpc.status.CANCELLED) return !reason;
  return ["OVERLOADED", "NOT_OWNER", "SCHEMA_CHANGED"].includes(reason);
}

// Repeats a call after temporary errors for five minutes.
async function retry(call) {
  const giveUp = Date.now() + 300_000;
  for (let pause = 100; ; pause = Math.min(2 * pause, 2000)) {
    try {
      return await call({ deadline: Date.now() + 30_000 });
    } catch (error) {
      if (!isTemporary(error) || Date.now() > giveUp) throw error;
      console.error(`retrying: ${error.message}`);
      await sleep(pause);
    }
  }
}

const unary = (method, request) => retry((options) => promisify(client[method]).call(client, request, login, options));
const progress = () => unary("producer", { collection: COLLECTION, producer });

async function appendEvents(count) {
  // An earlier run may have stored some of the events.
  let sequence = (await progress()).nextSequence;
  while (sequence < count) {
    const documents = [];
    for (let n = sequence; n < Math.min(sequence + BATCH_SIZE, count); n++) {
      // JSON.stringify refuses a BigInt.
      documents.push(`{"id":${FIRST_ID + BigInt(n)},"producer":${JSON.stringify(producer)}}`);
    }
    // Every attempt sends the same request, so the server can skip what it already has.
    const response = await unary("append", { collection: COLLECTION, documents, producer, sequence });
    if (response.quarantined) console.error(`quarantined: ${response.reasons}`);
    sequence += response.documents;
  }
}

async function query(request) {
  const responses = await retry((options) => client.execute(request, login, options).toArray());
  return responses.flatMap((response) => response.rows);
}

async function main() {
  await appendEvents(Number(count));
  const rows = await query({
    sql: "SELECT count(*) AS events, max(id) AS last_id FROM events WHERE producer = ?",
    parameters: JSON.stringify([producer]),
    minPositions: [(await progress()).positions],
  });
  // JSON.parse would round last_id. To compute with it, select last_id::VARCHAR and use BigInt.
  console.log(rows[0]);
}

main().catch((error) => {
  console.error(error.message);
  process.exitCode = 1;
});
