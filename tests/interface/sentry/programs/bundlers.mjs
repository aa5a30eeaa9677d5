// Builds cart.js with a bundler and Sentry's plugin: node bundlers.mjs vite|webpack URL TOKEN PROJECT FOLDER RELEASE
// RELEASE has the plugin's options for the release, as JSON.
import { join } from "node:path";

const [bundler, url, authToken, project, folder, releaseOptions] = process.argv.slice(2);
const entry = join(import.meta.dirname, "cart.js");
const release = { name: "shop@1.5.0", ...JSON.parse(releaseOptions) };
const settings = { url, authToken, org: "any", project, release, telemetry: false };

if (bundler === "vite") {
  const { build } = await import("vite");
  const { sentryVitePlugin } = await import("@sentry/vite-plugin");
  const options = { outDir: folder, sourcemap: "hidden", rollupOptions: { input: entry } };
  await build({ configFile: false, build: options, plugins: [sentryVitePlugin(settings)] });
} else {
  const { default: webpack } = await import("webpack");
  const { sentryWebpackPlugin } = await import("@sentry/webpack-plugin");
  const options = { mode: "production", entry, output: { path: folder }, devtool: "hidden-source-map" };
  webpack({ ...options, plugins: [sentryWebpackPlugin(settings)] }, (error, result) => {
    if (error) throw error;
    console.log(result.toString("errors-warnings"));
  });
}
