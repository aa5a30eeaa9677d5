// A Vue page with ten bugs, one for each button.
import * as Sentry from "@sentry/vue";
import { createApp } from "vue";
import Kiosk from "./Kiosk.vue";

const app = createApp(Kiosk);
Sentry.init({ app, dsn: new URLSearchParams(location.search).get("dsn") });
window.flush = () => Sentry.flush(30_000);
app.mount("main");
