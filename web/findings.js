// Problems of the cluster, of this member and of clients, each with what to do about it.
import { bytes, count, plural, seconds } from "./dom.js";
import * as m from "./metrics.js";

const LAG = 1000, // entries
  SILENT_MS = 3000,
  SLOW_SYNC_S = 0.25,
  SYNCS = 15, // samples looked at: the disk is slow if half of them are
  SYNCS_LEAST = 5,
  FILLED = 0.8,
  FREE_LEAST_BYTES = 2 * 2 ** 30,
  CERTIFICATE_DAYS = 14,
  ELECTIONS = 2; // within the samples that are kept

const bad = (title, more, rest) => ({ tone: "bad", title, more, ...rest });
const warn = (title, more, rest) => ({ tone: "warn", title, more, ...rest });

// A frozen process keeps its connections, so being connected is not enough.
export const isAway = (x, clients) =>
  !x.self &&
  (!x.connected ||
    (x.heard_ms_ago === undefined
      ? clients?.members.some((y) => y.id === x.id && !y.answered)
      : x.heard_ms_ago > SILENT_MS));
export const isBehind = (x) => x.lag > LAG;

function ofCluster(c, clients) {
  const voters = c.members.filter((x) => x.role !== "learner"),
    needed = (voters.length >> 1) + 1;
  const up = voters.filter((x) => !isAway(x, clients)).length;
  return [
    !c.leader &&
      bad(
        `Writes wait: ${up} of ${voters.length} members ${up === 1 ? "is" : "are"} up`,
        `Electing a leader takes ${needed}. Reads that accept old values still work.`,
      ),
    ...c.members.map((x) =>
      isAway(x, clients)
        ? warn(
            `${x.name || x.id} does not answer`,
            `${up === needed ? "If one more member fails, writes stop. " : ""}Check ` +
              `that it runs and that ${x.peer} can be reached.`,
            {
              since:
                x.heard_ms_ago > SILENT_MS
                  ? new Date(Date.now() - x.heard_ms_ago).toISOString()
                  : undefined,
            },
          )
        : isBehind(x) &&
          warn(
            `${x.name} is ${count(x.lag)} entries behind`,
            "It serves old values until it catches up. Check its disk and network.",
          ),
    ),
  ];
}

function usualSync() {
  const all = m.quantiles("confman_log_sync_seconds", 0.99).slice(-SYNCS);
  const known = all.filter((p) => p.y !== null).map((p) => p.y);
  return known.length < SYNCS_LEAST ? 0 : known.sort((a, b) => a - b)[known.length >> 1];
}

function ofMember() {
  const size = m.now("etcd_mvcc_db_total_size_in_bytes"),
    filled = size / m.now("etcd_server_quota_backend_bytes");
  const end = m.now("confman_certificate_end_seconds"),
    days = (end - Date.now() / 1000) / 86400;
  const free = m.now("confman_disk_free_bytes"),
    files = m.now("process_open_fds"),
    slow = usualSync();
  const elections = m.grown("etcd_server_leader_changes_seen_total"),
    lost = m.grown("confman_audit_dropped_total"),
    refused = m.grown("confman_requests_overloaded_total");
  return [
    m.now("confman_corrupt") &&
      bad(
        "Members hold different data",
        "Find the one that differs with etcdctl endpoint hashkv, and replace it.",
        { about: "store" },
      ),
    m.now("confman_nospace")
      ? bad(
          "Writes are refused: no space",
          `The store holds ${bytes(size)} and ${bytes(free)} are free. ` +
            `Delete keys, compact, or add space.`,
          { about: "store" },
        )
      : filled >= FILLED &&
        warn(
          `The store is ${Math.round(filled * 100)}% full`,
          "Compact, delete keys, or raise its quota.",
          { about: "store" },
        ),
    free > 0 &&
      free < FREE_LEAST_BYTES &&
      warn("The disk is nearly full", `${bytes(free)} are free in the data directory.`, {
        about: "disk",
      }),
    end > 0 &&
      days < CERTIFICATE_DAYS &&
      (days < 0 ? bad : warn)(
        days < 0
          ? "The certificate has expired"
          : `The certificate expires in ${plural(Math.ceil(days), "day")}`,
        "Replace the file. It is read without a restart.",
        { about: "certificate" },
      ),
    m.now("confman_backup_overdue") &&
      warn("The backup is overdue", "The log of this member says why it failed."),
    slow > SLOW_SYNC_S &&
      warn("The disk is slow", `Each write waits up to ${seconds(slow)} for it.`, {
        about: "disk",
      }),
    elections >= ELECTIONS &&
      warn(
        `The leader changed ${count(elections)} times in the last minutes`,
        "Check the network between the members, and their disks.",
      ),
    refused > 0 &&
      warn(
        `${plural(refused, "request")} refused under overload`,
        "Limit the user or prefix that sends too many.",
        { href: "#/quotas", action: "See quotas" },
      ),
    files / m.now("process_max_fds") > FILLED &&
      warn(
        "File descriptors are running out",
        `${count(files)} files and connections are open. Raise the limit.`,
      ),
    lost > 0 &&
      warn(
        `${plural(lost, "line")} of the audit log lost`,
        "Check the disk that it is written to.",
      ),
  ];
}

function ofClients({ failed, behind }) {
  const to = (state) => ({
    href: `#/deliveries?state=${state}`,
    action: "See clients",
    about: "clients",
    view: "deliveries",
  });
  return [
    failed > 0 &&
      bad(
        `${plural(failed, "client")} could not use what was published`,
        "The previous values stay in use there.",
        to("failed"),
      ),
    behind > 0 &&
      warn(
        `${plural(behind, "client is", "clients are")} behind`,
        "The newest revision is not confirmed there.",
        to("behind"),
      ),
  ];
}

/** cluster and clients are the answers of /v1/cluster and /v1/deliveries, or null. */
export function findings(cluster, clients, reachable) {
  if (!cluster)
    return [
      reachable
        ? warn(
            "The state of the cluster is unknown",
            "This member did not tell it. You may have to sign in again.",
          )
        : bad(
            "This member does not answer",
            "Check that it runs, or open the page of another member.",
          ),
    ];
  return [
    ...ofCluster(cluster, clients),
    ...ofMember(),
    ...ofClients(clients?.counts || {}),
  ].filter(Boolean);
}
