// Shows the description of the API, and loads nothing from other hosts.
const spec = await (await fetch("openapi.json")).json();
spec.servers = [{ url: new URL(".", location.href).href.slice(0, -1) }]; // a proxy may have put the facade below a path
SwaggerUIBundle({
  spec,
  dom_id: "#api",
  deepLinking: false,
  validatorUrl: null,
  presets: [SwaggerUIBundle.presets.apis],
  layout: "BaseLayout",
});
