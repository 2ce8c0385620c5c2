// Starts the page: chooses the view for the address, and handles the shortcuts.

import { button, el, fill, update } from "./dom.js";
import { call, setUrlsDialog } from "./api.js";
import { dialog } from "./dialog.js";
import { refreshAll, staleNotice } from "./live.js";
import { followCluster, health, lostQuorum, startReadingCluster } from "./members.js";
import { logIn, logOut, setLoginDialog, setOperator, user } from "./session.js";
import { askForPassword, confirmUrls } from "./login.js";
import { nameText } from "./bytes.js";
import { hexId } from "./format.js";
import { followRights, loadRights, mayOpen } from "./rights.js";
import * as access from "./access.js";
import * as changes from "./changes.js";
import * as cluster from "./cluster.js";
import * as keys from "./keys.js";
import * as leases from "./leases.js";
import * as overview from "./overview.js";
import * as route from "./route.js";
import * as usage from "./usage.js";

const VIEWS = { overview, keys, changes, cluster, leases, access, usage };

const main = document.getElementById("main");
const links = Object.entries(VIEWS).map(([view, { title }]) => [view, el("a", { href: route.link(view) }, title)]);
const revisionInput = el("input", { type: "number", min: 1, placeholder: "now", id: "revision", "aria-label": "Revision", title: "Shows the store as it was at a revision" });
const banner = el("div", { class: "banner", role: "status", hidden: true });
const quorumWarning = el("div", { class: "problem", role: "alert" });
/** Links to the last state of each view. */
const lastStates = {};
let current = null;

function show() {
  const state = route.read();
  if (!Object.hasOwn(VIEWS, state.view)) state.view = "keys";
  if (!mayOpen(state.view)) {
    history.replaceState(null, "", route.link(mayOpen("keys") ? "keys" : "access"));
    show();
    return;
  }
  const revision = route.revision();
  revisionInput.value = revision || "";
  banner.hidden = !revision;
  fill(banner, `You see the store as it was at revision ${revision}. `, el("a", { href: route.change({ at: "" }) }, "Back to now"));
  const name = state.parameters.get("key") ?? state.parameters.get("prefix");
  document.title = `${name?.length ? nameText(name) : VIEWS[state.view].title} – Quorate`;
  lastStates[state.view] = route.link(state.view, Object.fromEntries(state.parameters));
  for (const [view, link] of links) {
    const isCurrent = view === state.view;
    link.hidden = !mayOpen(view);
    // The link of the current view resets it.
    link.href = (!isCurrent && lastStates[view]) || route.link(view);
    if (isCurrent) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  if (current?.view !== state.view) {
    current?.close();
    main.className = `view-${state.view}`;
    current = { view: state.view, ...VIEWS[state.view].open(main, state) };
  } else current.update(state);
}

/** Opens the view again. The page is not loaded again, because it would forget the login. */
function reopen() {
  current.close();
  current = null;
  show();
}

const SHORTCUTS = [
  ["/", "Search"], ["0 – 6", "Overview, Keys, Changes, Cluster, Leases, Access, Usage"], ["t", "Go to the list"],
  ["↑ ↓ ← →", "Move in a list; open and close folders"], ["Enter", "Open the key or folder"], ["n", "New key"],
  ["e", "Edit the value"], ["d", "Delete the key"], ["h", "History of the key"], ["@", "Choose a revision"],
  ["r", "Refresh"], ["p", "Pause the changes"], ["Esc", "Close a dialog or message; clear a search; leave a field"], ["?", "This list"],
];

function help() {
  dialog("Shortcuts", {
    closeText: "Close",
    body: el("dl", { class: "shortcuts" }, SHORTCUTS.map(([key, text]) => el("div", null, el("dt", null, el("kbd", null, key)), el("dd", null, text)))),
  });
}

/** @param {string} selector */
function click(selector) {
  /** @type {HTMLElement} */ (main.querySelector(selector))?.click();
}

const ACTIONS = {
  "/": () => {
    // The field must exist before the next letter is typed, so this does not wait for the event of the new address.
    if (!document.getElementById("search")) {
      route.go(route.link("keys"));
      show();
    }
    /** @type {HTMLInputElement} */ (document.getElementById("search"))?.select();
  },
  "?": help,
  r: refreshAll,
  Escape: () => document.getElementById("toasts").replaceChildren(),
  "@": () => revisionInput.select(),
  e: () => click("button.edit"),
  d: () => click("button.delete"),
  h: () => click("article .tabs a:last-child"),
};

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.altKey || event.metaKey || event.defaultPrevented || document.querySelector("dialog[open]")) return;
  const target = /** @type {HTMLElement} */ (event.target);
  /** @type {HTMLInputElement} */
  const search = document.querySelector("#search[type=search]");
  if (event.key === "Escape" && search?.value && (target === search || target.matches("[role=listbox]"))) {
    // Not all browsers do this.
    event.preventDefault();
    search.value = "";
    search.dispatchEvent(new Event("input"));
    return;
  }
  if (target.matches("input:not([type=checkbox]), textarea, select")) {
    if (event.key === "Escape") target.blur();
    return;
  }
  const number = Number(event.key);
  const action = number < links.length && event.key !== " "
    ? () => route.go(links[number][1].getAttribute("href"))
    : current?.shortcuts?.[event.key] ?? ACTIONS[event.key];
  if (!action) return;
  event.preventDefault();
  action();
});

