// What the view of keys shows before the user has chosen a key: the state of the cluster, and where to start.

import { el, fill, loading, update } from "./dom.js";
import { ALARMS, followCluster, health } from "./members.js";
import { ALL_KEYS, toBase64 } from "./bytes.js";
import { call, errorText } from "./api.js";
import { lagText, number, size } from "./format.js";
import { live } from "./live.js";
import { may, mayOpen } from "./rights.js";
import * as route from "./route.js";

/** Shows the current state. With a `revision`, the number of keys is that of this revision. */
export function summaryPanel(pane, { signal, revision }) {
  const state = el("div", null, loading());
  const warnings = el("div");
  fill(pane, el("article", { class: "overview" }, el("h1", null, "Cluster"), warnings, state, tips()));
  let [cluster, keys] = [null, null];
  const draw = () => {
    if (!cluster) return;
    update(state, facts(cluster, keys, revision), memberCards(cluster));
    update(warnings, alarms(cluster));
  };
  followCluster((latest) => {
    cluster = latest;
    draw();
  }, signal);
  if (!may("READ", ALL_KEYS, ALL_KEYS)) return;
  live(async (options) => {
    keys = await call("kv/range", { key: toBase64(ALL_KEYS), range_end: toBase64(ALL_KEYS), count_only: true, revision }, options);
    draw();
  }, { signal });
}

function facts({ members: all, alarms: raised }, keys, revision) {
  const healthy = all.filter((member) => health(member)[1] === "good").length;
  const own = all.find((member) => member.isOwn)?.status;
  const state = raised.length || healthy < all.length ? "warn" : "good";
  return el("dl", { class: "facts large" }, [
    ["Members", el("span", { class: `state ${state}` }, `${healthy} of ${all.length} healthy`)],
    keys && [revision ? `Keys at revision ${number(revision)}` : "Keys", number(keys.count)],
    own && [revision ? "Revision now" : "Revision", number(own.revision)],
    own && [revision ? "Database now" : "Database", size(own.bytes)],
  ].filter(Boolean).map(([term, text]) => el("div", null, el("dt", null, term), el("dd", null, text))));
}

/** Returns a warning for each alarm. */
export function alarms({ alarms: raised, members: all }) {
  return raised.map(({ alarm, memberID }) => el("div", { class: "problem", role: "alert" },
    el("strong", null, `Alarm ${alarm} on ${all.find((member) => member.id === memberID)?.name ?? "a member"}. `),
    ALARMS[alarm] ?? ""));
}

/**
 * @param {import("./members.js").Cluster} cluster
 * @param {(member: import("./members.js").Member) => Node[] | undefined} [details]
 */
export function memberCards({ members: all }, details) {
  return el("div", { class: "cards" }, all.map((member) => {
    const [word, kind] = health(member);
    return el("a", { class: "card", href: route.link("cluster"), "data-action": `show ${member.id}` },
      el("strong", null, member.name), el("span", { class: `state ${kind}` }, word),
      el("span", { class: "note" }, member.status
        ? `${size(member.status.bytes)}, ${lagText(member)}`
        : errorText(member.error)),
      details?.(member));
  }));
}

function tips() {
  const keys = (...names) => names.map((one) => el("kbd", null, one));
  return el("section", null, el("h2", null, "Start here"), el("ul", { class: "tips" },
    el("li", null, keys("/"), " searches all names, also for a part in the middle."),
    el("li", null, "Choose a key to see its value and all earlier ones. To restore a key, select “Deleted keys” below the tree."),
    mayOpen("leases") && el("li", null, "Leases shows ", el("a", { href: route.link("leases") }, "which client holds a lock"), ", and which ones wait."),
    mayOpen("usage") && el("li", null, "Usage shows ", el("a", { href: route.link("usage") }, "which clients and prefixes cause the most load"), ", and ",
      el("a", { href: route.link("usage", { tab: "storage" }) }, "the largest prefixes"), "."),
    el("li", null, keys("?"), " lists all shortcuts.")));
}
