// Keeps the page current, and marks it as stale when it is not. Also copies ids and commands.
"use strict";
(() => {
  // The age at which the page stops claiming health. It allows for a few slow polls.
  const STALE_MS = 8000;
  // A hidden page polls too, because its tab shows the title.
  const HIDDEN_POLL_MS = 3000;
  // The time after which a request is overdue. An old page then blames the node.
  const OVERDUE_MS = 2000;
  // A request is repeated if it gets no head in this time, or no whole body in that.
  const HEAD_TIMEOUT_MS = 15_000;
  const BODY_TIMEOUT_MS = 60_000;
  // The longest time for which a pressed mouse button or finger delays an update.
  const HOLD_MS = 3000;
  // The time within which a click follows the release.
  const CLICK_MS = 100;
  const TYPING_MS = 200;

  const byId = (id) => document.getElementById(id);
  const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const setText = (element, text) => {
    if (element.textContent !== text) element.textContent = text;
  };
  const say = (text) => setText(byId("news"), text);

  // Copying.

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
    const text = button.parentElement.querySelector("code").textContent;
    try {
      await (navigator.clipboard ? navigator.clipboard.writeText(text) : copyBySelection(text));
      button.classList.add("done");
      setTimeout(() => button.classList.remove("done"), 1500);
      say(button.getAttribute("aria-label").replace("copy", "copied"));
    } catch {
      say("the browser denied clipboard access");
    }
    button.focus({ preventScroll: true });
  };

  // Patching. Only nodes that differ are touched, so the others keep the selection and the focus.
  // htmx's general morphing takes seconds for thousands of rows, and most of a minute to sort them.

  const patchAttributes = (old, fresh) => {
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  };

  // Pairs each child with the old element of its id, else with an equal child, else with a similar one.
  const patchChildren = (old, fresh, keyed) => {
    const spare = [...old.childNodes].filter((it) => !it.id);
    const take = (fits) => {
      const at = spare.findIndex(fits);
      return at < 0 ? undefined : spare.splice(at, 1)[0];
    };
    const children = [...fresh.childNodes];
    const pairs = children.map((child) => (child.id ? keyed.get(child.id) : take((it) => it.isEqualNode(child))));
    const wanted = children.map((child, i) => {
      const pair = pairs[i] ?? (child.id ? undefined : take((it) => it.nodeName === child.nodeName));
      // A new table may take over old rows.
      const node = pair ?? (child.querySelector?.("[id]") ? document.importNode(child) : child);
      if (node !== child) patch(node, child, keyed);
      return node;
    });
    const kept = new Set(wanted);
    for (const child of [...old.childNodes]) if (!kept.has(child)) child.remove();
    let next = old.firstChild;
    for (const node of wanted) {
      if (node === next) next = next.nextSibling;
      else old.insertBefore(node, next);
    }
  };

  // The script or the reader sets the content of elements with `data-local`.
  const patch = (old, fresh, keyed) => {
    if (old.isEqualNode(fresh) || old.hasAttribute?.("data-local")) return;
    if (old instanceof Text) {
      old.data = fresh.data;
    } else {
      patchAttributes(old, fresh);
      patchChildren(old, fresh, keyed);
    }
  };

  const patchBody = (fresh) => {
    const [focused, selection] = [document.activeElement, getSelection()];
    const ends = () => [selection.anchorNode, selection.anchorOffset, selection.focusNode, selection.focusOffset];
    const selected = selection.isCollapsed ? [] : ends();
    patchChildren(document.body, fresh, new Map([...document.querySelectorAll("[id]")].map((it) => [it.id, it])));
    // A row that has moved has lost both.
    if (document.activeElement !== focused) focused.focus({ preventScroll: true });
    const exists = (node, offset) => node?.isConnected && offset <= (node.length ?? node.childNodes.length);
    if (exists(...selected) && exists(...selected.slice(2)) && ends().some((it, i) => it !== selected[i])) {
      selection.setBaseAndExtent(...selected);
    }
  };

  // Rows are laid out independently, so the style sheet needs the length of each column's text. The
  // first rows stand for all. Columns never shrink, or they would jump during a search.
  const lengths = new Map();
  // A command shows a node id in 12 characters, and marks have margins.
  const lengthOf = (cell) => cell.textContent.replace(/ [0-9a-f]{64}$/, " ".repeat(13)).length + cell.childElementCount / 2;
  const fitColumns = () => {
    for (const column of ["name", "address", "services", "tags", "version", "command"]) {
      const cells = document.querySelectorAll(`tbody:first-of-type > tr > .${column}`);
      const length = Math.max(0, ...[...cells].map(lengthOf));
      if (length <= (lengths.get(column) ?? 0)) continue;
      lengths.set(column, length);
      document.body.style.setProperty(`--${column}-length`, `${length}ch`);
      // One long cell wraps, instead of taking the room of the other columns.
      document.body.style.setProperty(`--${column}-share`, `${Math.min(length, 60)}fr`);
    }
  };

  // The age. It depends only on the last good response, so no hanging request can hide it.

  // One clock stops while the machine sleeps, and the other can be set back.
  const stopwatch = (start = performance.now()) => {
    const wallStart = Date.now() - (performance.now() - start);
    return () => Math.max(performance.now() - start, Date.now() - wallStart);
  };

  const duration = (ms) => {
    const secs = Math.floor(ms / 1000);
    const [size, unit] = [[86_400, "d"], [3600, "h"], [60, "m"]].find(([size]) => secs >= size) ?? [1, "s"];
    return `${Math.floor(secs / size)}${unit}`;
  };

  let age = stopwatch(performance.getEntriesByType("navigation")[0]?.responseStart);
  // The time since the first request that is still unanswered.
  let waited = null;
  let hasFailed = false;
  let isPaused = false;
  let title = document.title;

  const showAge = () => {
    const [isOld, old] = [age() >= STALE_MS, duration(age())];
    const isSilent = hasFailed || (isOld && waited?.() >= OVERDUE_MS);
    const isStale = isOld || isSilent || isPaused;
    const { classList, style } = document.body;
    classList.toggle("stale", isStale);
    classList.toggle("silent", isSilent);
    classList.toggle("paused", isPaused);
    if (isStale) style.setProperty("--age", `"${old}"`);
    setText(byId("age"), isStale || age() >= STALE_MS / 2 ? `${old} ago` : "now");
    setText(byId("silence"), isSilent ? `The node does not respond. This is its report of ${old} ago.` : "");
    setText(byId("pause"), isPaused ? "resume" : "pause");
    const why = isSilent ? "no response" : isPaused ? "paused" : "stale";
    const shown = isStale ? `${why} · ${old} old · ${byId("own-name").textContent}` : title;
    if (document.title !== shown) document.title = shown;
    announce(isStale ? why : news());
  };

  // Screen readers get each change of the summary once.
  const news = () => `${byId("summary").textContent}. ${byId("health").textContent}`;
  let announced = news();
  const announce = (text) => {
    if (text !== announced) say((announced = text));
  };

  // Updating.

  const here = () => location.pathname + location.search;
  // The address that the reader has asked for, and whether it gets an entry in the history.
  let wanted = { url: byId("peers").dataset.url, isNew: false };
  let request = null;
  let released = Promise.resolve();

  const assets = (page) =>
    [...page.querySelectorAll("head > link, head > script")].map((it) => it.outerHTML).join();

  // Returns the HTML of the wanted page, or null if that is still at `version`.
  const fetchPage = async (version, controller) => {
    // The page's URL can have a user and password, for a proxy. `fetch` refuses those.
    const url = new URL(wanted.url, location.origin);
    if (version) url.searchParams.set("v", version);
    let timer = setTimeout(() => controller.abort(), HEAD_TIMEOUT_MS);
    try {
      const response = await fetch(url, { signal: controller.signal });
      if (response.status === 204) return null;
      clearTimeout(timer);
      timer = setTimeout(() => controller.abort(), BODY_TIMEOUT_MS);
      return await response.text();
    } finally {
      clearTimeout(timer);
    }
  };

  const show = (html) => {
    const start = performance.now();
    const page = new DOMParser().parseFromString(html, "text/html");
    if (!page.querySelector("#peers[data-version]")) throw new Error("an error page, or a proxy's login");
    // The node was upgraded.
    if (assets(page) !== assets(document)) return location.reload();
    patchBody(page.body);
    fitColumns();
    title = page.title;
    const { url } = byId("peers").dataset;
    if (url !== here()) history[wanted.isNew ? "pushState" : "replaceState"](null, "", url);
    wanted = { url, isNew: false };
    // For the browser's developer tools.
    performance.clearMeasures("update");
    performance.measure("update", { start });
  };

  // Fetches the wanted page. It supersedes an earlier request, whose response could undo it.
  const update = async (version) => {
    request?.abort();
    const own = (request = new AbortController());
    waited ??= stopwatch();
    try {
      const html = await fetchPage(version, own);
      const received = stopwatch();
      // Rows that moved between a press and its release would lose the click.
      if (html !== null) await released;
      if (request !== own) return;
      if (html !== null) show(html);
      [age, waited, hasFailed] = [received, null, false];
      // Browsers delay the intervals of hidden pages by up to a minute, but not such a timer.
      setTimeout(showAge, STALE_MS);
    } catch {
      if (request !== own) return;
      hasFailed = true;
    }
    request = null;
    showAge();
  };

  const poll = async () => {
    const { url, version } = byId("peers").dataset;
    if (!isPaused && !request) await update(url === wanted.url ? version : null);
  };

  // Goes to `href` with the text of the search box, which may be newer than a link.
  const go = (href, isNew) => {
    const url = new URL(href, location.origin);
    url.searchParams.set("q", byId("q").value);
    wanted = { url: url.pathname + url.search, isNew };
    update();
  };

  const search = () => {
    const url = new URL(wanted.url, location.origin);
    url.searchParams.delete("page");
    go(url, wanted.isNew);
  };

  const togglePause = () => {
    isPaused = !isPaused;
    request?.abort();
    request = waited = null;
    showAge();
    poll();
  };

  document.addEventListener("click", (event) => {
    const target = event.target.closest("a, button");
    const opensTab = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
    if (target?.matches(".copy")) copy(target);
    if (target?.id === "pause") togglePause();
    if (target?.id.startsWith("to-") && byId("q") && !opensTab) {
      event.preventDefault();
      go(target.getAttribute("href"), true);
    }
  });

  let release = () => {};
  document.addEventListener("pointerdown", () => {
    released = Promise.race([new Promise((resolve) => (release = resolve)), sleep(HOLD_MS)]);
  });
  for (const name of ["pointerup", "pointercancel"]) document.addEventListener(name, () => setTimeout(release, CLICK_MS));

  let typing;
  document.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(search, TYPING_MS);
  });
  document.addEventListener("submit", (event) => {
    event.preventDefault();
    search();
  });

  addEventListener("popstate", () => {
    if (!byId("q")) return;
    byId("q").value = new URLSearchParams(location.search).get("q") ?? "";
    go(here(), false);
  });

  document.addEventListener("visibilitychange", () => {
    showAge();
    poll();
  });
  // A frozen tab runs no timers, and would keep its title.
  document.addEventListener("freeze", () => (document.title = `stale · ${byId("own-name").textContent}`));

  document.body.classList.add("live");
  fitColumns();
  showAge();
  setInterval(showAge, 500);
  (async () => {
    for (;;) {
      await sleep(document.hidden ? HIDDEN_POLL_MS : Number(byId("peers").dataset.pollMs));
      await poll();
    }
  })();
})();
