/* The steps that a user must take for an upgrade. A step belongs here only if the server cannot
 * take it, and cannot keep the old behaviour either. */
#include "cli/upgrade/topics.h"

/* clang-format off */
const struct topic upgrade_topics[] = {
    { "0.5", "defaults", "Scripts and programs",
      .steps = {
          "Read the breaks of release 0.5 in `CHANGELOG.md`. The safe behaviour is the default, so "
          "the server refuses some requests that it accepted.",
          "Outside a project, give `confman run` a `--prefix`, and `import --replace` a `--below`.",
          "Run `confman environment set` before the first write to a new environment, and unset "
          "stray values of `CONFMAN_ENVIRONMENT`.",
          "If a server has `--client-cert-auth` or `--peer-client-cert-auth`, give it the matching "
          "`--trusted-ca-file` or `--peer-trusted-ca-file`. It does not start without one.",
      } },
    { "0.5", "guards", "Guards",
      .prefixes = { "confman/guard/" },
      .steps = {
          "A guard also covers flags, and writes through etcd's API. Propose those changes as "
          "drafts, or set `\"flags\": false` or `\"refuse_raw\": false`.",
          "Grant `approve` to reviewers who have only `put` and `delete`.",
      } },
    { "0.5", "quotas", "Quotas",
      .path = "/v1/quotas", .list = "quotas",
      .steps = {
          "A prefix quota also counts the configs and flags of that name. Raise the quotas that "
          "this would exceed.",
      } },
    { "0.4", "applications", "Applications that read configs",
      .prefixes = { "confman/config/" },
      .steps = {
          "If an application under `confman run --on-change signal:` gets configs as variables, "
          "pass them with `--file`, or omit them with `--map KEY=`. A rollout waits until a "
          "process with an outdated variable has restarted.",
          "If a Spring listener applies a property itself, such as by rebuilding a pool, call "
          "`appliedByApplication` for it. Otherwise its rollouts wait for a restart.",
          "Give recurring jobs that subscribe to configs the label `passive=true`. Otherwise their "
          "exits can roll a rollout back.",
          "If you wrote your own subscriber, send the label `boot_id`, so that rollouts detect its "
          "crash loops.",
      } },
    { "0.4", "off_flags", "Flags that are switched off",
      .prefixes = { "confman/flag/" },
      .steps = {
          "`flag disable` serves the flag's off variant. To make applications use their own "
          "fallback, set `\"state\": \"DISABLED\"`.",
          "If a program tests OFREP's reason to recognize a killed flag, test the value instead. "
          "The reason is `DEFAULT`, because some providers discard a value with `DISABLED`.",
      } },
    { "0.4", "region_flags", "Flags in regions, until all are upgraded",
      .path = "/v1/regions", .list = "regions",
      .steps = {
          "Do not import flags from Unleash or LaunchDarkly, or use the flag operators that need "
          "cluster version 32. A region that is not upgraded cannot evaluate them.",
      } },
    { "0.3", "running_rollouts", "Rollouts are running",
      .certain = true, .path = "/v1/rollouts?limit=1000", .list = "items",
      .match_item = match_running_rollout,
      .steps = {
          "Finish or abort them before the upgrade, because a guard could block them "
          "afterwards.",
      } },
    { "0.3", "reserved_keys", "Keys of your own are below `confman/query/`",
      .certain = true, .prefixes = { "confman/query/" }, .match_key = match_any_key,
      .steps = {
          "Move them. The prefix holds Consul's prepared queries, and regions do not replicate "
          "it.",
      } },
    { "0.3", "member_user", "A user has the name that is reserved for members",
      .certain = true, .path = "/v1/users", .list = "users", .match_item = match_member_user,
      .steps = {
          "If it logs in with a client certificate, give it another name.",
      } },
    { "0.3", "link_local", "Instances are registered at link-local addresses",
      .certain = true, .prefixes = { "confman/service/" }, .match_key = match_link_local_instance,
      .steps = {
          "Add their addresses to `--probe-allow`, or their health checks fail.",
      } },
    { "0.3", "plain_secrets", "A Kubernetes Secret was imported as unencrypted configs",
      .certain = true, .prefixes = { "confman/config/" }, .match_key = match_kubernetes_secret,
      .steps = {
          "Delete these configs, rotate the values, and store them with `confman secret put`.",
      } },
    { "0.3", "servers", "Servers",
      .steps = {
          "Synchronize the clocks. Expiry, scheduled drafts and rollouts pause unless most "
          "members agree within 10 s.",
          "Leave 80 MiB of memory free beyond `--store-bytes-max`, or 96 MiB with regions.",
          "Remove `--force-new-cluster` from start scripts: it takes effect. Stop servers with "
          "SIGTERM, because SIGHUP reopens the log files.",
          "Check that every member can connect to the peer address of every other member, and "
          "give clients several endpoints. A member that falls behind refuses reads.",
          "With systemd, rename any unrelated file at `/var/lib/confman/confman.yaml`. If you "
          "maintain your own unit, copy the line `ExecStartPre`.",
          "Keep `backup-dir` off the data disk, or scheduled backups are deleted early when "
          "that disk runs low.",
          "Load `contrib/prometheus/alerts.yml` again. Review your own alerts on log texts, on "
          "`confman_requests_refused_total`, `confman_requests_denied_total` and "
          "`confman_secrets_refused_total`, and on ages below 300 ms.",
          "In queries of the audit log, skip lines with the result `asked`, and expect "
          "`consul`, `eureka` and `xds` in the field `door`.",
          "If you ever restored several members without `--name` and `--initial-cluster`, run "
          "`confman member list` against each. Restore them again if each is a cluster of its "
          "own.",
      } },
    { "0.3", "scripts", "Scripts and REST clients",
      .steps = {
          "Match exit statuses and error codes, not messages. Retry a write after 429 as after "
          "409 `conflict`.",
          "`confman status` exits with 1 if writes fail. To test only that a server runs, "
          "request `/health/live`. To parse `status` or `member list`, use `--output json`.",
          "Put `--` before a key or value that may start with a dash.",
          "On a terminal, as under `ssh -t` or `docker run -it`, add `--yes` to commands that "
          "delete data and to `auth disable`.",
          "Add `--force` to a `del` or `txn` that is meant to delete secrets, and `--confirm` "
          "to an `import --follow` that is meant to delete all configs.",
          "`GET /v1/environments/NAME` returns 200 for any environment that has configs. Test "
          "its field `parent` instead of waiting for 404.",
          "In imported YAML, quote a key named `<<`. To stay logged in as several users, create "
          "a context for each.",
          "After `confman member add`, wait for `up` in `confman member list`, not for "
          "`started` in etcdctl's list.",
          "If an etcd transaction with only compares must work without a quorum, add a "
          "serializable range to it. Split writes over 29 MiB.",
      } },
    { "0.3", "run", "`confman run` and libconfman",
      .prefixes = { "confman/config/" },
      .steps = {
          "Start processes that must outlive their program with `setsid`.",
          "If a reload command must not run while the program starts, add `--service` and "
          "`--port`.",
          "If a program with `own_loop` must have no other thread, or unloads a plugin that "
          "links libconfman, give the endpoints as IP addresses.",
          "If a program writes configs with a literal `${` through etcd's API, make it write "
          "`$${`.",
      } },
    { "0.3", "env_references", "Configs contain `${env:NAME}`",
      .prefixes = { "confman/config/" }, .match_key = match_env_reference,
      .steps = {
          "If the application expands this itself, write `$${env:NAME}`. `confman run` does not "
          "start with a reference that it cannot resolve.",
      } },
    { "0.3", "config_maps", "A Kubernetes ConfigMap was imported",
      .prefixes = { "confman/config/" }, .match_key = match_config_map,
      .steps = {
          "To import the whole manifest instead of its entries, add `--format yaml`.",
      } },
    { "0.3", "schemas", "Schemas use `format` or `pattern`",
      .prefixes = { "confman/schema/" }, .match_key = match_text_schema,
      .steps = {
          "Run `confman schema check` after the upgrade, and correct the values that it lists.",
      } },
    { "0.3", "users", "Users and roles",
      .path = "/v1/users", .list = "users",
      .steps = {
          "Check each role with `confman role get`. A grant with a misspelled field covered the "
          "whole environment, and revoking one verb could remove `read`.",
          "A list that a user may read only in part returns that part instead of 403. Check the "
          "field `filtered` where the whole list is needed.",
          "If a user other than root accesses the server's own records through etcd's API, move "
          "it to the REST API, or grant it all of `confman/`.",
          "If a claim in `--oidc-map` differs between one user's tokens, choose a user claim "
          "that tells the tokens apart.",
          "If untrusted users could read `/metrics`, replace sensitive values that are stored "
          "as plain keys or configs.",
      } },
    { "0.3", "service_accounts", "Service accounts",
      .prefixes = { "confman/account/" },
      .steps = {
          "`service-account set` keeps the fields that you omit. Add `--disabled=false` to "
          "enable an account, `--roles \"\"` to clear its roles, and `--roles` to create one that "
          "is disabled.",
      } },
    { "0.3", "disabled_accounts", "Service accounts are disabled",
      .path = "/v1/service-accounts", .list = "service_accounts",
      .match_item = match_disabled_account,
      .steps = {
          "Their passwords, drafts and rollouts stop working too. If `--dns-user` names one, "
          "enable it, or DNS refuses all queries.",
      } },
    { "0.3", "rate_limits", "Rate limits are set",
      .path = "/v1/quotas", .list = "quotas", .match_item = match_rate_limit,
      .steps = {
          "Raise those that clients come close to. They also count locks, drafts, rollouts, "
          "Vault's API and Consul's keys.",
      } },
    { "0.3", "guards", "Guards",
      .prefixes = { "confman/guard/" },
      .steps = {
          "A value that a guarded environment inherits, or that a guarded config refers to, "
          "needs a draft or a rollout too. Grant its reviewers `approve` in the guarded "
          "environment.",
          "If an approved draft is refused after the upgrade, have it approved again.",
          "If users without `approve` start a required rollout with a first wave above 50% or a "
          "bake time below 10 s, write that plan into the guard.",
          "Give guards that cover the same keys the same waves, `by`, `reporters` and `hours`.",
      } },
    { "0.3", "drafts", "Drafts",
      .prefixes = { "confman/draft/" },
      .steps = {
          "Grant `propose` on a draft's keys to the users who comment on it.",
          "Switching a flag off fails the scheduled drafts that change it, even if it is "
          "already off. Make periodic scripts skip such flags.",
      } },
    { "0.3", "rollouts", "Rollouts",
      .prefixes = { "confman/rollout/" },
      .steps = {
          "Grant `read` on `confman/outside/gate/` to the roles that add `--query` or `--hook` "
          "gates.",
          "Add a query or hook gate to waves whose clients only poll. Do not use `$out` if the "
          "first wave reaches all hosts.",
          "If an application registers its service as another user than it subscribes with, let "
          "that user read its configs. Otherwise rollouts ignore its health.",
          "Pause scheduled flag imports while you roll out a flag that is off.",
          "Give each CI pipeline its own user, because the numbers of rollouts and drafts are "
          "limited for each user.",
      } },
    { "0.3", "flags", "Flags",
      .prefixes = { "confman/flag/" },
      .steps = {
          "Grant in-process flagd providers `read` on the flags of their environment's "
          "ancestors.",
          "If you imported LaunchDarkly flags with `bucketBy`, `contains` or `negate`, import "
          "them again.",
      } },
    { "0.3", "services", "Services",
      .prefixes = { "confman/service/" },
      .steps = {
          "Make the host names in new registrations resolvable by the members. If a name has "
          "several addresses, `--probe-allow` must include the lowest.",
          "Rotate credentials that were in the headers of health checks. Consul's health "
          "endpoints show those of new checks from `catalog/register`.",
          "Register again any instance that is listed under `127.0.1.1`. An instance must "
          "listen on its tagged addresses `lan_ipv4` and `lan_ipv6`.",
          "With Eureka, grant applications that share a VIP address `write` on each other's "
          "services. End an override with `DELETE .../status`, because `value=UP` also puts a "
          "`DOWN` instance into service.",
          "If a service in the mesh relies on its sidecar to normalize `..` and `//`, give it "
          "an `allow` rule with `paths`.",
      } },
    { "0.3", "consul", "Consul's clients",
      .prefixes = { "confman/service/", "confman/kv/", "confman/session/", "confman/event/" },
      .steps = {
          "Read a server's name or address from `agent/members`. `agent/self` describes the "
          "caller's host.",
          "Renew and destroy a session as the user who created it. To deregister a node or "
          "change its address, a user needs `write` on all its services.",
          "If a registration has both `Check` and `Checks` without IDs, send the heartbeats of "
          "`Check` to `service:ID:1`, and register once with `?replace-existing-checks`.",
          "To remove only a check with `catalog/deregister`, omit `ServiceID`. Fire events "
          "without `?node=`, `?service=` and `?tag=`.",
      } },
    { "0.3", "vault", "Vault's clients",
      .prefixes = { "confman/token/", "confman/approle/", "confman/policy/", "confman/mount/" },
      .steps = {
          "A new token ends with the key or login that created it. Create long-lived tokens as "
          "root with `-orphan`.",
          "Set `token_period` on a role that creates periodic tokens. Send "
          "`bound_claims_type=glob` with every update of patterns in `bound_claims`.",
          "Policy names match roles in any letter case. Rename a role that would match by "
          "accident.",
          "If `sys/health` is a liveness probe, add `?haunhealthycode=200`.",
          "After the upgrade, repeat `secret import --dry-run`, and apply Terraform's `tune` "
          "again. Revoke the remaining tokens of auth methods that you disabled.",
          "If you ran `vault token revoke` on a service account's key or a session, or `vault "
          "delete` on a user, nothing happened. Repeat it, and follow the error's advice.",
      } },
    { "0.3", "vault_tokens", "Users have created Vault tokens",
      .prefixes = { "confman/token/" }, .match_key = match_token_creator,
      .steps = {
          "Replace the tokens of a service account that are older than all its keys, because "
          "the upgrade revokes them.",
          "Replace the tokens of users without a password or the role `root` within 32 days.",
      } },
    { "0.3", "vault_policies", "Vault policies have a `deny` or a template",
      .prefixes = { "confman/policy/" }, .match_key = match_restrictive_policy,
      .steps = {
          "New tokens inherit their creator's `deny` rules, and work only in Vault's API. "
          "Prefer not granting a path to denying it.",
          "To lift a `deny`, remove the rule; deleting the policy does not. Revoke the tokens "
          "of users who have lost a role with a `deny`.",
          "Check templates with `vault token capabilities`. A value with a slash grants "
          "nothing, and a missing value in a `deny` matches everything.",
      } },
    { "0.3", "sinks", "Sinks",
      .prefixes = { "confman/sink/" },
      .steps = {
          "Grant a PostgreSQL sink's user `UPDATE` on its tables, and add `UPDATE` triggers "
          "beside those for `INSERT` and `DELETE`.",
          "A sink undoes edits of its target. To keep them, set `check_s: 0`.",
          "If a sink refuses to write after a restore, a compaction or a change of its scope, "
          "run `confman sink verify`, and then run it once with `--overwrite`.",
          "Percent-encode `@` and `/` in passwords in URLs. Change a password if part of it "
          "appeared in the sink's status.",
      } },
    { "0.3", "mirror", "A mirror writes to this cluster",
      .prefixes = { "confman/mirror" },
      .steps = {
          "If others write to its range too, remove `--overwrite` before you restart it. The "
          "option deletes keys that the source lacks at every start.",
          "To copy configs, give `confman/config/` as both prefixes. Give each of several "
          "mirrors its own `--mark`.",
      } },
    { "0.3", "region_upgrade", "Regions, until all are upgraded",
      .path = "/v1/regions", .list = "regions",
      .steps = {
          "Before you start, wait until no region is behind. Enable authentication in all "
          "regions or in none. If two Vault mounts have the same accessor, keep both enabled.",
          "Do not change the seal, rotate keys or the CA, or set `flags` or `refuse_raw` in a "
          "guard. While a region is unreachable, do not move a home to a region that is not "
          "upgraded.",
          "Send a conditional write to the region that gave the ETag, and commands about "
          "conflicts to an upgraded region. Consul clients must use `Service.Address`.",
          "Afterwards, run `confman region drain` again for a region that is drained.",
          "If you ever ran `region home --force` or `region rejoin --from`, repeat the "
          "deletions and revocations that were made during the split, and check Vault's mounts. "
          "If `region conflicts` lists encryption keys, restore them.",
      } },
    { "0.3", "regions", "Regions",
      .path = "/v1/regions", .list = "regions",
      .steps = {
          "Store versions and IDs as 64-bit integers. They can jump after a failover, rejoin or "
          "restore.",
          "While the home region is unreachable, switching a flag off applies only locally and "
          "returns 202. `plan` and `apply` then exit with 3 if they find no changes, unless you "
          "pass `--consistency session`.",
          "Retry 412 in every client that sends session tokens. Users without a password must "
          "log in to each region.",
          "Give a wave as a percentage if it must reach other regions. A count selects only "
          "clients of the home region.",
          "Run `region restore-all` and `discard-all` in one region only, because they act on "
          "all.",
          "Alert on the alarm `away` to detect a broken link. Clear the alarm `lost` yourself.",
          "To replace the seal key file, add the new one, run `confman secret rotate`, and only "
          "then remove the old one.",
          "Before you reuse the name of a removed region, run `region add --dry-run` to see the "
          "prefixes that it would receive.",
      } },
    { "0.2", "mesh_ca", "Keys are below `confman/mesh/ca/`",
      .certain = true, .prefixes = { "confman/mesh/ca/" }, .match_key = match_any_key,
      .steps = {
          "Delete them. The prefix holds the CA that issues mesh certificates.",
      } },
    { "0.2", "configs", "Configs",
      .prefixes = { "confman/config/" },
      .steps = {
          "Do not expect version 1 when a deleted config is created again. Its numbers continue.",
          "Read `.env` exports with a shell or a dotenv library, because values may be quoted.",
      } },
    { "0.2", "transit", "Transit keys",
      .prefixes = { "confman/transit/" },
      .steps = {
          "Set `deletion_allowed` on a key before you delete it, as in Vault.",
      } },
    { 0 },
};
/* clang-format on */
