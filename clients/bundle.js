// Generates javascript/plimsoll.js and plimsoll.d.ts from javascript/src. With --check, it fails if
// they are out of date. They are committed so that the package installs without a build step, and
// the libraries are bundled because programs copy plimsoll.js by itself.

import { readFileSync, writeFileSync } from "node:fs";

import { buildSync } from "esbuild";
import ts from "typescript";

process.chdir(import.meta.dirname);
const NOTE = "// Generated from clients/javascript/src by `bash .ci/run client_bundle`. Do not edit.\n";
const LICENSES = ["eventsource-parser/LICENSE", "lossless-json/LICENSE.md"];

function code() {
  const notices = LICENSES.map((path) => {
    const text = readFileSync("node_modules/" + path, "utf8").trim();
    return `/*! Includes ${path.split("/")[0]}:\n\n${text}\n*/\n`;
  });
  const { outputFiles } = buildSync({
    entryPoints: ["javascript/src/plimsoll.ts"],
    bundle: true,
    format: "esm",
    target: "es2022",
    minifyWhitespace: true,
    lineLimit: 100,
    write: false,
  });
  return outputFiles[0].text + notices.join("");
}

function declarations() {
  const { config } = ts.readConfigFile("tsconfig.json", ts.sys.readFile);
  const { fileNames, options } = ts.parseJsonConfigFileContent(config, ts.sys, ".");
  const program = ts.createProgram(fileNames, options);
  let text;
  program.emit(program.getSourceFile("javascript/src/plimsoll.ts"), (_, emitted) => (text = emitted), undefined, true);
  return text;
}

for (const [path, text] of [
  ["javascript/plimsoll.js", NOTE + code()],
  ["javascript/plimsoll.d.ts", NOTE + declarations()],
]) {
  if (!process.argv.includes("--check")) {
    writeFileSync(path, text);
  } else if (readFileSync(path, "utf8") !== text) {
    console.error(`clients/${path} is out of date: run \`bash .ci/run client_bundle\``);
    process.exitCode = 1;
  }
}
