// Users, ACLs and quotas.

import { call, path } from "../api.js";
import { Action, Delete } from "../components/dialog.js";
import { Field, Select } from "../components/form.js";
import { Card, Empty, Page, Tabs } from "../components/layout.js";
import { Loaded, State } from "../components/status.js";
import { Table } from "../components/table.js";
import { number } from "../format.js";
import { useResource } from "../resource.js";
import { link } from "../router.js";
import { Session, html, useContext } from "../view.js";
import { askForLogin } from "./login.js";

const OPERATIONS = [
  "read", "write", "describe", "create", "delete", "alter", "describe_configs", "alter_configs", "cluster_action",
  "idempotent_write", "all",
];
const QUOTAS = [
  "producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate",
  "connection_creation_rate",
];
const ENTITY_TYPES = { user: "User", "client-id": "Client ID", ip: "IP address" };
const DEFAULT_ENTITY = "<default>";
const ADD_BUTTON = { icon: "add", kind: "primary" };

const PasswordField = () =>
  html`<${Field} label="Password" name="password" type="password" autocomplete="new-password" required />`;

function Users({ users }) {
  const session = useContext(Session);
  async function save(name, password) {
    await call("PUT", path("users", name), { password });
    if (name === session.user) askForLogin("Your password was changed. Log in with the new one.");
    return `Saved user ${name}`;
  }
  async function create({ name, password }) {
    if (users.some((user) => user.name === name)) throw new Error(`the user \`${name}\` already exists`);
    return save(name, password);
  }
  const actions = ({ name }) => html`
    <${Action} label="Change password" title="Change password of ${name}" kind="quiet" submit="Save"
      onSubmit=${({ password }) => save(name, password)}><${PasswordField} /><//>
    <${Delete} what="user ${name}" url=${() => path("users", name)}>
      The user can no longer log in. The ACLs and quotas remain.
    <//>`;
  const columns = [
    { title: "User", value: "name", kind: "name" },
    { title: "Mechanisms", value: ({ mechanisms }) => mechanisms.join(", ") },
    { title: "Actions", kind: "actions", show: actions },
  ];
  const tools = html`
    <${Action} label="Create user" ...${ADD_BUTTON} submit="Create" onSubmit=${create}>
      <${Field} label="Name" name="name" required />
      <${PasswordField} />
    <//>`;
  return html`
    <${Table} label="users" columns=${columns} rows=${users} tools=${tools}
      empty="Users with a SCRAM password appear here." />`;
}

const CreateAcl = () => html`
  <${Action} label="Create ACL" ...${ADD_BUTTON} submit="Create"
    onSubmit=${(acl) => call("POST", "acls", acl).then(() => "Created the ACL")}>
    <div class="fields">
      <${Field} label="Principal" name="principal" placeholder="User:alice" required />
      <${Field} label="Host" name="host" defaultValue="*" required />
    </div>
    <div class="fields">
      <${Select} label="Permission" name="permission" options=${["allow", "deny"]} />
      <${Select} label="Operation" name="operation" options=${OPERATIONS} />
    </div>
    <div class="fields">
      <${Select} label="Resource type" name="resource_type"
        options=${["topic", "group", "transactional_id", "cluster"]} />
      <${Select} label="Pattern" name="pattern_type" options=${["literal", "prefixed"]} />
    </div>
    <${Field} label="Resource name" name="resource_name" required
      help="The literal * is every resource. The name of the cluster is kafka-cluster." />
  <//>`;

