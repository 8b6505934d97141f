// Progressive enhancements: copies ids and commands, pauses polling, keeps the focus across polls, and
// announces changes to screen readers.
"use strict";
(() => {
  const byId = (id) => document.getElementById(id);
  let paused = false;

  const say = (text) => {
    if (byId("news").textContent !== text) byId("news").textContent = text;
  };

  // Copying.
  const idOf = (button) => button.parentElement.querySelector("code").textContent;

  const copyBySelection = (text) => {
    // The Clipboard API needs a secure context, which plain HTTP is only on localhost.
    const area = document.createElement("textarea");
    area.value = text;
    area.className = "unseen";
    document.body.append(area);
    area.select();
    const done = document.execCommand("copy");
    area.remove();
    return done ? Promise.resolve() : Promise.reject(new Error("no clipboard"));
  };

  const copy = async (button) => {
    const id = idOf(button);
    try {
      await (navigator.clipboard ? navigator.clipboard.writeText(id) : copyBySelection(id));
      button.classList.add("done");
      setTimeout(() => button.classList.remove("done"), 1500);
      say(button.getAttribute("aria-label").replace("copy", "copied"));
    } catch {
      say("the browser denied clipboard access");
    }
    button.focus({ preventScroll: true });
  };

  // Pausing.
  const showPause = () => {
    byId("pause").setAttribute("aria-pressed", String(paused));
    document.body.classList.toggle("paused", paused);
  };

  const refresh = () => htmx.trigger(byId("peers"), "refresh");

  const pause = () => {
    paused = !paused;
    showPause();
    say(paused ? "paused" : "resumed");
    if (!paused) refresh();
  };

  document.addEventListener("click", (event) => {
    const button = event.target.closest("button");
    if (button?.matches(".copy")) copy(button);
    if (button?.id === "pause") pause();
  });

  // A machine's page has nothing to poll.
  if (!byId("peers")) return;

  // htmx would cancel a click that opens a link in a new tab or window, and then ignore it.
  const keepFromHtmx = (event) => {
    const hasModifier = event.ctrlKey || event.metaKey || event.shiftKey;
    if (hasModifier && event.target.closest("a[hx-get]")) event.stopPropagation();
  };
  document.addEventListener("click", keepFromHtmx, true);

  // A hidden page does not poll.
  document.addEventListener("visibilitychange", () => {
    if (!document.hidden && !paused) refresh();
  });

  // A poll names the version that is shown, and gets no content while that is current.
  document.addEventListener("refresh", () => (byId("peers").dataset.version = ""), true);
  document.addEventListener("htmx:config:request", (event) => {
    const { sourceElement, request } = event.detail.ctx;
    if (sourceElement !== byId("peers")) return;
    if (paused || document.hidden) event.preventDefault();
    request.body.set("v", sourceElement.dataset.version);
  });

  // The page's URL can have a user and password, for a proxy. `fetch` then refuses relative URLs, and
  // htmx fails to mark the history's entry as its own.
  document.addEventListener("htmx:before:request", ({ detail: { ctx } }) => {
    ctx.request.action = new URL(ctx.request.action, location.origin).href;
  });
  document.addEventListener("htmx:before:swap", () => {
    if (!history.state?.htmx) history.replaceState({ htmx: true }, "");
  });

  // htmx restores the focus by id, but rows have none: thousands of ids would be slow.
  const news = () => `${byId("summary").textContent}. ${byId("health").textContent}`;
  const stops = (row) => [...row.querySelectorAll("a, button")];
  let summary = news();
  let focused = null;

  // htmx processes every element that it swaps, which takes seconds for thousands of rows, so the
  // rows of the last table bypass it. There is no table if a search has no matches.
  const lastTable = () => [...document.querySelectorAll("table")].pop();
  let rows = "";
  let top = 0;

  const takeRowsOut = (ctx) => {
    const html = ctx.text;
    const table = html.lastIndexOf("<table");
    const [from, to] = table < 0 ? [0, 0] : [html.indexOf("<tbody", table), html.indexOf("</table>", table)];
    rows = html.slice(from, to);
    ctx.text = html.slice(0, from) + html.slice(to);
  };

  const putRowsIn = () => {
    const template = document.createElement("template");
    template.innerHTML = `<table>${rows}</table>`;
    lastTable()?.append(...template.content.querySelectorAll("tbody"));
    scrollTo(scrollX, top);
  };

  // Keeps the address bar in sync, so that a reload or a link shows the same view.
  const keepAddress = () => {
    const url = byId("peers").dataset.url;
    if (location.pathname + location.search !== url) history.replaceState({ htmx: true }, "", url);
  };

  // Going back from the skip link's fragment needs no reload.
  document.addEventListener("htmx:before:history:restore", (event) => {
    if (event.detail.path === byId("peers").dataset.url) event.preventDefault();
  });

  const keepFocus = () => {
    const codes = focused ? [...document.querySelectorAll("tbody code")] : [];
    const row = codes.find((code) => code.textContent === focused.id);
    if (row) stops(row.closest("tr")).at(focused.stop)?.focus({ preventScroll: true });
  };

  const lost = () => {
    document.body.classList.add("silent");
    say("no response from the node");
  };
  document.addEventListener("htmx:error", lost);

  // htmx would swap in any response, such as a proxy's error page.
  document.addEventListener("htmx:after:request", (event) => {
    const { ctx } = event.detail;
    if (ctx.response.raw.ok) document.body.classList.remove("silent");
    else lost();
    if (ctx.response.status === 200) takeRowsOut(ctx);
    else event.preventDefault();
  });

  document.addEventListener("htmx:before:swap", () => {
    const row = document.activeElement?.closest("tbody tr");
    const code = row?.querySelector("code");
    focused = code ? { id: code.textContent, stop: stops(row).indexOf(document.activeElement) } : null;
    top = scrollY;
    lastTable()?.querySelectorAll("tbody").forEach((group) => group.remove());
  });

  document.addEventListener("htmx:after:swap", () => {
    putRowsIn();
    keepFocus();
    keepAddress();
    showPause();
    if (news() !== summary) say((summary = news()));
  });
})();
