// Loads the styles of a view together with its module, so that the other views do not pay for them.

/** Add a stylesheet to the page. A module awaits this at its top level, so that nothing is drawn without its styles. */
export function loadStylesheet(href) {
  return new Promise((resume) => {
    // An unstyled view is better than none, so an error resumes too.
    const link = { rel: "stylesheet", href, onload: resume, onerror: resume };
    // It goes after the stylesheets of index.html, so that its rules win.
    document.body.append(Object.assign(document.createElement("link"), link));
  });
}
