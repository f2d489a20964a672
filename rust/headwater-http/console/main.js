// The entry point: the navigation, and the table of pages.
//
//   pages/        one module per page; add a new one to `SECTIONS`
//   records/      the record browser of a topic
//   components/   tables, dialogs, charts and other parts that pages share
//   vendor/       unchanged files from npm, listed in libraries.json
//
// There is no build step. Modules notify each other with three events: `refresh` reloads all data, `toast` shows a
// message, and `credentials` checks the login again.

import { Icon } from "./components/icon.js";
import { Brand, Empty, Page } from "./components/layout.js";
import { Badge, Failure, State, Toast } from "./components/status.js";
import { sampleNodes } from "./components/traffic.js";
import { AccessPage } from "./pages/access.js";
import { ClusterPage } from "./pages/cluster.js";
import { ConnectPage } from "./pages/connect.js";
import { DoctorPage } from "./pages/doctor.js";
import { GroupPage } from "./pages/group.js";
import { GroupsPage } from "./pages/groups.js";
import { LogOut, RequireLogin } from "./pages/login.js";
import { NodePage } from "./pages/node.js";
import { SchemasPage, SubjectPage } from "./pages/schemas.js";
import { TopicPage } from "./pages/topic.js";
import { TopicsPage } from "./pages/topics.js";
import { TransactionsPage } from "./pages/transactions.js";
import { useEventCount, useResource } from "./resource.js";
import { link, route } from "./router.js";
import { Session, html, render, useContext, useErrorBoundary } from "./view.js";

// `#/id` shows `list`, and `#/id/name/tab` shows `item`. The id is also the name of the icon.
const SECTIONS = [
  { id: "cluster", title: "Cluster", list: ClusterPage, item: NodePage },
  { id: "topics", title: "Topics", list: TopicsPage, item: TopicPage },
  { id: "groups", title: "Groups", list: GroupsPage, item: GroupPage },
  { id: "schemas", title: "Schemas", list: SchemasPage, item: SubjectPage },
  { id: "transactions", title: "Transactions", list: TransactionsPage },
  { id: "connect", title: "Connect", list: ConnectPage },
  { id: "access", title: "Access", list: AccessPage, item: AccessPage },
  { id: "doctor", title: "Doctor", list: DoctorPage },
];
const THEME_KEY = "headwater.theme";
const root = document.documentElement;

/** Switches between the theme of the system and the other one. */
function switchTheme() {
  const [system, other] = matchMedia("(prefers-color-scheme: dark)").matches ? ["dark", "light"] : ["light", "dark"];
  root.style.colorScheme = (root.style.colorScheme || system) === system ? other : "";
  localStorage.setItem(THEME_KEY, root.style.colorScheme);
}

function Sidebar({ current, cluster, logOut }) {
  const { user, version, read_only } = useContext(Session);
  return html`
    <header class="sidebar">
      <button class="skip" onClick=${() => document.querySelector("h1").focus()}>Skip to content</button>
      <${Brand} />
      ${read_only && html`<div class="mode"><${Badge} tone="info">Read-only<//></div>`}
      <nav aria-label="Main">
        ${SECTIONS.map(({ id, title }) => html`
          <a href=${link(id)} aria-current=${id === current?.id && "page"}><${Icon} name=${id} />${title}</a>`)}
      </nav>
      <div class="about">
        <${State} name=${cluster.data && !cluster.error ? cluster.data.verdict : "unknown"} />
        <button title="Switch theme" aria-label="Switch theme" onClick=${switchTheme}><${Icon} name="theme" /></button>
        ${logOut}
        <small>${user && `${user} · `}Version ${version}</small>
      </div>
    </header>`;
}

function Content({ page, ...properties }) {
  const [error] = useErrorBoundary();
  if (error) return html`<${Page} title="This page cannot be shown"><${Failure} error=${error} /><//>`;
  if (page) return html`<${page} ...${properties} />`;
  return html`
    <${Page} title="Page not found">
      <${Empty} title="There is no page at this address"><a href="#/">Go to the cluster</a><//>
    <//>`;
}

function Console() {
  useEventCount("hashchange");
  // Loaded on every page, for the verdict in the sidebar and for charts without gaps.
  const cluster = useResource("cluster", { seconds: 3, sample: sampleNodes });
  const [id, name, tab] = route().segments;
  const section = SECTIONS.find((section) => section.id === (id || "cluster"));
  const page = name === undefined ? section?.list : section?.item;
  return html`
    <div class="shell">
      <${LogOut}>${(logOut) => html`<${Sidebar} current=${section} cluster=${cluster} logOut=${logOut} />`}<//>
      <main><${Content} key=${link(id, name)} ...${{ page, name, tab, cluster }} /></main>
      <${Toast} />
    </div>`;
}

root.style.colorScheme = localStorage.getItem(THEME_KEY) ?? "";
render(html`<${RequireLogin}><${Console} /><//>`, document.getElementById("console"));
