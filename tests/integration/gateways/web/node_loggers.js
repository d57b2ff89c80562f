// Logs the given messages with pino or winston, whose transports keep their default settings.
const [name, node, token, json] = process.argv.slice(2);
const client = { node, auth: { username: "shipper", password: token } };
const messages = JSON.parse(json);
const fail = (error) => {
  console.error(error);
  process.exit(1);
};

if (name === "pino") {
  const stream = require("pino-elasticsearch")(client);
  stream.on("error", fail).on("insertError", fail);
  const logger = require("pino")(stream);
  for (const message of messages) logger.info(message);
  stream.end();
} else {
  const { ElasticsearchTransport } = require("winston-elasticsearch");
  const transport = new ElasticsearchTransport({ clientOpts: client });
  transport.on("error", fail).on("warning", fail);
  const logger = require("winston").createLogger({ transports: [transport] });
  for (const message of messages) logger.info(message);
}