function Acls({ acls }) {
  const actions = (acl) => html`
    <${Delete} what="ACL of ${acl.principal}" url=${() => `acls?${new URLSearchParams(acl)}`}>
      This deletes the rule “${acl.permission} ${acl.operation} on ${acl.resource_type} ${acl.resource_name}”.
    <//>`;
  const columns = [
    { title: "Principal", value: "principal", kind: "name short" },
    { title: "Permission", value: "permission", show: ({ permission }) => html`<${State} name=${permission} />` },
    { title: "Operation", value: "operation" },
    { title: "Resource type", value: "resource_type" },
    { title: "Resource name", value: "resource_name", kind: "name short" },
    { title: "Pattern", value: "pattern_type" },
    { title: "Host", value: "host" },
    { title: "Actions", kind: "actions", show: actions },
  ];
  return html`
    <${Table} label="ACLs" columns=${columns} rows=${acls} rowKey=${JSON.stringify} tools=${html`<${CreateAcl} />`}
      empty="An ACL allows or denies one operation to a user." />`;
}

async function saveQuota(entity, quota, limit) {
  await call("PATCH", "quotas", { entity, values: { [quota]: limit && Number(limit) } });
  return `${limit ? "Saved" : "Removed"} ${quota}`;
}

const LimitField = ({ value }) =>
  html`<${Field} label="Limit" name="limit" type="number" min="0" step="any" defaultValue=${value} required />`;

function SetQuota() {
  function save({ quota, limit, ...names }) {
    const entity = Object.entries(names)
      .filter(([, name]) => name)
      .map(([type, name]) => [type, name === DEFAULT_ENTITY ? null : name]);
    return saveQuota(Object.fromEntries(entity), quota, limit);
  }
  return html`
    <${Action} label="Set quota" ...${ADD_BUTTON} submit="Save" onSubmit=${save}>
      <p>Name a user, a client ID, both, or an IP address. <code>${DEFAULT_ENTITY}</code> sets the default.</p>
      <div class="fields">
        ${Object.entries(ENTITY_TYPES).map(([type, label]) => html`<${Field} label=${label} name=${type} />`)}
      </div>
      <div class="fields"><${Select} label="Quota" name="quota" options=${QUOTAS} /><${LimitField} /></div>
    <//>`;
}

function Quotas({ quotas }) {
  const rows = quotas.flatMap(({ entity, values }) => {
    const who = Object.entries(entity).map(([type, name]) => `${type} ${name ?? DEFAULT_ENTITY}`).join(", ");
    return Object.entries(values).map(([quota, limit]) => ({ entity, who, quota, limit }));
  });
  const actions = ({ entity, who, quota, limit }) => html`
    <${Action} label="Edit" title="Edit ${quota} of ${who}" kind="quiet" submit="Save"
      onSubmit=${({ limit }) => saveQuota(entity, quota, limit)}><${LimitField} value=${limit} /><//>
    <${Action} label="Remove" title="Remove ${quota} of ${who}" kind="quiet danger" submit="Remove" danger
      onSubmit=${() => saveQuota(entity, quota, null)}><p>A default quota then applies, if there is one.</p><//>`;
  const columns = [
    { title: "Applies to", value: "who", kind: "name" },
    { title: "Quota", value: "quota" },
    { title: "Limit", value: "limit", format: number },
    { title: "Actions", kind: "actions", show: actions },
  ];
  return html`
    <${Table} label="quotas" columns=${columns} rows=${rows} rowKey=${({ who, quota }) => `${who} ${quota}`}
      tools=${html`<${SetQuota} />`} empty="A quota limits the rate of a user, a client or an address." />`;
}

function List({ url, view }) {
  const resource = useResource(url);
  if (resource.error?.code !== "SECURITY_DISABLED") {
    return html`<${Loaded} resource=${resource}>${(data) => html`<${view} ...${data} />`}<//>`;
  }
  return html`
    <${Card}><${Empty} title="ACLs are off">The cluster has no authorizer, so every client may do everything.<//><//>`;
}

export const AccessPage = ({ name }) => html`
  <${Page} title="Access">
    <${Tabs} base=${link("access")} current=${name} tabs=${{
      Users: html`<${List} url="users" view=${Users} />`,
      ACLs: html`<${List} url="acls" view=${Acls} />`,
      Quotas: html`<${List} url="quotas" view=${Quotas} />`,
    }} />
  <//>`;
