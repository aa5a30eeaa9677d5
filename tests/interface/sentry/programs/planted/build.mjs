// Builds the three programs of this folder, minified, and uploads their source maps with Sentry's plugins.
// Usage: node build.mjs URL TOKEN. The results are in dist/storefront, dist/kiosk and dist/worker.
import { existsSync } from "node:fs";
import { promisify } from "node:util";
import { sentryEsbuildPlugin } from "@sentry/esbuild-plugin";
import { sentryVitePlugin } from "@sentry/vite-plugin";
import { sentryWebpackPlugin } from "@sentry/webpack-plugin";
import * as esbuild from "esbuild";
import * as vite from "vite";
import { VueLoaderPlugin } from "vue-loader";
import webpack from "webpack";

const [url, authToken] = process.argv.slice(2);
const errorHandler = (error) => {
  throw error;
};
const settings = (project) => ({ url, authToken, org: "threefold", project, telemetry: false, errorHandler });

// Only the storefront has its libraries in its bundle. The others load Vue from node_modules and the SDK from dist/sdk,
// because minifying and mapping these would take most of their time.
function bundleSdk(name, options) {
  if (existsSync(options.outfile)) return undefined;
  const contents = `export { captureException, flush, init } from "${name}";`;
  return esbuild.build({ stdin: { contents, resolveDir: "." }, bundle: true, logLevel: "error", ...options });
}
await bundleSdk("@sentry/vue", { outfile: "dist/sdk/vue.js", globalName: "Sentry" });
await bundleSdk("@sentry/node", { outfile: "dist/sdk/node.cjs", platform: "node" });

await vite.build({
  logLevel: "warn",
  build: {
    sourcemap: "hidden",
    outDir: "dist/storefront",
    rollupOptions: { input: "storefront.jsx" },
  },
  plugins: [sentryVitePlugin(settings("storefront"))],
});

const report = await promisify(webpack)({
  mode: "production",
  devtool: "hidden-source-map",
  entry: "./kiosk.js",
  output: { path: `${process.cwd()}/dist/kiosk`, filename: "kiosk.[contenthash].js", clean: true },
  externals: { "@sentry/vue": "Sentry", vue: "Vue" },
  module: { rules: [{ test: /\.vue$/, loader: "vue-loader" }] },
  plugins: [new VueLoaderPlugin(), sentryWebpackPlugin(settings("kiosk"))],
});
if (report.hasErrors()) throw new Error(report.toString("errors-only"));

await esbuild.build({
  entryPoints: ["worker.ts"],
  outfile: "dist/worker/worker.cjs",
  platform: "node",
  bundle: true,
  alias: { "@sentry/node": "../sdk/node.cjs" },
  external: ["../sdk/node.cjs"],
  minify: true,
  sourcemap: true,
  logLevel: "error",
  plugins: [sentryEsbuildPlugin(settings("worker"))],
});
