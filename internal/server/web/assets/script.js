// @ts-check
// Live search, copy buttons, and tag selection. Every page also works without this script,
// except that browsers from before 2026 need it to open a dialog.
"use strict";

/** Waits for a pause in typing, then replaces the results with the server's.
 * @param {HTMLFormElement} form */
function searchLive(form) {
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  /** @type {AbortController | undefined} */
  let running;
  const button = form.querySelector("button");
  if (button) button.hidden = true;

  async function search() {
    running?.abort();
    running = new AbortController();
    const url = new URL(form.action);
    url.search = new URLSearchParams(/** @type {any} */ (new FormData(form))).toString();
    try {
      const answer = await fetch(url, { signal: running.signal, headers: { Accept: "text/html" } });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      const now = document.getElementById("results");
      const next = page.getElementById("results");
      if (!answer.ok || !now || !next) throw new Error(String(answer.status));
      now.replaceWith(next);
      const command = page.getElementById("command"); // the pull command follows the filter
      if (command) {
        document.getElementById("command")?.replaceWith(command);
        prepare(command);
      }
      form.querySelector(".mistake")?.remove();
      form.querySelector("[aria-invalid]")?.removeAttribute("aria-invalid");
      const count = document.querySelector("main > .sub");
      const newCount = page.querySelector("main > .sub");
      if (count && newCount) count.textContent = newCount.textContent; // screen readers announce the count
      history.replaceState(null, "", url);
      prepare(next);
    } catch (error) {
      if (!(error instanceof DOMException && error.name === "AbortError")) form.submit();
    }
  }

  form.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(search, 150);
  });
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    clearTimeout(timer);
    void search();
  });
}

/** Attaches the event handlers to a newly loaded part of the page.
 * @param {ParentNode} root */
function prepare(root) {
  for (const button of /** @type {NodeListOf<HTMLButtonElement>} */ (root.querySelectorAll("[data-copy]"))) {
    if (!navigator.clipboard) break; // the clipboard API needs HTTPS
    button.hidden = false;
    button.addEventListener("click", async () => {
      await navigator.clipboard.writeText(button.dataset.copy ?? "");
      button.textContent = "Copied";
      setTimeout(() => { button.textContent = "Copy"; }, 2000);
    });
  }
  showSelection();
}

/** Returns the checkboxes of a repository's tags. */
function tagBoxes() {
  return /** @type {HTMLInputElement[]} */ ([...document.querySelectorAll("#selection input[name=tag]")]);
}

/** Makes the actions and the checkbox "Select all" reflect the selected tags. */
function showSelection() {
  const boxes = tagBoxes();
  const selected = boxes.filter((box) => box.checked).length;
  for (const action of /** @type {NodeListOf<HTMLButtonElement>} */ (document.querySelectorAll("[data-selected]"))) {
    action.disabled = selected === 0;
    action.textContent = `${action.dataset.selected} ${selected > 0 ? `${selected} selected` : "selected"}`;
  }
  const all = /** @type {HTMLInputElement | null} */ (document.querySelector("[data-all]"));
  if (!all) return;
  all.hidden = false;
  all.checked = selected > 0 && selected === boxes.length;
  all.indeterminate = selected > 0 && !all.checked;
}

document.addEventListener("change", ({ target }) => {
  if (target instanceof HTMLInputElement && target.matches("[data-all]")) {
    for (const box of tagBoxes()) box.checked = target.checked;
  }
  showSelection();
});
// After Back, the browser restores the checkboxes without a change event.
window.addEventListener("pageshow", showSelection);

for (const form of /** @type {NodeListOf<HTMLFormElement>} */ (document.querySelectorAll("form[data-live]"))) searchLive(form);
prepare(document);

// Only a script can make a dialog modal when the page loads.
const opened = /** @type {HTMLDialogElement | null} */ (document.querySelector("dialog[open]"));
if (opened) {
  opened.close();
  /** @type {HTMLElement | null} */ (document.querySelector(`[commandfor="${CSS.escape(opened.id)}"][command=show-modal]`))?.focus(); // gets the focus back
  opened.showModal();
}
// After a mistake, typing continues at the end of the input.
const invalid = document.querySelector("input[aria-invalid]");
if (invalid instanceof HTMLInputElement && invalid.selectionStart !== null) invalid.selectionStart = invalid.value.length;