revisionInput.addEventListener("change", () => {
  const at = revisionInput.value;
  route.go(route.read().view === "keys" ? route.change({ at }) : route.link("keys", { at }));
});

/** The state in the badge, and whether the overview shows a problem. */
let [shownState, hasProblems] = [null, false];

/**
 * Shows how many members are healthy, on every page.
 * @param {import("./members.js").Cluster | null} state
 */
function showHealth(state, error) {
  shownState = state;
  const warning = state ? lostQuorum(state) : "";
  update(quorumWarning, warning || null);
  const badge = (text, kind) => update(document.getElementById("health"), text && el("a", {
    href: route.link("cluster"), class: `state ${kind}`, "aria-label": `Members: ${text}`, title: "Healthy members", "data-action": "health",
  }, text));
  if (!state) {
    // Before the login, and at a learner, the member does respond.
    badge(error?.needsLogin || error?.isFromLearner ? null : "No response", "bad");
    return;
  }
  const { members, alarms } = state;
  const name = document.getElementById("cluster-name");
  name.title = `Cluster ${hexId(state.id)}: ${members.flatMap((member) => member.urls).join(", ")}`;
  update(name, `${hexId(state.id)} (${members.map((member) => member.name).join(", ")})`);
  const healthy = members.filter((member) => health(member)[1] === "good").length;
  const kind = hasProblems || healthy * 2 <= members.length ? "bad" : healthy < members.length || alarms.length ? "warn" : "good";
  if (state.leaderlessSince) badge(warning ? "No quorum" : "No leader", "bad");
  else badge(alarms.length ? "Alarm" : `${healthy}/${members.length}`, kind);
}

async function showUser() {
  const element = document.getElementById("user");
  if (user()) fill(element, el("span", null, user()), button("Log out", logOut, { class: "quiet" }));
  else {
    const { enabled, operator } = await call("auth/status").catch(() => ({}));
    setOperator(operator);
    fill(element, operator ?? (enabled && button("Log in", () => logIn().then(reopen, () => {}), { class: "quiet" })));
    if (operator) await loadRights();
  }
}

fill(document.getElementById("views"), links.map(([, link]) => link));
fill(document.getElementById("tools"),
  // The texts that change are at the left, so that they do not move the others.
  el("span", { id: "user" }), el("span", { id: "health" }), el("label", { for: "revision" }, "Revision"), revisionInput, button("?", help, { "aria-label": "Shortcuts", class: "quiet" }));
main.before(banner, quorumWarning, staleNotice);
document.getElementById("skip").addEventListener("click", () => main.focus());
addEventListener("session", showUser);
followCluster(showHealth);
addEventListener("problems", (/** @type {CustomEvent} */ event) => {
  hasProblems = event.detail;
  if (shownState) showHealth(shownState);
});
setLoginDialog(askForPassword);
setUrlsDialog(confirmUrls);
showUser();
await loadRights();
addEventListener("rights", reopen);
addEventListener("hashchange", show);
show();
startReadingCluster();
followRights();
