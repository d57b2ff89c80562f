// Reads a time, sends it back, and compares a number with a column of mixed types.
const { Client } = require("pg");

(async () => {
  const client = new Client({ connectionString: process.argv[2] });
  await client.connect();
  const ask = async (sql, ...values) => (await client.query(sql, values)).rows;
  const [{ ts, meta }] = await ask("SELECT ts, meta FROM events WHERE id = $1", 7);
  const same = await ask("SELECT id::int FROM events WHERE ts = $1", ts);
  const listed = await ask("SELECT id::int FROM events WHERE id = ANY($1) ORDER BY 1", [2, 3]);
  const codes = await ask("SELECT code FROM codes WHERE code > $1", 300);
  console.log(JSON.stringify({ ts, meta, same, listed, codes }));
  await client.end();
})();
