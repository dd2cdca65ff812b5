// Keeps the page current. The node writes all HTML; this script fetches it again and applies the
// differences, so that focus, scrolling and open lists stay.

/** A hidden tab shows only its title and icon. */
const HIDDEN_REFRESH_MS = 15_000;
/** How long the node may fail to answer before the page says so. With one interval, that is 6 s. */
const TIMEOUT_MS = 4_000;

/**
 * Makes the children of `shown` equal to those of `fresh`, and keeps the nodes that can stay.
 * @param {Element} shown
 * @param {Element} fresh
 */
function update(shown, fresh) {
  for (const name of new Set([...shown.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === shown.getAttribute(name)) continue;
    if (value === null) shown.removeAttribute(name);
    else shown.setAttribute(name, value);
  }
  const [before, after] = [[...shown.childNodes], [...fresh.childNodes]];
  for (const [place, child] of after.entries()) {
    const old = before[place];
    if (!old) shown.append(child);
    else if (old.nodeName !== child.nodeName) old.replaceWith(child);
    else if (old instanceof Element && child instanceof Element) update(old, child);
    else if (old.nodeValue !== child.nodeValue) old.nodeValue = child.nodeValue;
  }
  for (const old of before.slice(after.length)) old.remove();
}

/**
 * Writes times in the reader's zone, with the date unless it is today.
 * @param {Document} page
 */
function localizeTimes(page) {
  for (const element of page.querySelectorAll("time")) {
    const time = new Date(element.dateTime);
    const isToday = time.toDateString() === new Date().toDateString();
    const date = isToday ? "" : `${time.toLocaleDateString()} `;
    element.textContent = date + time.toTimeString().slice(0, 8);
  }
}

/**
 * @param {string} title
 * @param {string | undefined} icon
 */
function labelTab(title, icon) {
  document.title = title;
  const link = document.querySelector("link");
  if (link && icon && link.href !== icon) link.href = icon;
}

async function refresh() {
  const address = `${location.search || "?"}&refresh`;
  const response = await fetch(address, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`the node answered ${response.status}`);
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
  localizeTimes(fresh);
  labelTab(fresh.title, fresh.querySelector("link")?.href);
  update(document.body, fresh.body);
}

/** The next successful refresh hides the warning again. */
function showUnanswered() {
  const warning = document.getElementById("unanswered");
  if (!warning) return;
  warning.hidden = false;
  labelTab(`${warning.querySelector("h1")?.textContent} · Dynamo`, warning.dataset.icon);
}

/** Waits for the next refresh, or until the reader switches to or from the tab. */
function pause() {
  return new Promise((resume) => {
    const seconds = Number(document.body.dataset.refresh);
    setTimeout(resume, document.hidden ? HIDDEN_REFRESH_MS : seconds * 1_000);
    document.onvisibilitychange = resume;
  });
}

/** Refreshes until the session ends. */
async function follow() {
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let alarm;
  while (document.body.dataset.refresh !== "0") {
    await pause();
    alarm ??= setTimeout(showUnanswered, TIMEOUT_MS);
    try {
      await refresh();
      clearTimeout(alarm);
      alarm = undefined;
    } catch (error) {
      console.warn("cannot refresh the page:", error);
    }
  }
}

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof Element && target.matches(".copy") && target.previousSibling)) return;
  getSelection()?.selectAllChildren(target.previousSibling);
  // Pages from plain HTTP have no `navigator.clipboard`.
  target.textContent = document.execCommand("copy") ? "Copied" : "Selected";
});

document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input");
  if (event.key !== "/" || !search || event.target instanceof HTMLInputElement) return;
  event.preventDefault();
  search.focus();
  search.select();
});

document.documentElement.classList.add("scripted");
document.documentElement.classList.toggle("secure", isSecureContext);
localizeTimes(document);
await follow();