// Browsers from before 2026 may not know the attribute "command".
if (!("command" in HTMLButtonElement.prototype)) {
  document.addEventListener("click", (event) => {
    const button = event.target instanceof Element ? event.target.closest("[commandfor]") : null;
    const dialog = document.getElementById(button?.getAttribute("commandfor") ?? "");
    if (!(dialog instanceof HTMLDialogElement)) return;
    if (dialog.open) dialog.close();
    else dialog.showModal();
  });
}

/** Fills in the user name of an invitation, with which the browser then saves the new password.
 * @param {HTMLInputElement} code */
async function showInvitedName(code) {
  const name = /** @type {HTMLInputElement} */ (document.getElementById("invited"));
  if (!code.value || !name.parentElement) return;
  const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify({ code: code.value }) };
  // Submitting the form explains any other failure than a refusal of the code.
  const invited = await fetch(`${code.form?.action}/name`, request).then((answer) => answer.json()).catch(() => ({}));
  name.value = invited.name ?? "";
  name.parentElement.hidden = !name.value;
  const refusal = document.getElementById("refused");
  if (refusal) {
    refusal.textContent = invited.code === "forbidden" && !code.hasAttribute("aria-invalid") ? invited.error : "";
    refusal.hidden = !refusal.textContent;
  }
}

// The link of an invitation has the code in its fragment, which never reaches a server's log.
const code = /** @type {HTMLInputElement | null} */ (document.querySelector("input[data-fragment]"));
if (code) {
  // The server never sends the code back, so the tab keeps it for the page after a mistake.
  if (invalid && invalid !== code) code.value = sessionStorage.getItem("invitation") ?? "";
  code.form?.addEventListener("submit", () => sessionStorage.setItem("invitation", code.value));
  const fill = () => {
    code.value = location.hash.slice(1) || code.value;
    void showInvitedName(code);
  };
  code.addEventListener("change", () => void showInvitedName(code));
  window.addEventListener("hashchange", fill);
  fill();
}

// A long action takes several requests, and each response is a page with a progress bar.
const unfinished = /** @type {HTMLFormElement | null} */ (document.querySelector("form[data-continue]"));
if (unfinished) {
  unfinished.querySelector("button")?.remove();
  setTimeout(() => unfinished.submit(), 100); // lets the browser draw the bar first
}

// A copy that waits for the pull rules is repeated, unless the user decides first.
const waiting = /** @type {HTMLFormElement | null} */ (document.querySelector("form[data-repeat]"));
if (waiting) {
  const timer = setTimeout(() => waiting.submit(), 5000);
  waiting.addEventListener("submit", () => clearTimeout(timer));
}

for (const button of /** @type {NodeListOf<HTMLButtonElement>} */ (document.querySelectorAll("[data-suggest]"))) {
  button.disabled = false;
  button.addEventListener("click", () => {
    const field = /** @type {HTMLInputElement} */ (button.form?.elements.namedItem("destination"));
    field.value = button.dataset.suggest ?? "";
    field.focus();
  });
}

if (document.querySelector("[data-reload]")) { // The server is still loading data.
  const waits = document.querySelector("[data-reload=wait]") !== null;
  const timer = setTimeout(() => {
    if (!waits) {
      location.reload();
      return;
    }
    // Ask the server to wait for the missing part, because a plain reload would start the work again.
    const url = new URL(location.href); // typing in the search form may have changed it
    url.searchParams.set("wait", "1");
    location.replace(url);
  }, 2000);
  // The reload would cancel a click whose page has not arrived yet.
  addEventListener("beforeunload", () => clearTimeout(timer));
}

document.addEventListener("keydown", (event) => {
  const search = /** @type {HTMLInputElement | null} */ (document.querySelector("main input[type=search]") ?? document.querySelector("input[type=search]"));
  const typing = event.target instanceof HTMLElement && event.target.matches("input, select, textarea, dialog *");
  if (event.key === "/" && search && !typing && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    search.focus();
  }
});

// A search for a token's secret is posted, so that the secret never appears in a URL.
for (const form of document.querySelectorAll("form")) {
  const { secretAction } = form.dataset;
  if (!secretAction) continue;
  form.addEventListener("submit", () => {
    if (!/ellreg_/i.test(String(new FormData(form).get("q")))) return;
    form.method = "post";
    form.action = secretAction;
  });
}
