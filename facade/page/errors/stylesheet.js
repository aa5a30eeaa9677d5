// Loads errors.css once, for the Errors tab and the page of an error.
import { loadStylesheet } from "../stylesheet.js";

await loadStylesheet(new URL("errors.css", import.meta.url));
