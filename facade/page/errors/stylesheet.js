// Loads the styles of the Errors tab and of the page of an error, once.
import { loadStylesheet } from "../stylesheet.js";

await Promise.all(["errors.css", "error-page.css"].map((name) => loadStylesheet(new URL(name, import.meta.url))));
