// Bundles the libraries of the web page, with their licences: npm ci && npm run build
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { build } from "esbuild";

const outdir = "../../alder_server/gateways/http/console/vendor";
const { metafile } = await build({
  entryPoints: ["editor.js", "charts.js", "countries.js"],
  outdir,
  bundle: true,
  minify: true,
  format: "esm",
  metafile: true,
  legalComments: "none",
  banner: { js: "// Made by deploy/console/build.mjs. Authors and licences: LICENSES.txt" },
});

const folderOf = (input) => input.match(/.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0] ?? [];
const folders = new Set(Object.keys(metafile.inputs).flatMap(folderOf));
const licences = [...folders].sort().map((folder) => {
  const { name, version } = JSON.parse(readFileSync(`${folder}/package.json`));
  const file = readdirSync(folder).find((one) => /^licen[cs]e/i.test(one));
  return `===== ${name} ${version} =====\n\n${readFileSync(`${folder}/${file}`, "utf8").trim()}\n`;
});
writeFileSync(`${outdir}/LICENSES.txt`, licences.join("\n"));
